# Enables most features: cert-manager, placement, autoscaling, operators, auth and custom settings.
fullnameOverride: shop
image:
  repository: registry.example.org/shop
  digest: sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
cli:
  image:
    repository: registry.example.org/outpost
    digest: sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
imagePullSecrets: [{name: registry}]
cluster: {name: shop}
secret: {name: shop-cluster, key: secret}
updateStrategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
podDisruptionBudget: {enabled: true}
stopTimeoutSeconds: 45
settings:
  log: {format: json, filter: "info,shop=debug"}
  cluster: {lease_duration: 10s, phi_threshold: 12.5, max_waiting_calls: 20000}
  ingress: {allowed_origins: ["https://shop.example"]}
  auth: {jwt: {leeway: 10s}}
  modules:
    cart: {max_carts: 5000000}
    pricing:
      currencies:
        EUR: {decimals: 2, per_usd_micros: 920000}
trust:
  mode: csi
  csi:
    trustDomain: example.org
    issuer: {name: outpost, kind: ClusterIssuer}
    attributes: {csi.cert-manager.io/renew-before: 8h}
operator: {name: deploy}
operators:
  deploy: {scope: admin}
  alice: {scope: operate, modules: [cart, catalog]}
ingress: {tls: {secretName: shop-tls, clientCA: {secretName: shop-clients}}}
auth:
  policy:
    catalog: {clients: [anyone]}
    payment: {modules: [checkout, orders]}
    orders:
      clients: ["token"]
      modules: [checkout]
      methods:
        shop.v1.Orders/Watch: {clients: ["scope:orders", "certificate:spiffe://example.org/backoffice/*"]}
  jwt:
    issuer: https://id.example.org
    audiences: [shop, "https://shop.example"]
    algorithms: [ES256, PS256]
    scopesClaim: scp
    keys: {configMapName: shop-issuer, key: jwks}
service:
  type: LoadBalancer
  port: 443
  externalTrafficPolicy: Local
  loadBalancerSourceRanges: [192.0.2.0/24]
  annotations: {example.org/scheme: internal}
placement:
  enabled: true
  document:
    default: {}
    module:
      catalog: {kind: replicated, replicas: 3, spread: zone}
      cart: {pin: {node: shop-1, reason: debugging, expires: "2030-01-01T00:00:00Z"}}
autoscaling:
  enabled: true
  behavior: {scaleDown: {stabilizationWindowSeconds: 300}}
metrics:
  enabled: true
  podAnnotations: true
  serviceMonitor: {enabled: true, interval: 15s, labels: {release: prometheus}}
  prometheusRule: {enabled: true, labels: {release: prometheus}}
networkPolicy:
  metricsFrom: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
  ingressFrom: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: web}}}]
  adminFrom: [{podSelector: {matchLabels: {app: console}}}]
topologySpread: {zone: DoNotSchedule}
nodeSelector: {kubernetes.io/os: linux}
tolerations: [{key: dedicated, operator: Equal, value: shop, effect: NoSchedule}]
priorityClassName: high
podAnnotations: {example.org/team: shop}
podLabels: {team: shop}
commonLabels: {team: shop}
serviceAccount: {annotations: {example.org/role: shop}}
extraEnv:
  - name: OUTPOST_MODULES__PAYMENT__MERCHANT_KEY
    valueFrom: {secretKeyRef: {name: shop-payment, key: merchant-key}}
extraVolumes: [{name: policy, configMap: {name: shop-policy}}]
extraVolumeMounts: [{name: policy, mountPath: /etc/shop/policy, readOnly: true}]
