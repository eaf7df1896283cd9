# Typical setup: node certificates from a Secret, and TLS for clients.
image: {repository: registry.example.org/shop, tag: 1.0.0}
cli: {image: {repository: registry.example.org/outpost, tag: 1.0.0}}
trust: {secret: {name: shop-trust}}
ingress: {tls: {secretName: shop-tls}}
store: {secretName: shop-store, ca: {secretName: shop-db-ca}}
route: {kind: Ingress, hosts: [shop.example], className: traefik, tlsSecretName: shop-public}
migration: {args: [migrate]}
serviceAccount: {annotations: {example.org/role: shop}}
