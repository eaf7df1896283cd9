{{- if .Values.cli.image.repository }}
# CLI configuration for the pods in this release that call the admin API.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "outpost.fullname" . }}-contexts
  labels:
    {{- include "outpost.labels" . | nindent 4 }}
data:
  contexts.toml: |
    {{- include "outpost.cliContexts" . | nindent 4 }}
{{- end }}
{{- if .Values.placement.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "outpost.fullname" . }}-placement
  labels:
    {{- include "outpost.labels" . | nindent 4 }}
data:
  placement.json: |
    {{- .Values.placement.document | toPrettyJson | nindent 4 }}
{{- end }}
