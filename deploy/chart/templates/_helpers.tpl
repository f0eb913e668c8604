{{/* A quantity as a number of Mi; 0 unless its unit is Mi, Gi or Ti. */}}
{{- define "shoal.mi" -}}
{{ mul (regexFind "^[0-9]+" .) (get (dict "Mi" 1 "Gi" 1024 "Ti" 1048576) (trimAll "0123456789" .)) }}
{{- end }}

{{- define "shoal.members" -}}
{{ mul .Values.shards (add1 .Values.replicas) }}
{{- end }}

{{/* The memory in Mi that volumes are sized for. Files hold compressed strings at up to their full size. */}}
{{- define "shoal.uncompressedMi" -}}
{{- $compresses := has (get (.Values.config | default dict) "string-compression" | toString | lower) (list "yes" "true") -}}
{{ mul (ternary 4 1 $compresses) (include "shoal.mi" .Values.memory) }}
{{- end }}

{{- define "shoal.storage" -}}
{{ .Values.storage | default (printf "%dGi" (div (add 1023 (mul 8 (include "shoal.uncompressedMi" .))) 1024)) }}
{{- end }}

{{/* Takes the context and the label `app`, which may be empty. */}}
{{- define "shoal.podMetadata" -}}
{{- $values := (first .).Values }}
{{- $app := ternary (dict) (dict "app" (last .)) (empty (last .)) }}
{{- $labels := merge $app ($values.podLabels | default dict) }}
{{- include "shoal.nonEmpty" (dict "labels" $labels "annotations" $values.podAnnotations) }}
{{- end }}

{{/* The entries of a dict that have a value, as YAML. */}}
{{- define "shoal.nonEmpty" -}}
{{- $given := dict }}
{{- range $key, $value := . }}
  {{- if $value }}{{ $given = set $given $key $value }}{{ end }}
{{- end }}
{{- with $given }}{{ toYaml . }}{{ end }}
{{- end }}

{{- define "shoal.pod" -}}
automountServiceAccountToken: false
# A Service named "shoal" would otherwise set SHOAL_PORT and other variables with that prefix.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 999
  runAsGroup: 999
  fsGroup: 999
  seccompProfile: {type: RuntimeDefault}
{{- with include "shoal.nonEmpty" (pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName") }}
{{ . }}
{{- end }}
{{- end }}

{{/* A pod without a node. Rules that keep the nodes apart could leave no machine for it. */}}
{{- define "shoal.ctlPod" -}}
{{ include "shoal.pod" . }}
{{- with (.Values.affinity).nodeAffinity }}
affinity:
  nodeAffinity:
    {{- toYaml . | nindent 4 }}
{{- end }}
{{- end }}

{{- define "shoal.backupResources" -}}
{{- $memory := add 256 (mul 2 (include "shoal.mi" .Values.memory)) -}}
# The restore test runs two full nodes beside ctl.
requests: {cpu: 250m, memory: {{ $memory }}Mi}
limits: {memory: {{ $memory }}Mi}
{{- end }}

{{- define "shoal.container" -}}
image: {{ quote .Values.image }}
{{- with .Values.imagePullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* How ctl and the hooks log in. They connect to addresses, so they check the certificate by a name. */}}
{{- define "shoal.env" -}}
- name: SHOAL_PASSWORD
  valueFrom: {secretKeyRef: {name: {{ .Values.passwordSecret | default .Release.Name | quote }}, key: password}}
{{- if .Values.tlsSecret }}
- {name: SHOAL_TLS, value: "1"}
- {name: SHOAL_CACERT, value: /etc/shoal-tls/ca.crt}
- {name: SHOAL_CERT, value: /etc/shoal-tls/tls.crt}
- {name: SHOAL_KEY, value: /etc/shoal-tls/tls.key}
- {name: SHOAL_SNI, value: {{ .Release.Name }}.{{ .Release.Namespace }}.svc}
{{- end }}
{{- end }}

{{- define "shoal.mounts" -}}
- {name: tmp, mountPath: /tmp}
{{- if .Values.tlsSecret }}
- {name: tls, mountPath: /etc/shoal-tls, readOnly: true}
{{- end }}
{{- end }}

{{- define "shoal.volumes" -}}
- name: tmp
  emptyDir: {}
{{- with .Values.tlsSecret }}
- name: tls
  secret: {secretName: {{ quote . }}}
{{- end }}
{{- end }}
