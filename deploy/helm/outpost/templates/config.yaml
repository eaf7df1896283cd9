{{- if .Values.settings }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "outpost.fullname" . }}-settings
  labels:
    {{- include "outpost.labels" . | nindent 4 }}
data:
  outpost.toml: |
    # Settings that the chart manages are passed as environment variables, which override this file.
    {{- include "outpost.toml" (list "" .Values.settings) | nindent 4 }}
{{- end }}
{{- if .Values.operators }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "outpost.fullname" . }}-operators
  labels:
    {{- include "outpost.labels" . | nindent 4 }}
data:
  operators.toml: |
    {{- include "outpost.toml" (list "" .Values.operators) | nindent 4 }}
{{- end }}
{{- if .Values.auth.policy }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "outpost.fullname" . }}-auth
  labels:
    {{- include "outpost.labels" . | nindent 4 }}
data:
  policy.toml: |
    {{- include "outpost.toml" (list "" .Values.auth.policy) | nindent 4 }}
{{- end }}
