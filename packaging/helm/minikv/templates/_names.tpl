{{/* The release name, plus the chart name unless the release name already contains it. */}}
{{- define "minikv.name" -}}
{{- if contains "minikv" .Release.Name }}{{ .Release.Name | trunc 50 | trimSuffix "-" }}
{{- else }}{{ printf "%s-minikv" (.Release.Name | trunc 43 | trimSuffix "-") }}{{ end }}
{{- end }}

{{- define "minikv.chosen" -}}
app.kubernetes.io/name: minikv
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "minikv.labels" -}}
{{ include "minikv.chosen" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version }}
{{- end }}

{{- define "minikv.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- define "minikv.credentials" -}}
{{ .Values.rootCredentials.existingSecret | default (printf "%s-root" (include "minikv.name" .)) }}
{{- end }}

{{- define "minikv.scheme" -}}
{{ ternary "https" "http" (ne .Values.tls.existingSecret "") }}
{{- end }}

{{/* Both NGINX controllers limit request bodies to 1 MB by default. Other controllers ignore these annotations. */}}
{{- define "minikv.ingressDefaults" -}}
nginx.ingress.kubernetes.io/proxy-body-size: "0"
nginx.ingress.kubernetes.io/proxy-request-buffering: "off"
nginx.org/client-max-body-size: "0"
{{- if .Values.tls.existingSecret }}
nginx.ingress.kubernetes.io/backend-protocol: HTTPS
nginx.org/ssl-services: {{ include "minikv.name" . }}
{{- end }}
{{- end }}

{{- define "minikv.rootEnvironment" -}}
- name: MINIKV_ROOT_ACCESS_KEY
  valueFrom:
    secretKeyRef: { name: {{ include "minikv.credentials" . }}, key: access-key }
- name: MINIKV_ROOT_SECRET_KEY
  valueFrom:
    secretKeyRef: { name: {{ include "minikv.credentials" . }}, key: secret-key }
{{- end }}

{{- define "minikv.containerRights" -}}
readOnlyRootFilesystem: true
allowPrivilegeEscalation: false
capabilities:
  drop: [ALL]
{{- end }}

{{- define "minikv.podRights" -}}
runAsNonRoot: true
runAsUser: 65532
runAsGroup: 65532
fsGroup: 65532
fsGroupChangePolicy: OnRootMismatch
seccompProfile:
  type: RuntimeDefault
{{- end }}
