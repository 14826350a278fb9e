{{/* The release name, plus the chart name unless the release name already contains it. A Service's name has no dots. */}}
{{- define "minikv.name" -}}
{{- $release := .Release.Name | replace "." "-" }}
{{- $name := ternary ($release | trunc 50 | trimAll "-") (printf "%s-minikv" ($release | trunc 43 | trimSuffix "-")) (contains "minikv" $release) }}
{{- if .Values.fullnameOverride }}{{ .Values.fullnameOverride }}
{{- else if regexMatch "^[0-9]" $name }}{{ include "minikv.nameForDigit" (list . $name (print "minikv-" $release | trunc 50 | trimAll "-")) }}
{{- else }}{{ $name }}{{ end }}
{{- end }}

{{/*
Takes the context, a name that begins with a digit, and a substitute. A Service can have such a name only from Kubernetes 1.36.
A release keeps its name when Kubernetes is upgraded, because its volumes are named after it.
*/}}
{{- define "minikv.nameForDigit" -}}
{{- $root := first . }}
{{- $name := index . 1 }}
{{- $substitute := last . }}
{{- $namespace := $root.Release.Namespace }}
{{- /* Helm lists kinds only if the capabilities are those of a real cluster. */}}
{{- $knowsCluster := $root.Capabilities.APIVersions.Has "apps/v1/StatefulSet" }}
{{- if lookup "v1" "Service" $namespace $name }}{{ $name }}
{{- else if or (not $knowsCluster) (lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-0" $substitute)) }}{{ $substitute }}
{{- else if semverCompare ">=1.36-0" $root.Capabilities.KubeVersion.Version }}{{ $name }}
{{- else if lookup "v1" "Service" $namespace "" }}{{ $substitute }}
{{- /* Argo CD has no `lookup`, so it would switch to the other name with Kubernetes 1.36. */}}
{{- else }}{{ fail (printf "a Service's name cannot begin with a digit: set fullnameOverride=%s" $substitute) }}{{ end }}
{{- end }}

{{/* Makes text a valid label value. Flux appends `+REVISION` to a chart's version. */}}
{{- define "minikv.labelValue" -}}
{{ regexReplaceAll "[^A-Za-z0-9._-]" . "_" | trunc 63 | trimAll "._-" | quote }}
{{- end }}

{{- define "minikv.chosen" -}}
app.kubernetes.io/name: minikv
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "minikv.labels" -}}
{{ include "minikv.chosen" . }}
app.kubernetes.io/version: {{ include "minikv.labelValue" .Chart.AppVersion }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ include "minikv.labelValue" (printf "%s-%s" .Chart.Name .Chart.Version) }}
{{- with omit (.Values.commonLabels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component" "app.kubernetes.io/version" "app.kubernetes.io/managed-by" "helm.sh/chart" }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* Takes the context, and a name that keeps the nodes' services from selecting a Job's pod. A mesh's sidecar would keep that pod running. */}}
{{- define "minikv.jobMetadata" -}}
{{- $labels := merge (dict "app.kubernetes.io/name" (last .) "sidecar.istio.io/inject" "false") (include "minikv.labels" (first .) | fromYaml) }}
{{- dict "labels" $labels "annotations" (dict "linkerd.io/inject" "disabled") | toYaml }}
{{- end }}

{{/* The official image exists from 1.28. */}}
{{- define "minikv.kubectlImage" -}}
{{- $version := regexFind "^v[0-9.]+" .Capabilities.KubeVersion.Version }}
{{- (.Values.backup).kubectlImage | default (print "registry.k8s.io/kubectl:" (ternary "v1.28.0" $version (semverCompare "<1.28" $version))) }}
{{- end }}

{{- define "minikv.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- define "minikv.credentials" -}}
{{ .Values.rootCredentials.existingSecret | default (printf "%s-root" (include "minikv.name" .)) }}
{{- end }}

{{/* The Secret with the certificate. Empty without TLS. */}}
{{- define "minikv.tlsSecret" -}}
{{- if or .Values.tls.auto (.Values.tls.certManager).issuerRef }}{{ include "minikv.name" . }}-tls
{{- else }}{{ .Values.tls.existingSecret }}{{ end }}
{{- end }}

{{/* The Secret with `ca.crt`. Empty if clients use the system's CAs. */}}
{{- define "minikv.caSecret" -}}
{{- if or .Values.tls.hasCa (not .Values.tls.existingSecret) }}{{ include "minikv.tlsSecret" . }}{{ end }}
{{- end }}

{{- define "minikv.scheme" -}}
{{ ternary "https" "http" (ne (include "minikv.tlsSecret" .) "") }}
{{- end }}

{{/* Both NGINX controllers limit request bodies to 1 MB by default. Other controllers ignore these annotations. */}}
{{- define "minikv.ingressDefaults" -}}
nginx.ingress.kubernetes.io/proxy-body-size: "0"
nginx.ingress.kubernetes.io/proxy-request-buffering: "off"
nginx.org/client-max-body-size: "0"
{{- if include "minikv.tlsSecret" . }}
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

{{/* Takes defaults as YAML, and a map that overrides them. Unlike in `merge`, false and 0 count, and null removes a key. */}}
{{- define "minikv.override" -}}
{{- $all := first . | fromYaml }}
{{- range $key, $value := last . }}
{{- if kindIs "invalid" $value }}{{ $_ := unset $all $key }}{{ else }}{{ $_ := set $all $key $value }}{{ end }}
{{- end }}
{{- toYaml $all }}
{{- end }}

{{- define "minikv.containerRights" -}}
{{ include "minikv.override" (list (include "minikv.defaultContainerRights" .) .Values.securityContext) }}
{{- end }}

{{- define "minikv.podRights" -}}
{{ include "minikv.override" (list (include "minikv.defaultPodRights" .) .Values.podSecurityContext) }}
{{- end }}

{{- define "minikv.defaultAffinity" -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "minikv.chosen" . | fromYaml)) }}
podAntiAffinity:
  {{- if eq .Values.antiAffinity "hard" }}
  requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $term }}]
  {{- else }}
  preferredDuringSchedulingIgnoredDuringExecution: [{ weight: 100, podAffinityTerm: {{ toJson $term }} }]
  {{- end }}
{{- end }}

{{- define "minikv.defaultContainerRights" -}}
readOnlyRootFilesystem: true
allowPrivilegeEscalation: false
capabilities:
  drop: [ALL]
{{- end }}

{{- define "minikv.defaultPodRights" -}}
runAsNonRoot: true
runAsUser: 65532
runAsGroup: 65532
fsGroup: 65532
fsGroupChangePolicy: OnRootMismatch
seccompProfile:
  type: RuntimeDefault
{{- end }}
