apiVersion: v2
name: outpost
description: A cluster of nodes that run one Outpost application
type: application
version: 0.1.0
appVersion: 0.1.0
kubeVersion: ">=1.27.0-0"
keywords: [grpc, modules, cluster]
maintainers:
  - name: The Outpost developers
