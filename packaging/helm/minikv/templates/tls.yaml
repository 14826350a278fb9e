{{- $name := include "minikv.name" . }}
{{- $secret := include "minikv.tlsSecret" . }}
{{- $issuer := (.Values.tls.certManager).issuerRef }}
{{- if gt (len (compact (list .Values.tls.existingSecret .Values.tls.auto $issuer))) 1 }}
{{- fail "set only one of tls.existingSecret, tls.auto and tls.certManager.issuerRef" }}
{{- end }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
{{- $pods := printf "*.%s-nodes.%s.svc" $name .Release.Namespace }}
{{- $names := list $name $service (print $service ".svc") (print $service ".svc.cluster.local") $pods (print $pods ".cluster.local") }}
{{- $names = concat $names (.Values.tls.extraNames | default list) | uniq }}
{{- if $issuer }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}
  labels: {{- include "minikv.labels" . | nindent 4 }}
spec:
  secretName: {{ $secret }}
  commonName: {{ $name }}
  dnsNames: {{ toJson $names }}
  issuerRef: {{ toJson $issuer }}
{{- else if .Values.tls.auto }}
{{- /* The server's own `tls = auto` would give each pod a different CA. */}}
{{- $ca := (lookup "v1" "Secret" .Release.Namespace (print $name "-ca")).data }}
{{- if $ca }}{{ $ca = buildCustomCert (index $ca "tls.crt") (index $ca "tls.key") }}
{{- else }}{{ $ca = genCA (print $name " CA") 3650 }}{{ end }}
{{- $checksum := print $ca.Cert $names | sha256sum }}
{{- $known := lookup "v1" "Secret" .Release.Namespace $secret }}
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ $name }}-ca
  labels: {{- include "minikv.labels" . | nindent 4 }}
  annotations:
    # Clients trust this CA.
    helm.sh/resource-policy: keep
data:
  tls.crt: {{ b64enc $ca.Cert }}
  tls.key: {{ b64enc $ca.Key }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ $secret }}
  labels: {{- include "minikv.labels" . | nindent 4 }}
  annotations:
    checksum/certificate: {{ $checksum | quote }}
data:
  {{- if eq (dig "metadata" "annotations" "checksum/certificate" "" $known) $checksum }}
  {{- toYaml $known.data | nindent 2 }}
  {{- else }}
  {{- $certificate := genSignedCert $name (list "127.0.0.1") (append $names "localhost") 3650 $ca }}
  ca.crt: {{ b64enc $ca.Cert }}
  tls.crt: {{ b64enc $certificate.Cert }}
  tls.key: {{ b64enc $certificate.Key }}
  {{- end }}
{{- end }}
