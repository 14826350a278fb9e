apiVersion: v1
kind: Secret
metadata:
  name: {{ include "minikv.name" . }}-config
  labels: {{- include "minikv.labels" . | nindent 4 }}
stringData:
  {{- with .Values.state }}
  state.json: {{ toJson . | quote }}
  {{- end }}
  minikv.toml: |
    s3-addr = ":9000"
    http-addr = ":9001"
    {{- with .Values.config }}
    {{- . | nindent 4 }}
    {{- end }}
    {{- range .Values.users }}

    [[users]]
    access-key = {{ .accessKey | toJson }}
    secret-key = {{ .secretKey | toJson }}
    {{- with .tenant }}
    tenant = {{ . | toJson }}
    {{- end }}
    {{- end }}
