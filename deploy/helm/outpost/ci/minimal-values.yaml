# Minimal setup for evaluation: a single node without TLS or persistent storage.
image: {repository: registry.example.org/shop, tag: 1.0.0}
cli: {image: {repository: registry.example.org/outpost, tag: 1.0.0}}
replicas: 1
trust: {mode: none}
ingress: {plaintext: true}
persistence: {mode: none}
zone: {fromPodLabel: false}
networkPolicy: {enabled: false}
podDisruptionBudget: {enabled: false}
topologySpread: {enabled: false}
serviceAccount: {create: false}
rollOnSettingsChange: false
preStopSleepSeconds: 0
route: {kind: HTTPRoute, parentRefs: [{name: public}]}
migration: {args: [migrate, --quiet]}
settings: {resources: {database: {pool: 5}}}
