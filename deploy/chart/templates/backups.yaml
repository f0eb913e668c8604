{{- define "shoal.backupPod" -}}
{{- $name := .Release.Name }}
{{- $isArchive := eq .Values.backups.mode "archive" }}
{{- $seeds := list }}
{{- range until (int (min 3 (include "shoal.members" .))) }}
  {{- $seeds = append $seeds (printf "%s-%d.%s-nodes:6379" $name . $name) }}
{{- end }}
{{- include "shoal.ctlPod" . }}
# The pod's pause process then reaps the nodes of restore tests.
shareProcessNamespace: true
containers:
  - name: {{ ternary "archive" "backup" $isArchive }}
    {{- include "shoal.container" . | nindent 4 }}
    command: [ctl, cluster, {{ ternary "archive" "backup" $isArchive }}]
    args: [
      /backups/shoal,{{ if $isArchive }} --keep-changes, 2d,{{ end }}
      --keep-last, "3", --keep-daily, "7", --keep-weekly, "4", --test-restore]
    env:
      - name: SHOAL_ADDR
        value: {{ join "," $seeds }}
      {{- include "shoal.env" . | nindent 6 }}
    envFrom:
      # The commands and credentials for an object store.
      - secretRef: {name: {{ $name }}-upload, optional: true}
    resources:
      {{- include "shoal.backupResources" . | nindent 6 }}
    volumeMounts:
      - {name: backups, mountPath: /backups}
      {{- include "shoal.mounts" . | nindent 6 }}
volumes:
  - name: backups
    persistentVolumeClaim: {claimName: {{ $name }}-backups}
  {{- include "shoal.volumes" . | nindent 2 }}
{{- end }}

{{- if ne .Values.backups.mode "none" }}
{{- $name := .Release.Name }}
{{- $mi := mul 20 .Values.shards (include "shoal.uncompressedMi" .) }}
{{- with lookup "v1" "PersistentVolumeClaim" .Release.Namespace (print $name "-backups") }}
  {{- /* A claim cannot shrink. */}}
  {{- $mi = max $mi (include "shoal.mi" .spec.resources.requests.storage) }}
{{- end }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backups
  annotations: {helm.sh/resource-policy: keep}
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    # Room for all retained backups of full nodes. With an object store, room for two is enough.
    requests: {storage: {{ .Values.backups.storage | default (printf "%dGi" (div (add 1023 $mi) 1024)) }}}
---
{{- if eq .Values.backups.mode "scheduled" }}
# Takes backups, and tests each by a restore (docs/backups.md).
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
spec:
  schedule: {{ quote .Values.backups.schedule }}
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 3600
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        {{- with include "shoal.podMetadata" (list . "") }}
        metadata:
          {{- . | nindent 10 }}
        {{- end }}
        spec:
          restartPolicy: Never
          {{- include "shoal.backupPod" . | nindent 10 }}
{{- else }}
# Archives every change, and takes a backup each day (docs/point-in-time.md). It replaces the CronJob.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-archive
  labels: {app: {{ $name }}-archive}
spec:
  # Only one archiver can write to a folder.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: {{ $name }}-archive}
  template:
    metadata:
      {{- include "shoal.podMetadata" (list . (print $name "-archive")) | nindent 6 }}
    spec:
      {{- include "shoal.backupPod" . | nindent 6 }}
{{- end }}
{{- end }}
