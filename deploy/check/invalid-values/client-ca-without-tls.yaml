# error: ingress.tls.clientCA requires TLS; set ingress.tls.secretName
ingress: {plaintext: true, tls: {secretName: "", clientCA: {secretName: c}}}
