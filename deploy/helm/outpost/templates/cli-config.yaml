{{- if include "outpost.hasOperator" . }}
# For the pods of this release that ask the admin API.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "outpost.fullname" . }}-contexts
  labels:
    {{- include "outpost.labels" . | nindent 4 }}
data:
  contexts.toml: |
    {{- include "outpost.contexts" . | nindent 4 }}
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
