{{- if .Values.placement.enabled }}
# Applies the placement once the nodes are reachable. This is a no-op if the placement has not changed.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "outpost.fullname" . }}-placement
  labels:
    {{- include "outpost.labels" . | nindent 4 }}
    app.kubernetes.io/component: placement
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-weight: "0"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: {{ .Values.placement.backoffLimit }}
  activeDeadlineSeconds: {{ .Values.placement.deadlineSeconds }}
  ttlSecondsAfterFinished: 86400
  {{- /* An autoscaled Deployment starts with one pod, so a valid document may be rejected until it has been scaled up. */}}
  {{- if not (and .Values.autoscaling.enabled .Release.IsInstall) }}
  podFailurePolicy:
    rules:
      # Exit code 2 means that the document or the arguments are invalid, so retrying would not help.
      - action: FailJob
        onExitCodes:
          containerName: apply
          operator: In
          values: [2]
  {{- end }}
  template:
    metadata:
      labels:
        {{- include "outpost.selectorLabels" . | nindent 8 }}
        app.kubernetes.io/component: placement
    spec:
      {{- include "outpost.cliPodSpec" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: apply
          {{- include "outpost.cliContainer" . | nindent 10 }}
          args:
            - placement
            - apply
            - /etc/outpost/placement/placement.json
            - --timeout={{ int .Values.placement.timeoutSeconds }}s
            - --author={{ .Values.operator.name }}
            - --reason={{ default (printf "release %s, revision %d" .Release.Name .Release.Revision) .Values.placement.reason }}
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            {{- toYaml .Values.placement.resources | nindent 12 }}
          volumeMounts:
            {{- include "outpost.cliMounts" . | nindent 12 }}
            - name: placement
              mountPath: /etc/outpost/placement
              readOnly: true
      volumes:
        {{- include "outpost.cliVolumes" . | nindent 8 }}
        - name: placement
          configMap:
            name: {{ include "outpost.fullname" . }}-placement
{{- end }}
