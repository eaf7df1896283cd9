apiVersion: v2
name: outpost
description: A Helm chart for running an Outpost application as a cluster on Kubernetes
type: application
version: 0.3.0
appVersion: 0.3.0
kubeVersion: ">=1.27.0-0"
keywords: [grpc, modules, cluster]
maintainers:
  - name: The Outpost developers
