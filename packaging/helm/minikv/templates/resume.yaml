{{- /* Resumes an update that waits for a pod (see `_rollout.tpl`). It is not a hook, because the pod may be down for longer than Helm waits. */}}
{{- if ne (include "minikv.partition" .) "0" }}
{{- $store := include "minikv.name" . }}
{{- $name := print $store "-resume" }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ .Release.Revision }}
  labels: {{- include "minikv.labels" . | nindent 4 }}
spec:
  # Each attempt waits for a week, unless its pod is evicted.
  backoffLimit: 100
  ttlSecondsAfterFinished: 60
  template:
    metadata: {{- include "minikv.jobMetadata" (list . "minikv-resume") | nindent 6 }}
    spec:
      restartPolicy: Never
      serviceAccountName: {{ $name }}
      enableServiceLinks: false
      securityContext: {{- include "minikv.podRights" . | nindent 8 }}
      {{- pick .Values "imagePullSecrets" "nodeSelector" "tolerations" | toYaml | nindent 6 }}
      {{- $container := dict "image" (include "minikv.kubectlImage" .) "securityContext" (include "minikv.containerRights" . | fromYaml) }}
      {{- $_ := set $container "resources" (fromYaml "{ requests: { cpu: 10m, memory: 64Mi }, limits: { cpu: 500m, memory: 256Mi } }") }}
      initContainers:
        - name: wait
          command: [kubectl, wait, statefulset/{{ $store }}, "--for=jsonpath={.status.readyReplicas}={{ .Values.replicas }}", --timeout=168h]
          {{- toYaml $container | nindent 10 }}
      containers:
        - name: resume
          # Setting the partition to 0 would take that field from Helm 4, whose next upgrade could then fail with a conflict.
          command: [kubectl, patch, statefulset/{{ $store }}, --type=merge, '--patch={"spec":{"updateStrategy":{"type":"RollingUpdate","rollingUpdate":null}}}']
          {{- toYaml $container | nindent 10 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- include "minikv.labels" . | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{- include "minikv.labels" . | nindent 4 }}
rules:
  - { apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $store }}], verbs: [get, list, watch, patch] }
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
