# Typical setup: a database with a private CA, and TLS for clients.
image: {repository: registry.example.org/shop, tag: 1.0.0}
cli: {image: {repository: registry.example.org/outpost, tag: 1.0.0}}
ingress: {tls: {secretName: shop-tls}}
store: {secretName: shop-store, key: uri, ca: {secretName: shop-db-ca}}
route: {kind: Ingress, hosts: [shop.example], className: traefik, tlsSecretName: shop-public}
migration: {args: [migrate]}
serviceAccount: {annotations: {example.org/role: shop}}
