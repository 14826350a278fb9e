{{- if and (.Values.backup).enabled (not (include "minikv.follows" .)) }}
{{- $backup := .Values.backup }}
{{- if not $backup.every }}{{ fail "the defaults of `backup` are missing: upgrade with --reset-then-reuse-values instead of --reuse-values" }}{{ end }}
{{- $store := include "minikv.name" . }}
{{- /* A CronJob's name has at most 52 characters. */}}
{{- $name := printf "%s-backup" ($store | trunc 45 | trimSuffix "-") }}
{{- $ca := include "minikv.caSecret" . }}
{{- $s3 := $backup.s3 }}
{{- if and $s3.url $backup.existingClaim }}{{ fail "set only one of backup.s3.url and backup.existingClaim" }}{{ end }}
{{- /* A backup contains every secret, so a node without TLS serves it only locally. The tunnel is local at both ends, and encrypted between. */}}
{{- $tunnel := eq (include "minikv.scheme" .) "http" }}
{{- if and $tunnel (semverCompare "<1.29-0" .Capabilities.KubeVersion.Version) }}
{{- fail "backups need Kubernetes 1.29 or TLS: set tls.auto=true" }}
{{- end }}
{{- $url := ternary "http://127.0.0.1" (printf "https://%s.%s.svc" $store .Release.Namespace) $tunnel }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  labels: {{- include "minikv.labels" . | nindent 4 }}
spec:
  schedule: {{ $backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # The command retries by itself. Another run would add a backup.
      backoffLimit: 0
      template:
        metadata: {{- include "minikv.jobMetadata" (list . "minikv-backup") | nindent 10 }}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: {{ $tunnel }}
          enableServiceLinks: false
          securityContext: {{- include "minikv.podRights" . | nindent 12 }}
          {{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" }}
          {{ $key }}: {{ toJson $value }}
          {{- end }}
          # Also with TLS, because an upgrade cannot unset this field.
          serviceAccountName: {{ $name }}
          {{- if $tunnel }}
          initContainers:
            - name: tunnel
              image: {{ include "minikv.kubectlImage" . | quote }}
              restartPolicy: Always
              command: [kubectl, port-forward, --address=127.0.0.1, pod/{{ $store }}-0, "9001"]
              resources: {{ toJson $backup.resources }}
              securityContext: {{- include "minikv.containerRights" . | nindent 16 }}
          {{- end }}
          containers:
            - name: backup
              image: {{ include "minikv.image" . }}
              imagePullPolicy: {{ .Values.image.pullPolicy }}
              args:
                - backup
                - {{ $s3.url | default "/backup" | quote }}
                - --every={{ $backup.every }}
                - --once
                - --keep={{ int $backup.keep }}
                - --verify-every={{ $backup.verifyEvery }}
                - --endpoint={{ $url }}:9000
                - --http-endpoint={{ $url }}:9001
                {{- if $ca }}
                - --ca-cert=/ca/ca.crt
                {{- end }}
                {{- if $s3.url }}
                - --store-endpoint={{ required "backup.s3.url needs backup.s3.endpoint" $s3.endpoint }}
                {{- end }}
                {{- if $s3.caSecret }}
                - --store-ca-cert=/store-ca/ca.crt
                {{- end }}
                {{- if $s3.allowUnencrypted }}
                - --allow-unencrypted
                {{- end }}
                {{- if $backup.passwordSecret }}
                - --password-file=/password/password
                {{- end }}
              env: {{- include "minikv.rootEnvironment" . | nindent 16 }}
              {{- if $s3.url }}
              envFrom:
                - secretRef: { name: {{ required "backup.s3.url needs backup.s3.existingSecret" $s3.existingSecret | quote }} }
              {{- end }}
              resources: {{ toJson $backup.resources }}
              securityContext: {{- include "minikv.containerRights" . | nindent 16 }}
              {{- $mounts := list }}
              {{- $volumes := list }}
              {{- if not $s3.url }}
              {{- $mounts = append $mounts (dict "name" "backup" "mountPath" "/backup") }}
              {{- $volumes = append $volumes (dict "name" "backup" "persistentVolumeClaim" (dict "claimName" ($backup.existingClaim | default $name))) }}
              {{- end }}
              {{- range $volume, $secret := dict "ca" $ca "store-ca" $s3.caSecret }}
              {{- if $secret }}
              {{- $mounts = append $mounts (dict "name" $volume "mountPath" (print "/" $volume) "readOnly" true) }}
              {{- $volumes = append $volumes (dict "name" $volume "secret" (dict "secretName" $secret "items" (list (dict "key" "ca.crt" "path" "ca.crt")))) }}
              {{- end }}
              {{- end }}
              {{- with $backup.passwordSecret }}
              {{- $mounts = append $mounts (dict "name" "password" "mountPath" "/password" "readOnly" true) }}
              {{- $volumes = append $volumes (dict "name" "password" "secret" (dict "secretName" . "items" (list (dict "key" "password" "path" "password")))) }}
              {{- end }}
              volumeMounts: {{ toJson $mounts }}
          volumes: {{ toJson $volumes }}
{{- if not (or $s3.url $backup.existingClaim) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  # It has no labels, so that deleting the store's claims by label spares the backups.
  annotations:
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  {{- with $backup.className }}
  storageClassName: {{ . }}
  {{- end }}
  resources:
    requests:
      storage: {{ $backup.size }}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- include "minikv.labels" . | nindent 4 }}
{{- if $tunnel }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{- include "minikv.labels" . | nindent 4 }}
rules:
  - { apiGroups: [""], resources: [pods], resourceNames: [{{ $store }}-0], verbs: [get] }
  - { apiGroups: [""], resources: [pods/portforward], resourceNames: [{{ $store }}-0], verbs: [get, create] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "minikv.labels" . | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }} }
{{- end }}
{{- end }}
