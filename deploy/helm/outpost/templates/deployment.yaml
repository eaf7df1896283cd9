{{- include "outpost.validateValues" . }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "outpost.fullname" . }}
  labels:
    {{- include "outpost.labels" . | nindent 4 }}
    app.kubernetes.io/component: node
spec:
  {{- if not .Values.autoscaling.enabled }}
  replicas: {{ .Values.replicas }}
  {{- end }}
  strategy:
    {{- toYaml .Values.updateStrategy | nindent 4 }}
  selector:
    matchLabels:
      {{- include "outpost.selectorLabels" . | nindent 6 }}
      app.kubernetes.io/component: node
  template:
    {{- include "outpost.podTemplate" (list . "") | nindent 4 }}
