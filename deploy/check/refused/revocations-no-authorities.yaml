# refused: ingress.tls.clientCRL needs ingress.tls.clientCA
ingress: {tls: {clientCRL: {secretName: a}}}
