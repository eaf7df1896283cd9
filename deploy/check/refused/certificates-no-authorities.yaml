# refused: set ingress.tls.clientCA.secretName, a Secret
ingress: {tls: {clientCA: {required: true}}}
