{{- if .Values.buckets }}
{{- $name := include "minikv.name" . }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-buckets
  labels: {{- include "minikv.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 20
  template:
    spec:
      restartPolicy: OnFailure
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {{- include "minikv.podRights" . | nindent 8 }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        {{- range $number, $bucket := .Values.buckets }}
        # An existing bucket is left unchanged.
        - name: bucket-{{ $number }}
          image: {{ include "minikv.image" $ }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          args: [bucket, create, {{ $bucket | quote }}]
          env:
            {{- include "minikv.rootEnvironment" $ | nindent 12 }}
            - { name: MINIKV_ENDPOINT, value: "{{ include "minikv.scheme" $ }}://{{ $name }}.{{ $.Release.Namespace }}.svc:9000" }
            {{- if $.Values.tls.hasCa }}
            - { name: AWS_CA_BUNDLE, value: /tls/ca.crt }
            {{- end }}
          securityContext: {{- include "minikv.containerRights" $ | nindent 12 }}
          {{- if $.Values.tls.hasCa }}
          volumeMounts:
            - { name: tls, mountPath: /tls, readOnly: true }
          {{- end }}
        {{- end }}
      {{- if .Values.tls.hasCa }}
      volumes:
        - name: tls
          secret:
            secretName: {{ required "tls.hasCa needs tls.existingSecret" .Values.tls.existingSecret }}
            items: [{ key: ca.crt, path: ca.crt }]
      {{- end }}
{{- end }}
