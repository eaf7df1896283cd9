# error: ingress.tls.clientCA instead
settings: {ingress: {tls: {client_ca: /a}}}
