# Required client certificates without JWT validation, and an authorization policy in audit mode.
image: {repository: registry.example.org/shop, tag: 1.0.0}
ingress: {tls: {secretName: shop-tls, clientCA: {secretName: shop-clients, key: clients.pem, required: true}}}
auth:
  mode: audit
  policy: {orders: {clients: [certificate]}, reviews: {clients: []}}
