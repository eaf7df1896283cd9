# error: ingress.plaintext and ingress.tls.secretName are mutually exclusive
ingress: {plaintext: true}
