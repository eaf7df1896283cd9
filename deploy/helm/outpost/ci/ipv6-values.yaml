# IPv6 with volumes and a single voter.
image: {repository: registry.example.org/shop, tag: 1.0.0}
replicas: 2
cluster: {ipFamily: IPv6}
ingress: {plaintext: true}
persistence: {enabled: true, initialVoters: 1}
service: {type: NodePort}
