{{- if .Values.podDisruptionBudget.enabled }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "outpost.fullname" . }}
  labels:
    {{- include "outpost.labels" . | nindent 4 }}
    app.kubernetes.io/component: node
spec:
  maxUnavailable: {{ .Values.podDisruptionBudget.maxUnavailable }}
  selector:
    matchLabels:
      {{- include "outpost.selectorLabels" . | nindent 6 }}
      app.kubernetes.io/component: node
---
{{- end }}
{{- if include "outpost.hasNetworkPolicy" . }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "outpost.fullname" . }}
  labels:
    {{- include "outpost.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "outpost.selectorLabels" . | nindent 6 }}
      outpost-member: "true"
  policyTypes: [Ingress]
  ingress:
    # Client traffic.
    - ports:
        - port: ingress
          protocol: TCP
      {{- with .Values.networkPolicy.ingressFrom }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    # Health probes come from the kubelet, which cannot be matched by a selector.
    - ports:
        - port: health
          protocol: TCP
    {{- if .Values.metrics.enabled }}
    # Prometheus scrapes.
    - ports:
        - port: metrics
          protocol: TCP
      from:
        {{- toYaml .Values.networkPolicy.metricsFrom | nindent 8 }}
    {{- end }}
    # Traffic between nodes.
    - ports:
        - port: cluster
          protocol: TCP
        - port: gossip
          protocol: UDP
      from:
        - podSelector:
            matchLabels:
              {{- include "outpost.selectorLabels" . | nindent 14 }}
              outpost-member: "true"
        {{- with .Values.networkPolicy.clusterFrom }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    # Admin API access for operators and for the Jobs in this release.
    - ports:
        - port: admin
          protocol: TCP
      from:
        - podSelector:
            matchLabels:
              {{- include "outpost.selectorLabels" . | nindent 14 }}
        {{- with .Values.networkPolicy.adminFrom }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
---
{{- end }}
{{- if include "outpost.createsServiceAccount" . }}
# The token is not mounted by default. Pods that need the Kubernetes API opt in individually.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "outpost.serviceAccountName" . }}
  labels:
    {{- include "outpost.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- end }}
