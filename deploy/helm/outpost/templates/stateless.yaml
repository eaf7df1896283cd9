{{- if .Values.stateless.enabled }}
{{- $name := printf "%s-stateless" (include "outpost.fullname" .) }}
{{- $scaling := .Values.stateless.autoscaling }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels:
    {{- include "outpost.labels" . | nindent 4 }}
    app.kubernetes.io/component: stateless
spec:
  {{- if not $scaling.enabled }}
  replicas: {{ .Values.stateless.replicas }}
  {{- end }}
  minReadySeconds: {{ .Values.minReadySeconds }}
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  selector:
    matchLabels:
      {{- include "outpost.selectorLabels" . | nindent 6 }}
      app.kubernetes.io/component: stateless
  template:
    {{- include "outpost.podTemplate" (list . "stateless") | nindent 4 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels:
    {{- include "outpost.labels" . | nindent 4 }}
    app.kubernetes.io/component: stateless
spec:
  maxUnavailable: {{ .Values.stateless.podDisruptionBudget.maxUnavailable }}
  selector:
    matchLabels:
      {{- include "outpost.selectorLabels" . | nindent 6 }}
      app.kubernetes.io/component: stateless
{{- if $scaling.enabled }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ $name }}
  labels:
    {{- include "outpost.labels" . | nindent 4 }}
    app.kubernetes.io/component: stateless
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: Deployment
    name: {{ $name }}
  minReplicas: {{ $scaling.minReplicas }}
  maxReplicas: {{ $scaling.maxReplicas }}
  metrics:
    {{- if gt (int $scaling.targetCPUUtilizationPercentage) 0 }}
    - type: Resource
      resource:
        name: cpu
        target:
          type: Utilization
          averageUtilization: {{ $scaling.targetCPUUtilizationPercentage }}
    {{- end }}
    {{- with $scaling.metrics }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with $scaling.behavior }}
  behavior:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
{{- end }}
