{{- $full := include "outpost.fullname" . }}
{{- range $module, $_ := .Values.pools }}
---
# The machines of a pool. The Deployment has no `replicas`: the node that leads the cluster sets them.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $full }}-pool-{{ $module }}
  labels:
    {{- include "outpost.labels" $ | nindent 4 }}
    app.kubernetes.io/component: pool-{{ $module }}
spec:
  selector:
    matchLabels:
      {{- include "outpost.selector" $ | nindent 6 }}
      app.kubernetes.io/component: pool-{{ $module }}
  template:
    {{- include "outpost.pod" (list $ (printf "pool-%s" $module)) | nindent 4 }}
{{- end }}
{{- if .Values.pools }}
---
# Nodes may set the size of these Deployments, and nothing else.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $full }}-pools
  labels:
    {{- include "outpost.labels" . | nindent 4 }}
rules:
  - apiGroups: [apps]
    resources: [deployments/scale]
    verbs: [patch]
    resourceNames:
      {{- range $module, $_ := .Values.pools }}
      - {{ $full }}-pool-{{ $module }}
      {{- end }}
---
{{ include "outpost.roleBinding" (list . "pools") }}
{{- end }}
