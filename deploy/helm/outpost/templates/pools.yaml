{{- $fullname := include "outpost.fullname" . }}
{{- range $module, $_ := .Values.pools }}
---
# Dedicated nodes for a pool. `replicas` is omitted because the cluster leader scales this Deployment.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $fullname }}-pool-{{ $module }}
  labels:
    {{- include "outpost.labels" $ | nindent 4 }}
    app.kubernetes.io/component: pool-{{ $module }}
spec:
  selector:
    matchLabels:
      {{- include "outpost.selectorLabels" $ | nindent 6 }}
      app.kubernetes.io/component: pool-{{ $module }}
  template:
    {{- include "outpost.podTemplate" (list $ $module) | nindent 4 }}
{{- end }}
{{- if .Values.pools }}
---
# Allows nodes to scale the pool Deployments.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $fullname }}-pools
  labels:
    {{- include "outpost.labels" . | nindent 4 }}
rules:
  - apiGroups: [apps]
    resources: [deployments/scale]
    verbs: [patch]
    resourceNames:
      {{- range $module, $_ := .Values.pools }}
      - {{ $fullname }}-pool-{{ $module }}
      {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $fullname }}-pools
  labels:
    {{- include "outpost.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $fullname }}-pools
subjects:
  - kind: ServiceAccount
    name: {{ include "outpost.serviceAccountName" . }}
    namespace: {{ .Release.Namespace }}
{{- end }}
