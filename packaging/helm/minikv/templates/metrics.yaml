{{- if and .Values.metrics.serviceMonitor (not (include "minikv.follows" .)) }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "minikv.name" . }}
  labels: {{- include "minikv.labels" . | nindent 4 }}
spec:
  # Sets job="minikv", which the alerts select. The default would be the name of the service.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "minikv.chosen" . | nindent 6 }}
      app.kubernetes.io/component: nodes
  endpoints:
    - port: http
      path: /metrics
      {{- with .Values.metrics.tokenSecret }}
      authorization:
        credentials: { name: {{ . | quote }}, key: token }
      {{- end }}
      interval: {{ .Values.metrics.interval }}
      scheme: {{ include "minikv.scheme" . }}
      {{- if include "minikv.tlsSecret" . }}
      tlsConfig:
        {{- with include "minikv.caSecret" . }}
        ca:
          secret: { name: {{ . }}, key: ca.crt }
        {{- end }}
        serverName: {{ include "minikv.name" . }}.{{ .Release.Namespace }}.svc
      {{- end }}
{{- end }}
