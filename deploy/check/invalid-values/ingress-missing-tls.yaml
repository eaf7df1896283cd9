# error: TLS is not configured for client connections
ingress: {tls: {secretName: ""}}
