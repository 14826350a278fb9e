{{- if not .Values.rootCredentials.existingSecret }}
{{- $name := include "minikv.credentials" . }}
{{- $known := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "minikv.labels" . | nindent 4 }}
  annotations:
    # Deleting the release keeps the volumes, and the key is needed to use them.
    helm.sh/resource-policy: keep
data:
  access-key: {{ index $known "access-key" | default (b64enc "admin") }}
  secret-key: {{ index $known "secret-key" | default (randAlphaNum 40 | b64enc) }}
{{- end }}
