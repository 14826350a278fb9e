{{- /*
Refuses to stop pods that are members of the cluster. A pod that is ready is a member, so rendering fails at once.
A hook asks the cluster about pods that are down. It also covers rollbacks, and tools without `lookup`.
For those, it also refuses to replace the pods while one is down, which `helm upgrade` handles in `_rollout.tpl`.
*/}}
{{- $name := include "minikv.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $replicas := int .Values.replicas }}
{{- $surplus := list }}
{{- /* The list is never empty, because the command needs an argument. */}}
{{- range untilStep $replicas 6 1 }}{{ $surplus = append $surplus (printf "%s-%d" $name .) }}{{ end }}
{{- if ne (toString .Values.scaleDownCheck) "false" }}
{{- $commands := "" }}
{{- range $pod := reverse $surplus }}
{{- if include "minikv.isReady" (lookup "v1" "Pod" $namespace $pod) }}
{{- $cluster := printf "kubectl -n %s exec %s-0 -- minikv cluster" $namespace $name }}
{{- $commands = printf "%s  %s drain %s --wait\n  %s remove %s\n" $commands $cluster $pod $cluster $pod }}
{{- $commands = printf "%s  kubectl -n %s wait pod/%s --for=condition=Ready=false --timeout=2m\n" $commands $namespace $pod }}
{{- end }}
{{- end }}
{{- if and $commands (eq $replicas 1) }}
{{- fail "replicas=1 would stop the store, because a cluster cannot shrink below three nodes. To return to one, run `minikv backup`, and `minikv restore` for a new release." }}
{{- else if $commands }}
{{- fail (printf "replicas=%d would stop members of the cluster. Run these commands, and upgrade again:\n\n%s" $replicas $commands) }}
{{- end }}
{{- $current := ((lookup "apps/v1" "StatefulSet" $namespace $name).spec).replicas }}
{{- /* The pods outlive a StatefulSet that was deleted to enlarge its volumes. */}}
{{- if not $current }}
{{- range until 5 }}{{ if lookup "v1" "Pod" $namespace (printf "%s-%d" $name .) }}{{ $current = add1 . }}{{ end }}{{ end }}
{{- end }}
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
    metadata: {{- include "minikv.jobMetadata" (list . "minikv-check") | nindent 6 }}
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
