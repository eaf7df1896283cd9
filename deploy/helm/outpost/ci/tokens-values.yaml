# Clients that show tokens, behind a proxy that has TLS; which modules they may call, the modules say.
image: {repository: registry.example.org/shop, tag: 1.0.0}
trust: {secret: {name: shop-trust}}
ingress: {plaintext: true}
auth: {jwt: {issuer: "https://id.example.org", audiences: [shop], keys: {configMapName: shop-issuer}}}
