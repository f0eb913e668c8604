# docs/kubernetes.md explains these values.

image: shoal:latest
imagePullPolicy: ""
# Such as [{name: registry}].
imagePullSecrets: []

shards: 3
# Of each shard.
replicas: 1
# Requests may combine any keys, as on a single server. Needs shards: 1, and replicas: 2 to fail over.
oneShard: false
# Only while shrinking: the number of pods to keep. 0 means shards * (1 + replicas).
pods: 0

# Of each node, in Mi or Gi. All other sizes follow from it.
memory: 1Gi
# Overrides the size of each node's volume.
storage: ""
storageClass: ""

# A new cluster acknowledges writes at once, although a failure may lose them.
cache: false
# Always wait for a replica: refuse writes while too few are up. This sets min-replicas-to-acknowledge, so first
# lower that with `ctl cluster set-config`: to half of a lower `replicas`, rounded up, or to 0 to turn this off.
durable: false

# Set one: the password, or the name of a Secret with the key `password`.
password: ""
passwordSecret: ""

# The name of a Secret with tls.crt, tls.key and ca.crt. All ports then accept only TLS.
tlsSecret: ""

networkPolicy:
  # Lets only the nodes reach the cluster bus, and anybody the client, proxy and metrics ports.
  enabled: true

backups:
  # none, scheduled, or archive: a daily backup, and every change since.
  mode: none
  # For the mode `scheduled`.
  schedule: 0 3 * * *
  # Overrides the size of the backups' volume.
  storage: ""

# More directives for the nodes, such as `maxmemory-policy: allkeys-lru`.
config: {}

# For every pod.
nodeSelector: {}
tolerations: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}
# nodeAffinity applies to every pod, the rest only to Shoal's nodes. podAntiAffinity replaces the chart's own.
affinity: {}
