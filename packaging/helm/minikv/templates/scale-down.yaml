{{- /*
Refuses to stop pods that are members of the cluster. A pod that is ready is a member, so rendering fails at once.
A hook asks the cluster about pods that are down. It also covers rollbacks, and tools without `lookup`.
*/}}
{{- $name := include "minikv.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $replicas := int .Values.replicas }}
{{- $surplus := list }}
{{- range untilStep $replicas 5 1 }}{{ $surplus = append $surplus (printf "%s-%d" $name .) }}{{ end }}
{{- if and $surplus (ne (toString .Values.scaleDownCheck) "false") }}
{{- $commands := "" }}
{{- range $pod := reverse $surplus }}
{{- range ((lookup "v1" "Pod" $namespace $pod).status).conditions }}
{{- if and (eq .type "Ready") (eq .status "True") }}
{{- $cluster := printf "kubectl -n %s exec %s-0 -- minikv cluster" $namespace $name }}
{{- $commands = printf "%s  %s drain %s --wait\n  %s remove %s\n" $commands $cluster $pod $cluster $pod }}
{{- $commands = printf "%s  kubectl -n %s wait pod/%s --for=condition=Ready=false --timeout=2m\n" $commands $namespace $pod }}
{{- end }}
{{- end }}
{{- end }}
{{- if and $commands (eq $replicas 1) }}
{{- fail "replicas=1 would stop the store, because a cluster cannot shrink below three nodes. To return to one, run `minikv backup`, and `minikv restore` for a new release." }}
{{- else if $commands }}
{{- fail (printf "replicas=%d would stop members of the cluster. Run these commands, and upgrade again:\n\n%s" $replicas $commands) }}
{{- end }}
{{- $current := ((lookup "apps/v1" "StatefulSet" $namespace $name).spec).replicas }}
apiVersion: batch/v1
kind: Job
metadata:
  # A Job is immutable, and `kubectl apply` does not delete the previous one.
  name: {{ $name }}-check-{{ toJson (list .Values .Chart.Version) | sha256sum | trunc 6 }}
  labels: {{- include "minikv.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: {{ if or (not $current) (gt (int $current) $replicas) }}pre-upgrade,{{ end }}pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 240
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      # The services must not select this pod, and a sidecar would keep it running.
      {{- $labels := merge (dict "app.kubernetes.io/name" "minikv-check" "sidecar.istio.io/inject" "false") (include "minikv.labels" . | fromYaml) }}
      labels: {{- toYaml $labels | nindent 8 }}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {{- include "minikv.podRights" . | nindent 8 }}
      {{- pick .Values "imagePullSecrets" "nodeSelector" "tolerations" | toYaml | nindent 6 }}
      containers:
        - name: check
          image: {{ include "minikv.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- $url := printf "%s://%s.%s.svc:9001" (include "minikv.scheme" .) $name $namespace }}
          args: {{ concat (list "cluster" "check-removed" "--http-endpoint" $url) $surplus | toJson }}
          # Argo CD also runs the hook before the first installation, when the Secret may not exist.
          {{- $env := include "minikv.rootEnvironment" . | fromYamlArray }}
          {{- range $env }}{{ $_ := set .valueFrom.secretKeyRef "optional" true }}{{ end }}
          env: {{ toJson $env }}
          resources:
            requests: { cpu: 10m, memory: 32Mi }
            limits: { cpu: 500m, memory: 128Mi }
          securityContext: {{- include "minikv.containerRights" . | nindent 12 }}
{{- end }}
