{{- $operator := include "outpost.hasOperator" . }}
{{- if and .Values.cli.image.repository (or $operator .Values.ingress.plaintext) }}
# Run by `helm test`. Fails if the cluster reports a problem. If no operator is configured, this only checks that the
# ingress responds to a request to list its methods.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "outpost.fullname" . }}-test
  labels:
    {{- include "outpost.labels" . | nindent 4 }}
    app.kubernetes.io/component: test
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  {{- include "outpost.cliPodSpec" . | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: status
      {{- include "outpost.cliContainer" . | nindent 6 }}
      args:
        {{- if $operator }}
        - status
        - --check
        - --wait=1m
        {{- else }}
        - call
        - --address=http://{{ include "outpost.fullname" . }}:{{ .Values.service.port }}
        {{- end }}
      resources:
        {{- toYaml .Values.placement.resources | nindent 8 }}
      {{- if $operator }}
      volumeMounts:
        {{- include "outpost.cliMounts" . | nindent 8 }}
      {{- end }}
  {{- if $operator }}
  volumes:
    {{- include "outpost.cliVolumes" . | nindent 4 }}
  {{- end }}
{{- end }}
