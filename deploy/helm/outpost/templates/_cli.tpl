{{/* Common pod spec fields for pods that run the CLI. */}}
{{- define "outpost.cliPodSpec" -}}
serviceAccountName: {{ include "outpost.serviceAccountName" . }}
{{ include "outpost.jobPodSpec" . }}
{{- end -}}

{{/* Common pod spec fields for pods that run to completion (Jobs and the test pod). */}}
{{- define "outpost.jobPodSpec" -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{- define "outpost.cliContainer" -}}
image: {{ include "outpost.image" .Values.cli.image | quote }}
imagePullPolicy: {{ .Values.cli.image.pullPolicy }}
securityContext:
  {{- toYaml .Values.securityContext | nindent 2 }}
env:
  - name: OUTPOST_CONTEXTS
    value: /etc/outpost/contexts/contexts.toml
  - name: USER
    value: {{ .Values.operator.name | quote }}
{{- end -}}

{{- define "outpost.cliMounts" -}}
- name: contexts
  mountPath: /etc/outpost/contexts
  readOnly: true
- name: operator
  mountPath: /etc/outpost/operator
  readOnly: true
{{- end -}}

{{- define "outpost.cliVolumes" -}}
- name: contexts
  configMap:
    name: {{ include "outpost.fullname" . }}-contexts
- {{ include "outpost.operatorVolume" . | nindent 2 | trim }}
{{- end -}}
