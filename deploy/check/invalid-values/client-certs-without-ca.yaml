# error: ingress.tls.clientCA.required is true, but no client CA is configured
ingress: {tls: {clientCA: {required: true}}}
