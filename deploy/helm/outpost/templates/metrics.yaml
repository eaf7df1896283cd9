{{- if .Values.metrics.enabled }}
# Headless Service for scraping metrics. It includes pods that are not ready, since those are the most important ones to
# monitor.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "outpost.fullname" . }}-metrics
  labels:
    {{- include "outpost.labels" . | nindent 4 }}
    app.kubernetes.io/component: metrics
spec:
  type: ClusterIP
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "outpost.selectorLabels" . | nindent 4 }}
    outpost-member: "true"
  ports:
    - name: metrics
      port: 7004
      targetPort: metrics
      protocol: TCP
{{- with .Values.metrics.serviceMonitor }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "outpost.fullname" $ }}
  labels:
    {{- include "outpost.labels" $ | nindent 4 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "outpost.selectorLabels" $ | nindent 6 }}
      app.kubernetes.io/component: metrics
  endpoints:
    - port: metrics
      path: /metrics
      interval: {{ .interval }}
      # Nodes are named after their pods, so the pod name can be used as the `node` label.
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: node
{{- end }}
{{- end }}
{{- with .Values.metrics.prometheusRule }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "outpost.fullname" $ }}
  labels:
    {{- include "outpost.labels" $ | nindent 4 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- $.Files.Get "files/alerts.yaml" | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}
