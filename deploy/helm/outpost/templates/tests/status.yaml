{{- if .Values.cli.image.repository }}
# Run by `helm test`. Fails if the cluster reports a problem.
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
      args: [status, --check, --wait=1m]
      resources:
        {{- toYaml .Values.placement.resources | nindent 8 }}
      volumeMounts:
        {{- include "outpost.cliMounts" . | nindent 8 }}
  volumes:
    {{- include "outpost.cliVolumes" . | nindent 4 }}
{{- end }}
