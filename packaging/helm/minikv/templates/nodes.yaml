{{- $name := include "minikv.name" . }}
{{- $domain := printf "%s-nodes.%s.svc" $name .Release.Namespace }}
{{- /* `helm upgrade --reuse-values` from an earlier chart has no `drives`. */}}
{{- $drives := int (.Values.drives | default dict).count }}
{{- $kms := .Values.kms | default dict }}
{{- $tls := include "minikv.tlsSecret" . }}
{{- $extra := dict }}
{{- range .Values.extraEnv }}{{ $_ := set $extra .name .value }}{{ end }}
{{- /* One pod is a cluster that others can join, unless its settings forbid that or arrange it themselves. */}}
{{- $standalone := regexMatch `(?m)^\s*(fsync\s*=\s*["'][^a]|(advertise-addr|join)\s*=\s*["'][^"'])` (.Values.config | default "") }}
{{- $standalone = or $standalone (hasKey $extra "MINIKV_ADVERTISE_ADDR") (hasKey $extra "MINIKV_JOIN") (ne ($extra.MINIKV_FSYNC | default "always") "always") }}
{{- /* An existing standalone store stays one until it grows: a cluster keeps its keys and raises its version differently. */}}
{{- with (((lookup "apps/v1" "StatefulSet" .Release.Namespace $name).spec).template).spec | default (lookup "v1" "Pod" .Release.Namespace (print $name "-0")).spec }}
{{- $standalone = or $standalone (not (regexMatch "MINIKV_ADVERTISE_ADDR|--follow=" (toJson .containers))) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "minikv.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-nodes
  # The first start requires all pods. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: { partition: {{ include "minikv.partition" . }} }
  selector:
    matchLabels: {{- include "minikv.chosen" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "minikv.labels" . | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      annotations:
        checksum/config: {{ list (include "minikv.settings" .) .Values.state .Chart.Version | toJson | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: {{ not (empty $kms.serviceAccount) }}
      # Always set, because Kubernetes restores a removed value from the older field `serviceAccount`.
      serviceAccountName: {{ $kms.serviceAccount | default "default" | quote }}
      enableServiceLinks: false
      # On SIGTERM, a node transfers its leaderships and finishes in-flight requests.
      terminationGracePeriodSeconds: 45
      securityContext: {{- include "minikv.podRights" . | nindent 8 }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      affinity: {{- include "minikv.override" (list (include "minikv.defaultAffinity" .) .Values.affinity) | nindent 8 }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- $default := dict "labelSelector" (dict "matchLabels" (include "minikv.chosen" $ | fromYaml)) | toYaml }}
        {{- range . }}
        - {{- include "minikv.override" (list $default .) | nindent 10 }}
        {{- end }}
      {{- end }}
      {{- if include "minikv.follows" . }}
      containers: {{- include "minikv.standbyContainer" . | nindent 8 }}
      {{- else }}
      {{- if (.Values.standby).primary }}
      initContainers: {{- include "minikv.standbyContainer" . | nindent 8 }}
      {{- end }}
      containers:
        - name: minikv
          image: {{ include "minikv.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [server]
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            {{- include "minikv.rootEnvironment" . | nindent 12 }}
            - { name: MINIKV_CONFIG, value: /config/minikv.toml }
            - { name: MINIKV_DATA_DIR, value: /data }
            {{- with .Values.buckets }}
            - { name: MINIKV_CREATE_BUCKETS, value: {{ join "," . | quote }} }
            {{- end }}
            {{- if .Values.state }}
            - { name: MINIKV_APPLY, value: /config/state.json }
            {{- end }}
            {{- if $drives }}
            - { name: MINIKV_DRIVES, value: {{ printf "/data{1...%d}" $drives | quote }} }
            {{- end }}
            {{- if or (gt (int .Values.replicas) 1) (not $standalone) }}
            - name: POD
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: MINIKV_ADVERTISE_ADDR, value: "$(POD).{{ $domain }}:9002" }
            {{- if not (hasKey $extra "MINIKV_ZONE") }}
            # Two nodes on one machine fail together.
            - name: MINIKV_ZONE
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
            {{- end }}
            {{- end }}
            {{- if gt (int .Values.replicas) 1 }}
            {{- $nodes := list }}
            {{- range $number := until (int .Values.replicas) }}
            {{- $nodes = append $nodes (printf "%s-%d.%s:9001" $name $number $domain) }}
            {{- end }}
            - { name: MINIKV_INITIAL_NODES, value: {{ join "," $nodes | quote }} }
            # Only a new pod may reuse the volumes of a removed node.
            - name: POD_UID
              valueFrom: { fieldRef: { fieldPath: metadata.uid } }
            {{- end }}
            {{- if $tls }}
            - { name: MINIKV_TLS_CERT, value: /tls/tls.crt }
            - { name: MINIKV_TLS_KEY, value: /tls/tls.key }
            {{- end }}
            {{- if .Values.metrics.serviceMonitor }}
            - { name: MINIKV_PUBLIC_METRICS, value: "true" }
            {{- end }}
            {{- if $kms.caSecret }}
            - { name: MINIKV_VAULT_CACERT, value: /vault-ca/ca.crt }
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- if or $kms.existingSecret .Values.extraEnvFrom }}
          envFrom:
            {{- with $kms.existingSecret }}
            - secretRef: { name: {{ . | quote }} }
            {{- end }}
            {{- with .Values.extraEnvFrom }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- end }}
          ports:
            - { name: s3, containerPort: 9000 }
            - { name: http, containerPort: 9001 }
            - { name: rpc, containerPort: 9002 }
          startupProbe:
            httpGet: { path: /livez, port: http, scheme: {{ include "minikv.scheme" . | upper }} }
            periodSeconds: 2
            # No limit: /livez does not respond until the log is replayed, and a restart would begin the replay again.
            failureThreshold: 2147483647
          livenessProbe:
            httpGet: { path: /livez, port: http, scheme: {{ include "minikv.scheme" . | upper }} }
            timeoutSeconds: 5
          readinessProbe:
            # `rollout` holds an update until this pod has caught up, or until a store that grows from one pod is replicated.
            httpGet: { path: "/readyz?rollout", port: http, scheme: {{ include "minikv.scheme" . | upper }} }
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext: {{- include "minikv.containerRights" . | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /data }
            {{- range until $drives }}
            - { name: drive-{{ add1 . }}, mountPath: /data{{ add1 . }} }
            {{- end }}
            - { name: config, mountPath: /config, readOnly: true }
            {{- if .Values.stateSecret }}
            - { name: state-secret, mountPath: /secrets, readOnly: true }
            {{- end }}
            {{- if $tls }}
            - { name: tls, mountPath: /tls, readOnly: true }
            {{- end }}
            {{- if $kms.caSecret }}
            - { name: vault-ca, mountPath: /vault-ca, readOnly: true }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      {{- end }}
      volumes:
        - name: config
          secret: { secretName: {{ $name }}-config }
        {{- with .Values.stateSecret }}
        - name: state-secret
          secret: { secretName: {{ . | quote }} }
        {{- end }}
        {{- if $tls }}
        - name: tls
          secret: { secretName: {{ $tls }} }
        {{- end }}
        {{- with $kms.caSecret }}
        - name: vault-ca
          secret: { secretName: {{ . | quote }} }
        {{- end }}
        {{- if and (.Values.standby).primary .Values.standby.caSecret }}
        - name: primary-ca
          secret: { secretName: {{ .Values.standby.caSecret | quote }} }
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
    {{- range until $drives }}
    - metadata:
        name: drive-{{ add1 . }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.drives.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $.Values.drives.size }}
    {{- end }}
{{- if gt (int .Values.replicas) 1 }}
---
# The store is available while a majority of its nodes are running.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "minikv.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "minikv.chosen" . | nindent 6 }}
{{- end }}
{{- if .Values.networkPolicy }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "minikv.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "minikv.chosen" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: s3 }, { port: http }]
    - ports: [{ port: rpc }]
      from:
        - podSelector:
            matchLabels: {{- include "minikv.chosen" . | nindent 14 }}
{{- end }}
