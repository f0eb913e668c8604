{{- /* Renders nothing. Refuses values that cannot work, before Helm changes anything. */}}
{{- $name := .Release.Name }}
{{- $members := int (include "shoal.members" .) }}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,44}$" $name) }}
  {{- fail "The release's name must start with a letter, and have at most 45 letters, digits and dashes." }}
{{- else if eq (empty .Values.password) (empty .Values.passwordSecret) }}
  {{- fail "Set either password or passwordSecret." }}
{{- else if lt (int (include "shoal.mi" .Values.memory)) 256 }}
  {{- fail "memory must be at least 256Mi." }}
{{- else if and .Values.durable .Values.cache }}
  {{- fail "Set either cache or durable." }}
{{- else if and .Values.durable (not .Values.replicas) }}
  {{- fail "The durable mode needs replicas." }}
{{- else if and .Values.oneShard (ne (int .Values.shards) 1) }}
  {{- fail "oneShard needs shards=1. Give it replicas=2 to fail over." }}
{{- else if and .Values.replicas (lt $members 3) }}
  {{- fail "Two nodes cannot fail over. Give a single shard two replicas, or none." }}
{{- else if hasKey (.Values.podLabels | default dict) "app" }}
  {{- fail "podLabels cannot set app, by which the Services find their pods." }}
{{- else if and .Values.pods (lt (int .Values.pods) $members) }}
  {{- fail (printf "pods must be at least %d for this shape." $members) }}
{{- end }}

{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- $pods := int .spec.replicas }}
  {{- /* Once the autopilot has the new shape, a spare can replace one member that has a replica. */}}
  {{- $declared := dig "data" "autopilot.toml" "" (lookup "v1" "ConfigMap" $.Release.Namespace (print $name "-autopilot")) }}
  {{- $shape := printf "shards = %v\nreplicas = %v\n" $.Values.shards $.Values.replicas }}
  {{- $replaceable := ternary (min 1 $.Values.replicas) 0 (contains $shape $declared) }}
  {{- if and (gt $pods $members) (lt (int $.Values.pods) (sub $pods $replaceable)) }}
    {{- /* No pod is ready while the cluster is down, so those that stay must be. */}}
    {{- range $number := until $pods }}
      {{- $isReady := false }}
      {{- range dig "status" "conditions" list (lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name $number)) }}
        {{- $isReady = or $isReady (and (eq .type "Ready") (eq .status "True")) }}
      {{- end }}
      {{- if ne $isReady (lt $number $members) }}
        {{- fail (printf "This would delete pods that may hold data. Add --set pods=%d, wait until exactly the first %d pods are Ready, and then set pods=0." $pods $members) }}
      {{- end }}
    {{- end }}
  {{- end }}

  {{- $old := (first .spec.volumeClaimTemplates).spec.resources.requests.storage }}
  {{- $new := include "shoal.storage" $ }}
  {{- if ne (include "shoal.mi" $old) (include "shoal.mi" $new) }}
    {{- fail (printf "A StatefulSet's volumes cannot change from %s to %s. Follow \"Enlarging the volumes\" in docs/kubernetes.md, or keep them with --set storage=%s." $old $new $old) }}
  {{- end }}
{{- else }}
  {{- /* A new StatefulSet adopts the pods of a deleted one. */}}
  {{- $surplus := printf "%s-%d" $name (int (.Values.pods | default $members)) }}
  {{- if lookup "v1" "Pod" .Release.Namespace $surplus }}
    {{- fail (printf "This would delete the pod %s, which may hold data. Give the cluster's present shards and replicas." $surplus) }}
  {{- end }}
{{- end }}
