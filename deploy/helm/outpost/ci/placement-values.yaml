# Placement Job that authenticates with the cluster secret.
image: {repository: registry.example.org/shop, tag: 1.0.0}
cli: {image: {repository: registry.example.org/outpost, tag: 1.0.0}}
cluster: {name: shop}
ingress: {plaintext: true}
placement:
  enabled: true
  document: {module: {catalog: {kind: replicated, replicas: every}}}
