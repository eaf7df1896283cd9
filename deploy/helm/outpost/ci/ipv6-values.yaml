# IPv6, with a NodePort Service.
image: {repository: registry.example.org/shop, tag: 1.0.0}
replicas: 2
cluster: {ipFamily: IPv6}
ingress: {plaintext: true}
service: {type: NodePort}
