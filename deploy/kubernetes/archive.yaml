# Archives every change of the cluster of shoal.yaml, and takes a backup each day (docs/point-in-time.md).
# It replaces the CronJob of backup.yaml, and continues its series on the same volume:
#   kubectl delete cronjob shoal-backup --ignore-not-found
#   kubectl apply -f deploy/kubernetes/archive.yaml

apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: shoal-backups
spec:
  accessModes: [ReadWriteOnce]
  resources:
    # Room for all retained backups and changes; with an object store, for two backups.
    requests: {storage: 20Gi}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shoal-archive
  labels: {app: shoal-archive}
spec:
  # Only one archiver can write to a folder.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: shoal-archive}
  template:
    metadata:
      labels: {app: shoal-archive}
    spec:
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: archive
          image: shoal:latest
          command: [ctl, cluster, backup]
          args:
            - /backups/shoal
            - --follow
            - --keep-changes
            - 2d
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
