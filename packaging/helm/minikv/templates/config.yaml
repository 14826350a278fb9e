{{- define "minikv.settings" -}}
s3-addr = ":9000"
http-addr = ":9001"
{{- with .Values.config }}
{{ . }}
{{- end }}
{{- range .Values.users }}

[[users]]
access-key = {{ .accessKey | toJson }}
secret-key = {{ .secretKey | toJson }}
{{- with .tenant }}
tenant = {{ . | toJson }}
{{- end }}
{{- end }}
{{ end }}
{{- $name := print (include "minikv.name" .) "-config" }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "minikv.labels" . | nindent 4 }}
# An upgrade cannot remove an entry of `stringData`, which the charts up to 0.6 used. Null removes what they have left.
data:
  minikv.toml: {{ include "minikv.settings" . | b64enc }}
  {{- if .Values.state }}
  state.json: {{ toJson .Values.state | b64enc }}
  {{- else if dig "data" "state.json" "" (lookup "v1" "Secret" .Release.Namespace $name) }}
  state.json: null
  {{- end }}
