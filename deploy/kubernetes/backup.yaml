# kubectl apply -f deploy/kubernetes/backup.yaml; see docs/kubernetes.md.
# Rendered from deploy/chart by tools/manifests.
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: shoal-backups
  annotations: {helm.sh/resource-policy: keep}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    # Room for all retained backups of full nodes. With an object store, room for two is enough.
    requests: {storage: 60Gi}
---
# Takes backups, and tests each by a restore (docs/backups.md).
apiVersion: batch/v1
kind: CronJob
metadata:
  name: shoal-backup
spec:
  schedule: "0 3 * * *"
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 3600
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          # A Service named "shoal" would otherwise set SHOAL_PORT and other variables with that prefix.
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 999
            runAsGroup: 999
            fsGroup: 999
            seccompProfile: {type: RuntimeDefault}
          # The pod's pause process then reaps the nodes of restore tests.
          shareProcessNamespace: true
          containers:
            - name: backup
              image: "shoal:latest"
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              command: [ctl, cluster, backup]
              args: [
                /backups/shoal,
                --keep-last, "3", --keep-daily, "7", --keep-weekly, "4", --test-restore]
              env:
                - name: SHOAL_ADDR
                  value: shoal-0.shoal-nodes:6379,shoal-1.shoal-nodes:6379,shoal-2.shoal-nodes:6379
                - name: SHOAL_PASSWORD
                  valueFrom: {secretKeyRef: {name: "shoal", key: password}}
              envFrom:
                # The commands and credentials for an object store.
                - secretRef: {name: shoal-upload, optional: true}
              resources:
                # The restore test runs two full nodes beside ctl.
                requests: {cpu: 250m, memory: 2304Mi}
                limits: {memory: 2304Mi}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                - {name: tmp, mountPath: /tmp}
          volumes:
            - name: backups
              persistentVolumeClaim: {claimName: shoal-backups}
            - name: tmp
              emptyDir: {}
