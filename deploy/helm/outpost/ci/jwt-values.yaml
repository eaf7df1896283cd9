# JWT authentication behind a TLS-terminating proxy. Authorization is left to the modules.
image: {repository: registry.example.org/shop, tag: 1.0.0}
ingress: {plaintext: true}
auth: {jwt: {issuer: "https://id.example.org", audiences: [shop]}}
