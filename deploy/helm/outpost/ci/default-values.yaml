# Only the required values.
image: {repository: registry.example.org/shop, tag: 1.0.0}
ingress: {plaintext: true}
