# EndpointSlice discovery with an existing service account.
image: {repository: registry.example.org/shop, tag: 1.0.0}
cli: {image: {repository: registry.example.org/outpost, tag: 1.0.0}}
cluster: {discovery: endpointslices}
trust: {secret: {name: shop-trust}}
operator: {name: deploy, secretName: shop-deploy}
placement: {enabled: true}
ingress: {tls: {secretName: shop-tls}}
serviceAccount: {create: false, name: shop-nodes}
