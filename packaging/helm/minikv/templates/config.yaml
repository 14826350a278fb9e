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
{{- $known := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
{{- /* Pods that a paused update has not replaced read this Secret too, and may be unable to start with other settings. */}}
{{- if and $known (ne (include "minikv.partition" .) "0") (ne (toString .Values.scaleDownCheck) "false") }}
{{- $old := print (get $known "minikv.toml" | b64dec) (get $known "state.json" | b64dec) }}
{{- if ne (nospace $old) (print (include "minikv.settings" .) (empty .Values.state | ternary "" (toJson .Values.state)) | nospace) }}
{{- fail "a pod is not ready, so `config`, `users` and `state` cannot change: the other pods would read them before they are updated. Wait for that pod, or use `extraEnv`. scaleDownCheck=false accepts the risk." }}
{{- end }}
{{- end }}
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
  {{- else if get $known "state.json" }}
  state.json: null
  {{- end }}
