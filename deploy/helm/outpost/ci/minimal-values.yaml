# Scaled to zero, with all optional resources turned off.
image: {repository: registry.example.org/shop, tag: 1.0.0}
cli: {image: {repository: registry.example.org/outpost, tag: 1.0.0}}
replicas: 0
ingress: {plaintext: true}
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
