# refused: ingress.tls.clientCA needs TLS: set ingress.tls.secretName
ingress: {plaintext: true, tls: {secretName: "", clientCA: {secretName: c}}}
