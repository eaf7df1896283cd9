{{- $full := include "outpost.fullname" . }}
{{- with .Values.route }}
{{- if .kind }}
apiVersion: {{ ternary "networking.k8s.io/v1" "gateway.networking.k8s.io/v1" (eq .kind "Ingress") }}
kind: {{ .kind }}
metadata:
  name: {{ $full }}
  labels:
    {{- include "outpost.labels" $ | nindent 4 }}
  {{- with .annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- if eq .kind "Ingress" }}
  {{- with .className }}
  ingressClassName: {{ . | quote }}
  {{- end }}
  {{- if .tlsSecretName }}
  tls:
    - secretName: {{ .tlsSecretName | quote }}
      hosts: {{ toJson .hosts }}
  {{- end }}
  # An Ingress can't choose by a header, so all goes by HTTP/1.1: pages, WebSockets, JSON and gRPC-Web, but not gRPC.
  rules:
    {{- range .hosts | default (list "") }}
    - host: {{ . | quote }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: {{ $full }}
                port:
                  name: web
    {{- end }}
  {{- else }}
  parentRefs:
    {{- toYaml .parentRefs | nindent 4 }}
  hostnames: {{ toJson .hosts }}
  rules:
    - matches:
        - headers:
            - name: upgrade
              value: websocket
      backendRefs:
        - name: {{ $full }}
          port: {{ include "outpost.webPort" $ }}
    # By default, some gateways end streams after 15 seconds.
    - timeouts:
        request: 0s
      backendRefs:
        - name: {{ $full }}
          port: {{ $.Values.service.port }}
  {{- end }}
{{- end }}
{{- end }}
