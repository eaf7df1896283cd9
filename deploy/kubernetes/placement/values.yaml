# Values used to generate the placement Job. These are merged over ../values.yaml.
cli: {image: {repository: registry.example.org/outpost, tag: 0.1.0}}
operator: {name: deploy, secretName: shop-deploy}
placement:
  enabled: true
  reason: kubectl apply
  document:
    module:
      catalog: {kind: replicated, replicas: 3, spread: zone}
