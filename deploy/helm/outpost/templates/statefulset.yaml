{{- if .Values.persistence.enabled }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "outpost.fullname" . }}
  labels:
    {{- include "outpost.labels" . | nindent 4 }}
    app.kubernetes.io/component: node
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "outpost.fullname" . }}-nodes
  # Pods must start in parallel, because the nodes of a new cluster wait for each other before they become ready.
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.persistence.minReadySeconds }}
  updateStrategy:
    {{- toYaml .Values.updateStrategy | nindent 4 }}
  selector:
    matchLabels:
      {{- include "outpost.selectorLabels" . | nindent 6 }}
      app.kubernetes.io/component: node
  template:
    {{- include "outpost.podTemplate" (list . "") | nindent 4 }}
  persistentVolumeClaimRetentionPolicy:
    whenScaled: {{ .Values.persistence.whenScaled }}
    whenDeleted: {{ .Values.persistence.whenDeleted }}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels:
          {{- include "outpost.selectorLabels" . | nindent 10 }}
        {{- with .Values.persistence.annotations }}
        annotations:
          {{- toYaml . | nindent 10 }}
        {{- end }}
      spec:
        accessModes:
          {{- toYaml .Values.persistence.accessModes | nindent 10 }}
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
{{- end }}
