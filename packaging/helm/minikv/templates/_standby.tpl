{{/* Not empty while the pod follows a primary instead of serving. */}}
{{- define "minikv.follows" -}}
{{- if and (.Values.standby).primary (not .Values.standby.promote) }}true{{ end }}
{{- end }}

{{/* The container that follows the primary, or promotes its copy. */}}
{{- define "minikv.standbyContainer" -}}
{{- $standby := .Values.standby }}
{{- if ne (int .Values.replicas) 1 }}{{ fail "standby.primary needs replicas=1" }}{{ end }}
{{- if not .Values.rootCredentials.existingSecret }}{{ fail "standby.primary needs the primary's root key in rootCredentials.existingSecret" }}{{ end -}}
- name: {{ ternary "follow" "promote" (not $standby.promote) }}
  image: {{ include "minikv.image" . }}
  imagePullPolicy: {{ .Values.image.pullPolicy }}
  args:
    - restore
    {{- if $standby.promote }}
    - --promote
    - --yes
    # Kubernetes would retry until the primary has an outage.
    - --wait-on-failure
    - --http-endpoint={{ $standby.primary }}
    {{- if $standby.acceptLoss }}
    - --accept-loss
    {{- end }}
    {{- else }}
    - --follow={{ $standby.primary }}
    {{- end }}
    {{- if $standby.caSecret }}
    - --ca-cert=/primary-ca/ca.crt
    {{- end }}
  terminationMessagePolicy: FallbackToLogsOnError
  env:
    {{- include "minikv.rootEnvironment" . | nindent 4 }}
    - { name: MINIKV_DATA_DIR, value: /data }
    {{- with .Values.extraEnv }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  resources: {{ toJson .Values.resources }}
  securityContext: {{- include "minikv.containerRights" . | nindent 4 }}
  volumeMounts:
    - { name: data, mountPath: /data }
    {{- if $standby.caSecret }}
    - { name: primary-ca, mountPath: /primary-ca, readOnly: true }
    {{- end }}
{{- end }}
