# Every value of the chart, with its default. README.md has the table, values.schema.json the types.

# The label app.kubernetes.io/name. Empty: outpost.
nameOverride: ""
# What everything is called, and so the nodes: NAME-0, NAME-1. Empty: the release's name.
fullnameOverride: ""

# The application's image. Its entry point is the application; nothing else need be in it.
image:
  repository: "" # required
  tag: "" # a tag or a digest is required
  digest: "" # sha256:...; wins over the tag
  pullPolicy: IfNotPresent

# The image of the operator's tool, for the placement job and `helm test`.
cli:
  image:
    repository: ""
    tag: ""
    digest: ""
    pullPolicy: IfNotPresent

imagePullSecrets: []

# Nodes that keep the placement log on disk, and vote.
replicas: 3

cluster:
  # `cluster.name`, which is in the certificates too. Empty: the full name.
  name: ""
  # How many nodes a new cluster begins with: the first 1, 3 or 5 pods. Of no effect on a cluster that exists. It is a
  # value of its own, and not computed from `replicas`, so that scaling changes no pod.
  initialVoters: 3
  # The DNS domain of the Kubernetes cluster.
  domain: cluster.local
  # How nodes find each other by the headless Service: dns asks for its addresses; endpointslices watches them through
  # Kubernetes' API, which takes a Role, a token in the pods, and a program with the cargo feature `kubernetes`.
  discovery: dns
  # Where nodes look for each other. Empty: the headless Service.
  seeds: []
  # IPv4 or IPv6: how the pods' first address is written.
  ipFamily: IPv4

# `node.stop_timeout`. A pod's grace period is this, `preStopSleepSeconds` and 15 seconds more.
stopTimeoutSeconds: 20
# How long a pod that is to stop serves on, so that load balancers take it out first. 0: not at all. Needs Kubernetes 1.30.
preStopSleepSeconds: 3
# How long a pod must be ready before the next one is replaced. A node that is back votes again within 20 seconds; with
# less, a rolling restart goes on with a single voter.
minReadySeconds: 20

updateStrategy:
  type: RollingUpdate

# Other settings of the node, as in outpost.toml. A key that a value of the chart sets is refused.
#   settings: {cluster: {lease_duration: 8s}, log: {format: json}, modules: {cart: {max_carts: 100}}}
settings: {}
# Whether a change of `settings` restarts the pods, one after the other. A node reads them only when it starts.
rollOnSettingsChange: true

# How nodes and operators know each other.
trust:
  # secret: certificates in a Secret; csi: cert-manager's CSI driver makes them; none: plain text, whoever reaches the
  # cluster's port is trusted.
  mode: secret
  # A Secret with NAME.pem and NAME.key of each pod, and ca.pem, as `outpost ca` makes them.
  secret:
    name: ""
  csi:
    # The first part of every name: spiffe://DOMAIN/outpost/CLUSTER/node/POD
    trustDomain: ""
    issuer:
      name: ""
      kind: Issuer
      group: cert-manager.io
    duration: 24h
    # More attributes of the volume, or others.
    attributes: {}
  # The Secret with the keys of gossip. Empty: `trust.secret.name`.
  gossipKeys:
    secretName: ""
    key: gossip.keys
  # The lists of revoked certificates: a key of a Secret, in PEM, as `outpost ca revoke` makes one. Followed without a restart.
  # Empty: nothing is revoked.
  crl:
    secretName: ""
    key: crl.pem

# Who may do what: `admin.operators`. Taken up without a restart. Empty: every operator's certificate is good for everything.
#   operators: {deploy: {scope: admin}, alice: {scope: operate, modules: [cart]}}
operators: {}

# Who the placement job and `helm test` are. With trust.mode secret, `secretName` has NAME.pem, NAME.key and ca.pem.
operator:
  name: ""
  secretName: ""

# The listener for clients.
ingress:
  # Allows clients to connect without TLS: everybody on the network can read and change calls.
  plaintext: false
  tls:
    # A Secret with tls.crt and tls.key. Followed without a restart.
    secretName: ""
    # Who may sign clients' certificates: a key of a Secret, in PEM. Followed without a restart. Empty: clients are asked
    # for none.
    clientCA:
      secretName: ""
      key: ca.crt
      # Whether clients have to show a certificate: without one, there is no connection.
      required: false
    # The lists of revoked certificates of clients: a key of a Secret, in PEM. Followed without a restart. Empty: nothing is
    # revoked.
    clientCRL:
      secretName: ""
      key: crl.pem

# Which clients, and which modules, may call what.
auth:
  # enforce: what is forbidden is refused; audit: it is served, and told in the log.
  mode: enforce
  # `auth.policy`. Taken up without a restart; only the first one, and the last, restart the pods.
  #   policy: {orders: {clients: [token], modules: [checkout]}}
  policy: {}
  # Whose tokens (JSON Web Tokens) are believed. Empty: tokens are the modules' to read.
  jwt:
    # The claim `iss`.
    issuer: ""
    # One of them has to be in the claim `aud`.
    audiences: []
    # Empty: ES256, EdDSA, RS256.
    algorithms: []
    # Empty: scope.
    scopesClaim: ""
    # A key of a ConfigMap: the issuer's public keys, a JWK Set. Followed without a restart.
    keys:
      configMapName: ""
      key: keys.json

# The Service for clients.
service:
  type: ClusterIP
  port: 7000
  # Empty: kubernetes.io/h2c, or https with `ingress.tls`.
  appProtocol: ""
  annotations: {}
  loadBalancerClass: ""
  loadBalancerSourceRanges: []
  externalTrafficPolicy: ""
  trafficDistribution: ""

# The way from outside to that Service, for pages and for calls. The gateway's own TLS ends before it.
route:
  # Ingress, HTTPRoute (Gateway API), or empty for neither.
  kind: ""
  # Empty: every host.
  hosts: []
  annotations: {}
  # Of an Ingress: its class, and a Secret with tls.crt and tls.key for the hosts.
  className: ""
  tlsSecretName: ""
  # Of an HTTPRoute: its Gateways.
  #   parentRefs: [{name: public, namespace: gateways}]
  parentRefs: []

# A job that runs a command of the application before each install and upgrade. If it fails, no pod changes.
migration:
  # The command and its arguments, such as [migrate]. Empty: no job.
  args: []
  deadlineSeconds: 280

# The database of durable modules and of checkpoints. Without one, each pod has a file of its own on its volume, and only one
# pod can host the durable modules.
store:
  # A Secret whose key has the URL: postgres://USER:PASSWORD@HOST/DATABASE. Pods read it when they start.
  secretName: ""
  key: url
  # A Secret whose key has the authority of the server's certificate. Add sslrootcert=/etc/outpost/store/ca.crt to the URL.
  ca:
    secretName: ""
    key: ca.crt

persistence:
  # claim: a volume for each pod, kept when the pod goes; emptyDir: lost with the pod; none: no `node.data_dir`, for a
  # single node that remembers nothing.
  mode: claim
  size: 1Gi
  # Empty: the default class.
  storageClass: ""
  accessModes: [ReadWriteOnce]
  annotations: {}
  # What becomes of the volumes of pods that are scaled away, and of a StatefulSet that is deleted: Retain or Delete.
  whenScaled: Retain
  whenDeleted: Retain

zone:
  # The pod's label topology.kubernetes.io/zone becomes the node's label `zone`. Kubernetes 1.35 sets it by itself
  # (feature PodTopologyLabels, 1.33); where there is none, `zone` is empty.
  fromPodLabel: true

# A placement document that a job applies after each install and upgrade. No pod restarts. If the document names modules,
# nodes or labels that come with the same upgrade, run Helm with --wait.
placement:
  enabled: false
  # As in a placement document: {module: {catalog: {kind: replicated, replicas: 3}}}
  document: {}
  # For the history. Empty: the release and its revision.
  reason: ""
  # How long the job waits until all modules are where they should be.
  timeoutSeconds: 120
  # How long the job may take, with all its attempts.
  deadlineSeconds: 280
  # How often it is tried again, for as long as no node answers yet. A document that is refused is not tried again.
  backoffLimit: 20
  resources:
    requests: {cpu: 10m, memory: 16Mi}
    limits: {memory: 64Mi}

# Nodes without a disk, which never vote. They come and go as load does. Needs trust.mode csi or none.
stateless:
  enabled: false
  replicas: 2
  # Labels that placement rules can ask for.
  labels:
    role: stateless
  # Empty: `resources`.
  resources: {}
  podDisruptionBudget:
    maxUnavailable: 1
  autoscaling:
    enabled: false
    minReplicas: 2
    maxReplicas: 6
    targetCPUUtilizationPercentage: 70
    # More metrics, or in place of the processor's: set the target to 0.
    metrics: []
    behavior: {}

# The machines of each pool, by module: a Deployment whose pods host only that module, and whose size follows the pool. The
# placement makes the module a pool. Needs trust.mode csi or none, and a program with the cargo feature `kubernetes`.
#   pools: {embeddings: {resources: {}, labels: {}, nodeSelector: {}, tolerations: [], runtimeClassName: ""}}
pools: {}

podDisruptionBudget:
  enabled: true
  # More than one at a time can cost the quorum.
  maxUnavailable: 1

topologySpread:
  enabled: true
  # ScheduleAnyway or DoNotSchedule
  zone: ScheduleAnyway
  hostname: ScheduleAnyway

networkPolicy:
  enabled: true
  # Who may connect to the ingress: NetworkPolicyPeers. Empty: everybody.
  ingressFrom: []
  # Who may connect to the admin API, beside the release's own pods.
  adminFrom: []
  # Nodes of the same cluster in other releases.
  clusterFrom: []
  # Who may ask for metrics: Prometheus. Nobody may if it is empty, so `metrics.enabled` needs it.
  #   metricsFrom: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
  metricsFrom: []

# What Prometheus asks: http://POD:7004/metrics, plain HTTP. It tells the names of modules and nodes, and how busy they are.
metrics:
  # Needs networkPolicy.metricsFrom, unless there is no NetworkPolicy.
  enabled: false
  # The annotations prometheus.io/scrape, port and path on the pods.
  podAnnotations: false
  # For the Prometheus operator: a ServiceMonitor.
  serviceMonitor:
    enabled: false
    interval: 30s
    # What the operator's Prometheus selects it by.
    labels: {}
  # For the Prometheus operator: a PrometheusRule with the alerts of files/alerts.yaml.
  prometheusRule:
    enabled: false
    labels: {}

serviceAccount:
  create: true
  name: ""
  annotations: {}

probes:
  startup:
    periodSeconds: 5
    timeoutSeconds: 3
    failureThreshold: 60
  liveness:
    periodSeconds: 10
    timeoutSeconds: 5
    failureThreshold: 6
  readiness:
    periodSeconds: 3
    timeoutSeconds: 3
    failureThreshold: 2

resources:
  requests: {cpu: 100m, memory: 128Mi}
  limits: {memory: 512Mi}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

commonLabels: {}
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
runtimeClassName: ""

# Secrets of modules go here: {name: OUTPOST_MODULES__PAYMENT__MERCHANT_KEY, valueFrom: {secretKeyRef: ...}}
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []
extraArgs: []
