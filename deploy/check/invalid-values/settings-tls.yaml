# error: use ingress.tls.secretName
settings: {ingress: {tls: {certificate: /a}}}
