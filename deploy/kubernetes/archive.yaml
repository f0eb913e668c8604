# kubectl apply -f deploy/kubernetes/archive.yaml; see docs/kubernetes.md.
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
# Archives every change, and takes a backup each day (docs/point-in-time.md). It replaces the CronJob.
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
      labels:
        app: shoal-archive
    spec:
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
        - name: archive
          image: "shoal:latest"
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          command: [ctl, cluster, archive]
          args: [
            /backups/shoal, --keep-changes, 2d,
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
