# kubectl apply -f deploy/kubernetes/shoal.yaml; see docs/kubernetes.md.
# Rendered from deploy/chart by tools/manifests.
---
# Only the nodes may reach the cluster bus. This needs a network plugin that enforces policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: shoal
spec:
  podSelector:
    matchLabels: {app: shoal}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app: shoal}
    - ports:
        - port: 6379
        - port: 7379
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
# The cluster's shape. The autopilot follows changes, and also reshapes an existing cluster to match.
apiVersion: v1
kind: ConfigMap
metadata:
  name: shoal-autopilot
data:
  autopilot.toml: |
    shards = 3
    replicas = 1
    nodes = ["shoal-nodes:6379"]
---
# Gives each pod a DNS name, ready or not. The autopilot and starting nodes find the pods through this service.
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
# Forms the cluster and keeps it in shape. Failovers do not depend on it, and it needs no access to Kubernetes.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shoal-autopilot
  labels: {app: shoal-autopilot}
spec:
  replicas: 1
  # An old and a new pod could otherwise work towards different shapes.
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: shoal-autopilot}
  template:
    metadata:
      labels:
        app: shoal-autopilot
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
      containers:
        - name: autopilot
          image: "shoal:latest"
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          command: [ctl, cluster, autopilot]
          args: [/etc/shoal/autopilot.toml, --yes]
          env:
            - name: SHOAL_PASSWORD
              valueFrom: {secretKeyRef: {name: "shoal", key: password}}
            # For the journal. A new pod does without it.
            - name: XDG_STATE_HOME
              value: /tmp
          resources:
            requests: {cpu: 50m, memory: 128Mi}
            limits: {memory: 512Mi}
          volumeMounts:
            # The whole directory: a subPath mount is never updated.
            - {name: config, mountPath: /etc/shoal, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: config
          configMap: {name: shoal-autopilot}
        - name: tmp
          emptyDir: {}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: shoal
  labels: {app: shoal}
spec:
  serviceName: shoal-nodes
  # Exactly shards * (1 + replicas) of the ConfigMap. A spare pod is not ready, and would hold up upgrades and drains.
  # To shrink, change the ConfigMap first: see docs/kubernetes.md.
  replicas: 6
  # No pod can become ready alone, so they must not wait for each other.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: shoal}
  template:
    metadata:
      labels:
        app: shoal
    spec:
      # preStop may wait an hour for other pods. Then the node has ten minutes to save.
      terminationGracePeriodSeconds: 4200
      automountServiceAccountToken: false
      # A Service named "shoal" would otherwise set SHOAL_PORT and other variables with that prefix.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          # DoNotSchedule would rule out all machines without a zone label.
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: shoal}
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
          image: "shoal:latest"
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          command: [start-pod]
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
            # Of the memory limit below. The rest is for the process and for the writes that wait for replicas:
            # keep their limit at about a tenth of it (docs/memory.md).
            - --maxmemory
            - 80%
            - --client-output-buffer-limit
            - replica 96mb 64mb 60
            # Of maxmemory. When clients' buffers exceed it, the largest client waits or is disconnected.
            - --maxmemory-clients
            - 25%
            - --requirepass
            - $(SHOAL_PASSWORD)
            # A pod's address changes with every restart but its name does not, so clients are redirected to names.
            - --cluster-announce-ip
            - $(POD_IP)
            - --cluster-announce-hostname
            - $(POD_NAME).shoal-nodes.$(POD_NAMESPACE).svc
            - --cluster-preferred-endpoint-type
            - hostname
            - --availability-zone
            - $(ZONE)
          env:
            # For nodes with a new volume. The others keep their mode.
            - name: SHOAL_CACHE
              value: "no"
            # Kubernetes 1.35 and later copy this label from the machine. Without it the variable is empty.
            - name: ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: SHOAL_PASSWORD
              valueFrom: {secretKeyRef: {name: "shoal", key: password}}
          ports:
            - {name: client, containerPort: 6379}
            - {name: proxy, containerPort: 7379}
            - {name: bus, containerPort: 16379}
          lifecycle:
            preStop:
              # A kubelet discards a hook's output, so it goes to the node's log.
              exec: {command: [sh, -c, node-hook hand-over 3600 2>&1 | tee -a /proc/1/fd/1]}
          # `meet` is not a postStart hook, because a pod's address may reach DNS only after that hook has ended.
          startupProbe:
            exec: {command: [sh, -c, node-hook meet shoal-nodes && node-health]}
            periodSeconds: 2
            # `meet` gives up after a minute.
            timeoutSeconds: 90
            # Ten minutes for a large data set to load.
            failureThreshold: 300
            terminationGracePeriodSeconds: 600
          # Clients, upgrades and drains wait until the node is a member that serves, and has its primary's data.
          readinessProbe:
            exec: {command: [node-health, --ready]}
            periodSeconds: 2
            timeoutSeconds: 3
          livenessProbe:
            exec: {command: [node-health, --alive]}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 600
          resources:
            requests: {cpu: 250m, memory: 1Gi}
            limits: {memory: 1Gi}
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
          # A rewrite keeps four copies of the data, each of which can exceed its size in memory.
          # If Kubernetes refuses to change this, see "Enlarging the volumes" in docs/kubernetes.md.
          requests: {storage: 8Gi}
