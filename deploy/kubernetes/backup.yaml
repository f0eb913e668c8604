# A backup of the cluster of shoal.yaml every night, tested by a restore:  kubectl apply -f deploy/kubernetes/backup.yaml
# docs/backups.md explains which backups are kept, and how to copy them to an object store.

apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: shoal-backups
spec:
  accessModes: [ReadWriteOnce]
  resources:
    # Room for all retained backups; with an object store, room for two.
    requests: {storage: 20Gi}
---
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
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 999
            runAsGroup: 999
            fsGroup: 999
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: shoal:latest
              command: [ctl, cluster, backup]
              args:
                - /backups/shoal
                - --keep-last
                - "3"
                - --keep-daily
                - "7"
                - --keep-weekly
                - "4"
                - --test-restore
              env:
                - name: SHOAL_ADDR
                  value: shoal-0.shoal-nodes:6379,shoal-1.shoal-nodes:6379,shoal-2.shoal-nodes:6379
                - name: SHOAL_PASSWORD
                  valueFrom: {secretKeyRef: {name: shoal, key: password}}
              resources:
                # The test takes twice the memory of the largest shard.
                requests: {cpu: 250m, memory: 256Mi}
                limits: {memory: 1536Mi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                - {name: tmp, mountPath: /tmp}
          volumes:
            - name: backups
              persistentVolumeClaim: {claimName: shoal-backups}
            - name: tmp
              emptyDir: {}
