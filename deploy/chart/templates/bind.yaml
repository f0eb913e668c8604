{{- define "shoal.bindPod" -}}
{{- with include "shoal.podMetadata" (list . "") }}
metadata:
  {{- . | nindent 2 }}
{{- end }}
spec:
  restartPolicy: Never
  {{- include "shoal.ctlPod" . | nindent 2 }}
  containers:
    - name: bind
      {{- include "shoal.container" . | nindent 6 }}
      command: ["true"]
      # The volume may be tied to this pod's machine, which must have room for a backup.
      resources:
        {{- include "shoal.backupResources" . | nindent 8 }}
      volumeMounts:
        - {name: backups, mountPath: /backups}
  volumes:
    - name: backups
      persistentVolumeClaim: {claimName: {{ .Release.Name }}-backups}
{{- end }}

{{- if eq .Values.backups.mode "scheduled" }}
{{- $claim := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (print .Release.Name "-backups") }}
{{- if ne (dig "status" "phase" "" $claim) "Bound" }}
{{- $pod := include "shoal.bindPod" . | trim }}
# Uses the backups' claim once. With WaitForFirstConsumer, `helm --wait` would otherwise wait for the first backup.
apiVersion: batch/v1
kind: Job
metadata:
  # The pod of a Job cannot change, so a different one needs a new name.
  name: {{ .Release.Name }}-bind-{{ sha256sum $pod | trunc 8 }}
spec:
  template:
    {{- $pod | nindent 4 }}
{{- end }}
{{- end }}
