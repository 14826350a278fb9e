{{- $name := include "minikv.name" . }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "minikv.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "minikv.chosen" . | nindent 4 }}
  ports:
    - { name: s3, port: 9000, targetPort: s3 }
    - { name: http, port: 9001, targetPort: http }
---
# Gives each node its own DNS name.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels:
    {{- include "minikv.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  # Nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {{- include "minikv.chosen" . | nindent 4 }}
  ports:
    - { name: http, port: 9001, targetPort: http }
    - { name: rpc, port: 9002, targetPort: rpc }
