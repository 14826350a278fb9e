{{- if and .Values.metrics.prometheusRule (not (include "minikv.follows" .)) }}
{{- if not .Values.metrics.serviceMonitor }}{{ fail "metrics.prometheusRule needs metrics.serviceMonitor" }}{{ end }}
{{- $name := include "minikv.name" . }}
{{- /* Limits every selector to this release, because all releases share one job. */}}
{{- $own := printf "namespace=%q,service=\"%s-nodes\"" .Release.Namespace $name }}
{{- $rules := regexReplaceAll `\b(up|minikv_\w+)\{` (.Files.Get "files/alerts.yml") (printf "${1}{%s," $own) }}
{{- $rules = regexReplaceAll `(minikv_\w+)([^\w{])` $rules (printf "${1}{%s}${2}" $own) | replace " by (" " by (namespace, service, " }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{- include "minikv.labels" . | nindent 4 }}
spec:
  groups:
    {{- (fromYaml $rules).groups | toYaml | nindent 4 }}
    # A pod that has never run is not a scrape target, and the other nodes may not know of it.
    - name: minikv-pods
      rules:
        - alert: MinikvPodsMissing
          expr: (count(minikv_ready{ {{- $own -}} }) or vector(0)) < {{ .Values.replicas }}
          for: 10m
          labels: { severity: critical, namespace: {{ .Release.Namespace | quote }}, service: {{ $name }}-nodes }
          annotations:
            summary: "Only {{ "{{ $value }}" }} of the {{ .Values.replicas }} pods of {{ $name }} are running"
            description: "`kubectl describe pod` shows why a pod is Pending or keeps restarting."
{{- end }}
