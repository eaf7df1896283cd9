# error: stateless.enabled cannot be used with trust.mode=secret
stateless: {enabled: true}
