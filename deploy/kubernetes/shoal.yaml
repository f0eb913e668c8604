# Six nodes and the cluster they form:  kubectl apply -f deploy/kubernetes/shoal.yaml
# docs/kubernetes.md says how to use, grow and upgrade it. Everything is in one namespace, the current one.

apiVersion: v1
kind: Secret
metadata:
  name: shoal
stringData:
  password: change-me
---
# Gives each pod a DNS name, ready or not. A starting node uses this service to find the others.
apiVersion: v1
kind: Service
metadata:
  name: shoal-nodes
  labels: {app: shoal}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: shoal}
  ports:
    - {name: client, port: 6379}
    - {name: bus, port: 16379}
---
# The entry point for clients: any ready node. Port 7379 serves the whole cluster as one server.
apiVersion: v1
kind: Service
metadata:
  name: shoal
  labels: {app: shoal}
spec:
  selector: {app: shoal}
  ports:
    - {name: client, port: 6379}
    # By name, so that during an upgrade it leaves out pods that do not have this port yet.
    - {name: proxy, port: 7379, targetPort: proxy}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: shoal
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: shoal}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: shoal
  labels: {app: shoal}
spec:
  serviceName: shoal-nodes
  replicas: 6
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: shoal}
  template:
    metadata:
      labels: {app: shoal}
    spec:
      # preStop hands the slots over, then the node saves. A large data set takes minutes.
      terminationGracePeriodSeconds: 600
      # The Service "shoal" would otherwise set SHOAL_PORT and other variables with that prefix.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: shoal}
      containers:
        - name: node
          image: shoal:latest
          args:
            - --cluster-enabled
            - "yes"
            - --cluster-node-timeout
            - "5000"
            - --cluster-proxy-port
            - "7379"
            - --cluster-databases
            - "16"
            - --cluster-unsharded-databases
            - "yes"
            - --appendonly
            - "yes"
            # Half of the memory limit below: during a background save, changed pages are copied.
            - --maxmemory
            - 50%
            - --protected-mode
            - "no"
            - --requirepass
            - $(SHOAL_PASSWORD)
            - --masterauth
            - $(SHOAL_PASSWORD)
            # A pod's address changes with every restart but its name does not, so clients are redirected to names.
            - --cluster-announce-ip
            - $(POD_IP)
            - --cluster-announce-hostname
            - $(POD_NAME).shoal-nodes.$(POD_NAMESPACE).svc
            - --cluster-preferred-endpoint-type
            - hostname
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: SHOAL_PASSWORD
              valueFrom: {secretKeyRef: {name: shoal, key: password}}
            # Longer than cluster-node-timeout plus an election: see deploy/bin/start-node.
            - name: SHOAL_RESTART_DELAY
              value: "10"
          ports:
            - {name: client, containerPort: 6379}
            - {name: proxy, containerPort: 7379}
            - {name: bus, containerPort: 16379}
          lifecycle:
            postStart:
              exec: {command: [node-hook, meet, shoal-nodes]}
            preStop:
              exec: {command: [node-hook, hand-over]}
          startupProbe:
            exec: {command: [node-health]}
            periodSeconds: 2
            timeoutSeconds: 3
            # Ten minutes for a large data set to load.
            failureThreshold: 300
          # An upgrade moves to the next pod only when this one is in sync with its primary.
          readinessProbe:
            exec: {command: [node-health, --in-step]}
            periodSeconds: 2
            timeoutSeconds: 3
          livenessProbe:
            exec: {command: [node-health, --alive]}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests: {cpu: 250m, memory: 512Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 2Gi}
---
# Joins the nodes. If applied again it changes nothing and succeeds, as long as the cluster has these six nodes.
apiVersion: batch/v1
kind: Job
metadata:
  name: shoal-create
spec:
  backoffLimit: 20
  ttlSecondsAfterFinished: 600
  template:
    spec:
      restartPolicy: OnFailure
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: create
          image: shoal:latest
          command: [ctl, cluster, create]
          args:
            - shoal-0.shoal-nodes:6379
            - shoal-1.shoal-nodes:6379
            - shoal-2.shoal-nodes:6379
            - shoal-3.shoal-nodes:6379
            - shoal-4.shoal-nodes:6379
            - shoal-5.shoal-nodes:6379
            - --replicas
            - "1"
            - --if-missing
            - --timeout
            - "120"
            - --yes
          env:
            - name: SHOAL_PASSWORD
              valueFrom: {secretKeyRef: {name: shoal, key: password}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
