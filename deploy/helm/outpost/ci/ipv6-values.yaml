# IPv6 with a single voter, emptyDir volumes, a fixed number of stateless nodes and no TLS.
image: {repository: registry.example.org/shop, tag: 1.0.0}
replicas: 2
cluster: {initialVoters: 1, ipFamily: IPv6, domain: k8s.example.org}
trust: {mode: none}
ingress: {plaintext: true}
persistence: {mode: emptyDir, size: 200Mi}
stateless: {enabled: true, replicas: 1, labels: {}}
service: {type: NodePort}
