{{- $fullname := include "outpost.fullname" . }}
{{- with .Values.route }}
{{- if .kind }}
apiVersion: {{ ternary "networking.k8s.io/v1" "gateway.networking.k8s.io/v1" (eq .kind "Ingress") }}
kind: {{ .kind }}
metadata:
  name: {{ $fullname }}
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
  # An Ingress cannot route by header, so all traffic is sent to the HTTP/1.1 port. This works for web pages,
  # WebSockets, JSON and gRPC-Web, but not for native gRPC.
  rules:
    {{- range .hosts | default (list "") }}
    - host: {{ . | quote }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: {{ $fullname }}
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
        - name: {{ $fullname }}
          port: {{ include "outpost.webPort" $ }}
    # Disable the request timeout. Some gateways default to 15 seconds, which would terminate long-lived streams.
    - timeouts:
        request: 0s
      backendRefs:
        - name: {{ $fullname }}
          port: {{ $.Values.service.port }}
  {{- end }}
{{- end }}
{{- end }}
