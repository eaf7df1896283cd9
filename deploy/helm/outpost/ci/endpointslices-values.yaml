# Volumes, and EndpointSlice discovery with an existing service account.
image: {repository: registry.example.org/shop, tag: 1.0.0}
cli: {image: {repository: registry.example.org/outpost, tag: 1.0.0}}
replicas: 5
persistence: {enabled: true, initialVoters: 5, discovery: endpointslices, storageClass: fast, size: 5Gi}
placement: {enabled: true}
ingress: {tls: {secretName: shop-tls}}
serviceAccount: {name: shop-nodes}
pools: {embeddings: {}}
