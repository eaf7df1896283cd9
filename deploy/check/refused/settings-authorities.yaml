# refused: for clients' certificates ingress.tls.clientCA
settings: {ingress: {tls: {client_ca: /a}}}
