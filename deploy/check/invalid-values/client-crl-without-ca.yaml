# error: ingress.tls.clientCRL requires ingress.tls.clientCA
ingress: {tls: {clientCRL: {secretName: a}}}
