# Values that ../render.sh uses to generate the manifests in this directory. The manifests work in any namespace.
image: {repository: registry.example.org/shop, tag: 0.1.0}
cluster: {name: shop, seeds: ["shop-nodes:7002"]}
trust: {secret: {name: shop-trust}}
# Terminate TLS in front of the Service, or set ingress.tls.secretName instead.
ingress: {plaintext: true}
