# Placement Job with the operator certificate in a separate Secret.
image: {repository: registry.example.org/shop, tag: 1.0.0}
cli: {image: {repository: registry.example.org/outpost, tag: 1.0.0}}
cluster: {name: shop}
trust: {secret: {name: shop-trust}, gossipKeys: {secretName: shop-gossip, key: keys}}
operator: {name: deploy, secretName: shop-deploy}
ingress: {plaintext: true}
placement:
  enabled: true
  document: {module: {catalog: {kind: replicated, replicas: every}}}
