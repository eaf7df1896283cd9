# Two pools, one of which runs on GPU nodes, and an existing service account.
image: {repository: registry.example.org/shop, tag: 1.0.0}
ingress: {plaintext: true}
extraArgs: [--set=log.format=json]
serviceAccount: {name: shop-nodes}
pools:
  thumb-nails: {}
  embeddings:
    resources:
      requests: {cpu: "1", memory: 2Gi}
      limits: {memory: 2Gi, nvidia.com/gpu: 1}
    nodeSelector: {accelerator: nvidia}
    tolerations: [{key: nvidia.com/gpu, operator: Exists}]
    runtimeClassName: nvidia
