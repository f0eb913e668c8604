{{- $name := .Release.Name }}
{{- $mi := int (include "shoal.mi" .Values.memory) }}
{{- $buffer := div (mul 3 $mi) 32 }}
{{- $config := dict }}
{{- if .Values.durable }}
  {{- $config = dict "appendfsync" "always" "min-replicas-to-acknowledge" (div (add1 .Values.replicas) 2) }}
{{- end }}
{{- if .Values.oneShard }}
  {{- $config = set $config "cluster-one-shard" "yes" }}
{{- end }}
{{- if .Values.tlsSecret }}
  {{- $config = merge $config (dict
    "port" "0" "tls-port" 6379 "tls-cluster" "yes" "tls-replication" "yes" "tls-auto-reload-interval" 60
    "tls-ca-cert-file" "$(SHOAL_CACERT)" "tls-cert-file" "$(SHOAL_CERT)" "tls-key-file" "$(SHOAL_KEY)") }}
{{- end }}
{{- range $directive, $value := .Values.config }}
  {{- /* In a container's arguments, Kubernetes expands $(NAME) and turns $$ into $. Credentials stay as typed. */}}
  {{- if and (kindIs "string" $value) (regexMatch "^user( |$)|(user|auth|pass)$" $directive) }}
    {{- $config = set $config (replace "$" "$$" $directive) (replace "$" "$$" $value) }}
  {{- else }}
    {{- $config = set $config $directive $value }}
  {{- end }}
{{- end }}
{{- with .Values.password }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
stringData:
  password: {{ quote . }}
---
{{- end }}
# The cluster's shape. The autopilot follows changes, and also reshapes an existing cluster to match.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-autopilot
data:
  autopilot.toml: |
    shards = {{ .Values.shards }}
    replicas = {{ .Values.replicas }}
    nodes = ["{{ $name }}-nodes:6379"]
---
# Gives each pod a DNS name, ready or not. The autopilot and starting nodes find the pods through this service.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels: {app: {{ $name }}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: {{ $name }}}
  ports:
    - {name: client, port: 6379}
    - {name: bus, port: 16379}
---
# The entry point for clients: any ready node. Port 7379 serves the whole cluster as one server.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {app: {{ $name }}}
spec:
  selector: {app: {{ $name }}}
  ports:
    - {name: client, port: 6379}
    # By name, so that during an upgrade it leaves out pods that do not have this port yet.
    - {name: proxy, port: 7379, targetPort: proxy}
---
{{- /* `helm upgrade --reuse-values` leaves the value out, if the release is older than it. */}}
{{- if dig "enabled" true (.Values.networkPolicy | default dict) }}
# Only the nodes may reach the cluster bus. This needs a network plugin that enforces policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
spec:
  podSelector:
    matchLabels: {app: {{ $name }}}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app: {{ $name }}}
    - ports:
        - port: 6379
        - port: 7379
        {{- range pick (.Values.config | default dict) "port" "tls-port" "cluster-proxy-port" "cluster-proxy-tls-port" "metrics-port" }}
        {{- with int . }}
        - port: {{ . }}
        {{- end }}
        {{- end }}
---
{{- end }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: {{ $name }}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {app: {{ $name }}}
spec:
  serviceName: {{ $name }}-nodes
  # Exactly shards * (1 + replicas) of the ConfigMap. A spare pod is not ready, and would hold up upgrades and drains.
  # To shrink, change the ConfigMap first: see docs/kubernetes.md.
  replicas: {{ .Values.pods | default (include "shoal.members" .) }}
  # No pod can become ready alone, so they must not wait for each other.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      {{- include "shoal.podMetadata" (list . $name) | nindent 6 }}
    spec:
      # preStop may wait an hour for other pods. Then the node has ten minutes to save.
      terminationGracePeriodSeconds: 4200
      {{- include "shoal.pod" . | nindent 6 }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          # DoNotSchedule would rule out all machines without a zone label.
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: {{ $name }}}
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if not (hasKey (.Values.affinity | default dict) "podAntiAffinity") }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: {{ $name }}}
        {{- end }}
      containers:
        - name: node
          {{- include "shoal.container" . | nindent 10 }}
          command: [start-pod]
          args:
            - --cluster-enabled
            - "yes"
            - --cluster-node-timeout
            - "5000"
            - --cluster-proxy{{ if .Values.tlsSecret }}-tls{{ end }}-port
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
            - {{ ternary 80 (div (mul 100 (sub $mi (add 160 $buffer))) $mi) (ge $mi 1024) }}%
            - --client-output-buffer-limit
            - replica {{ $buffer }}mb {{ div $mi 16 }}mb 60
            # Of maxmemory. When clients' buffers exceed it, the largest client waits or is disconnected.
            - --maxmemory-clients
            - 25%
            - --requirepass
            - $(SHOAL_PASSWORD)
            # A pod's address changes with every restart but its name does not, so clients are redirected to names.
            - --cluster-announce-ip
            - $(POD_IP)
            - --cluster-announce-hostname
            - $(POD_NAME).{{ $name }}-nodes.$(POD_NAMESPACE).svc
            - --cluster-preferred-endpoint-type
            - hostname
            - --availability-zone
            - $(ZONE)
            {{- range $directive, $value := $config }}
            {{- if contains " " (print $directive (toString $value)) }}
            {{- /* The node splits such an argument like a line of a configuration file. */}}
            - {{ printf "--%s %v" $directive $value | quote }}
            {{- else if kindIs "bool" $value }}
            {{- /* YAML reads yes and no as booleans, and Helm reads numbers as floats. */}}
            - --{{ $directive }}
            - {{ ternary "yes" "no" $value | quote }}
            {{- else }}
            - --{{ $directive }}
            - {{ ternary $value (int64 $value) (kindIs "string" $value) | quote }}
            {{- end }}
            {{- end }}
          env:
            # For nodes with a new volume. The others keep their mode.
            - name: SHOAL_CACHE
              value: {{ ternary "yes" "no" (default false .Values.cache) | quote }}
            # Kubernetes 1.35 and later copy this label from the machine. Without it the variable is empty.
            - name: ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            {{- include "shoal.env" . | nindent 12 }}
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
            exec: {command: [sh, -c, node-hook meet {{ $name }}-nodes && node-health]}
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
            requests: {cpu: 250m, memory: {{ .Values.memory }}}
            limits: {memory: {{ .Values.memory }}}
          volumeMounts:
            - {name: data, mountPath: /data}
            {{- include "shoal.mounts" . | nindent 12 }}
      volumes:
        {{- include "shoal.volumes" . | nindent 8 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          # A rewrite keeps four copies of the data, each of which can exceed its size in memory.
          # If Kubernetes refuses to change this, see "Enlarging the volumes" in docs/kubernetes.md.
          requests: {storage: {{ include "shoal.storage" . }}}
---
# Forms the cluster and keeps it in shape. Failovers do not depend on it, and it needs no access to Kubernetes.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-autopilot
  labels: {app: {{ $name }}-autopilot}
spec:
  replicas: 1
  # An old and a new pod could otherwise work towards different shapes.
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: {{ $name }}-autopilot}
  template:
    metadata:
      {{- include "shoal.podMetadata" (list . (print $name "-autopilot")) | nindent 6 }}
    spec:
      {{- include "shoal.ctlPod" . | nindent 6 }}
      containers:
        - name: autopilot
          {{- include "shoal.container" . | nindent 10 }}
          command: [ctl, cluster, autopilot]
          args: [/etc/shoal/autopilot.toml, --yes]
          env:
            {{- include "shoal.env" . | nindent 12 }}
            # For the journal. A new pod does without it.
            - name: XDG_STATE_HOME
              value: /tmp
          resources:
            requests: {cpu: 50m, memory: 128Mi}
            limits: {memory: 512Mi}
          volumeMounts:
            # The whole directory: a subPath mount is never updated.
            - {name: config, mountPath: /etc/shoal, readOnly: true}
            {{- include "shoal.mounts" . | nindent 12 }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}-autopilot}
        {{- include "shoal.volumes" . | nindent 8 }}
