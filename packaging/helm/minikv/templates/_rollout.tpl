{{/*
The partition of a rolling update: Kubernetes replaces no pod with a lower ordinal. It is 0 unless the update must wait.

With `podManagementPolicy: Parallel`, Kubernetes replaces the pods from the last to the first, and ignores a pod that is down until its turn
comes. An update therefore waits if a ready pod would be replaced before one that is down. `resume.yaml` ends the wait.

| Pods 0, 1, 2       | Partition |
|--------------------|-----------|
| down, ready, ready | 3         |
| down, ready, down  | 2         |
| ready, ready, down | 0         |

Elsewhere: rollbacks, and tools without `lookup` (`scale-down.yaml`).
*/}}
{{- define "minikv.partition" -}}
{{- /* Computed once, so that all templates agree even if a pod changes meanwhile. */}}
{{- if not (hasKey . "minikvPartition") }}{{ $_ := set . "minikvPartition" (include "minikv.currentPartition" .) }}{{ end }}
{{- .minikvPartition }}
{{- end }}

{{- define "minikv.currentPartition" -}}
{{- $name := include "minikv.name" . }}
{{- $partition := 0 }}
{{- $isAnyDown := false }}
{{- $stopping := "" }}
{{- range $ordinal := until (int .Values.replicas) }}
{{- $pod := lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name $ordinal) }}
{{- if not (include "minikv.isReady" $pod) }}{{ $isAnyDown = true }}
{{- else if $pod.metadata.deletionTimestamp }}{{ $stopping = $pod.metadata.name }}
{{- /* The StatefulSet still counts that pod as ready, so the wait would end at once. */}}
{{- else if $stopping }}{{ fail (printf "%s is shutting down, and an update would stop a second pod. Try again in a minute." $stopping) }}
{{- else if $isAnyDown }}{{ $partition = add1 $ordinal }}
{{- end }}
{{- end }}
{{- $partition }}
{{- end }}

{{/* Takes a pod, which may be missing. Not empty if it is ready. */}}
{{- define "minikv.isReady" -}}
{{- range (.status).conditions }}{{ if and (eq .type "Ready") (eq .status "True") }}true{{ end }}{{ end }}
{{- end }}
