# Client-facing Service, which load balances across all ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "outpost.fullname" . }}
  labels:
    {{- include "outpost.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.loadBalancerClass }}
  loadBalancerClass: {{ . }}
  {{- end }}
  {{- with .Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.service.externalTrafficPolicy }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  {{- with .Values.service.trafficDistribution }}
  trafficDistribution: {{ . }}
  {{- end }}
  selector:
    {{- include "outpost.selectorLabels" . | nindent 4 }}
    outpost-member: "true"
  ports:
    - name: ingress
      port: {{ .Values.service.port }}
      targetPort: ingress
      protocol: TCP
      appProtocol: {{ default (ternary "https" "kubernetes.io/h2c" (ne .Values.ingress.tls.secretName "")) .Values.service.appProtocol }}
    {{- if .Values.route.kind }}
    # Exposes the same listener as HTTP/1.1, because gateways do not proxy WebSockets to HTTP/2 backends.
    - name: web
      port: {{ include "outpost.webPort" . }}
      targetPort: ingress
      protocol: TCP
      appProtocol: {{ ternary "https" "kubernetes.io/ws" (ne .Values.ingress.tls.secretName "") }}
    {{- end }}
{{- if .Values.cli.image.repository }}
---
# Headless Service through which Jobs reach the admin API. It includes pods that are not ready, so that `helm test` can
# report why.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "outpost.fullname" . }}-nodes
  labels:
    {{- include "outpost.labels" . | nindent 4 }}
    app.kubernetes.io/component: node
spec:
  type: ClusterIP
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "outpost.selectorLabels" . | nindent 4 }}
    app.kubernetes.io/component: node
  ports:
    - name: admin
      port: 7001
      targetPort: admin
      protocol: TCP
{{- end }}
