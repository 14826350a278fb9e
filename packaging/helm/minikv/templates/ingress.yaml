{{- if .Values.ingress.enabled }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "minikv.name" . }}
  labels: {{- include "minikv.labels" . | nindent 4 }}
  {{- $annotations := include "minikv.ingressDefaults" . | fromYaml }}
  {{- range $name, $value := .Values.ingress.annotations }}
  {{- $_ := set $annotations $name $value }}
  {{- end }}
  annotations: {{- toYaml $annotations | nindent 4 }}
spec:
  {{- with .Values.ingress.className }}
  ingressClassName: {{ . }}
  {{- end }}
  {{- with .Values.ingress.tlsSecret }}
  tls:
    - hosts: [{{ $.Values.ingress.host | quote }}]
      secretName: {{ . }}
  {{- end }}
  rules:
    - host: {{ .Values.ingress.host | quote }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: {{ include "minikv.name" . }}
                port: { name: s3 }
{{- end }}
