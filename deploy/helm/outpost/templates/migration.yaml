{{- if .Values.migration.args }}
{{- $name := printf "%s-migration" (include "outpost.fullname" .) }}
# The migration Job runs before the rest of the release is created or updated, so it needs its own copy of the new
# settings and its own service account.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  {{- include "outpost.migrationHookMetadata" (list . "-1") | nindent 2 }}
data:
  outpost.toml: |
    # Application commands only need the resource and logging settings.
    {{- include "outpost.toml" (list "" (pick .Values.settings "resources" "log")) | nindent 4 }}
{{- $createsAccount := not (empty (include "outpost.createsServiceAccount" .)) }}
{{- if $createsAccount }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  {{- include "outpost.migrationHookMetadata" (list . "-1" .Values.serviceAccount.annotations) | nindent 2 }}
automountServiceAccountToken: false
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  {{- include "outpost.migrationHookMetadata" (list . "0") | nindent 2 }}
spec:
  # Do not retry. A failed migration should be investigated before it is run again.
  backoffLimit: 0
  activeDeadlineSeconds: {{ int .Values.migration.deadlineSeconds }}
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels:
        {{- include "outpost.selectorLabels" . | nindent 8 }}
        app.kubernetes.io/component: migration
    spec:
      serviceAccountName: {{ ternary $name (include "outpost.serviceAccountName" .) $createsAccount }}
      {{- include "outpost.jobPodSpec" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: migrate
          image: {{ include "outpost.image" .Values.image | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            {{- toYaml .Values.migration.args | nindent 12 }}
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
          env:
            - name: OUTPOST_CONFIG
              value: /etc/outpost/settings/outpost.toml
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with .Values.extraEnvFrom }}
          envFrom:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - name: settings
              mountPath: /etc/outpost/settings
              readOnly: true
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: settings
          configMap:
            name: {{ $name }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
