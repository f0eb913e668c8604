"""Cluster."""

from node.config import checks
from node.config.declare import choice, integer, memory, optional, special, text, yes_no
from node.config.kinds import LONG_MAX, ULONG_MAX
from node.config.special_kinds import ArchiveTime, BackupTime, Networks, SlotMetrics

BUS_PORT_OFFSET = 10_000

CLUSTER_ENABLED = yes_no("cluster-enabled", False, "Run as a cluster node.", mutable=False)
CLUSTER_DATABASES = integer(
    "cluster-databases",
    1,
    "Number of databases in a cluster; must be the same on every node.",
    low=1,
    mutable=False,
)
CLUSTER_UNSHARDED_DATABASES = yes_no(
    "cluster-unsharded-databases",
    False,
    "Each database but 0 keeps all its keys in one slot; must be the same on every node.",
    mutable=False,
)
CLUSTER_ONE_SHARD = yes_no(
    "cluster-one-shard",
    False,
    "Keep all slots in one shard, whose requests may then combine any keys; must be the same on every node.",
)
CLUSTER_PROXY_PORT = integer(
    "cluster-proxy-port",
    0,
    "TCP port on which the node serves the whole cluster as one server; 0: none.",
    high=65535,
    mutable=False,
)
CLUSTER_PROXY_TLS_PORT = integer(
    "cluster-proxy-tls-port", 0, "Like cluster-proxy-port, with TLS.", high=65535, mutable=False
)
CLUSTER_PROXY_READY_PORT = integer(
    "cluster-proxy-ready-port",
    0,
    "HTTP port on which /ready tells a load balancer whether the proxy port serves; 0 disables it.",
    high=65535,
    mutable=False,
)
CLUSTER_PROXY_REUSE_PORT = yes_no(
    "cluster-proxy-reuse-port",
    False,
    "Share the proxy ports with the cluster's other nodes on this machine.",
    mutable=False,
)
CLUSTER_PROXY_PREFER_PRIMARIES = yes_no(
    "cluster-proxy-prefer-primaries",
    True,
    "A replica accepts no clients on a shared proxy port while two primaries on its machine do.",
)
CLUSTER_PROXY_TIMEOUT = integer(
    "cluster-proxy-timeout",
    20000,
    "Milliseconds that a request on a proxy port waits for its slot to be served again.",
)
CLUSTER_PROXY_TRANSACTIONS = yes_no(
    "cluster-proxy-transactions",
    False,
    "Transactions may span slots.",
    ignored="transactions across shards are always on",
)
CLUSTER_CONFIG_FILE = text(
    "cluster-config-file",
    "nodes.conf",
    "File the node keeps its view of the cluster in.",
    checks.not_empty("cluster-config-file"),
    mutable=False,
)
CLUSTER_NODE_TIMEOUT = integer(
    "cluster-node-timeout",
    15000,
    "Milliseconds of silence after which a node is considered failing.",
    high=LONG_MAX,
)
CLUSTER_MACHINE_TIMEOUT = integer(
    "cluster-machine-timeout",
    checks.MACHINE_TIMEOUT_MS_MIN,
    "Milliseconds without any packet from a machine after which its nodes are given up; 0 leaves that to the"
    " node timeout.",
    check=checks.machine_timeout,
)
CLUSTER_PORT = integer("cluster-port", 0, "Port of the bus; 0 is port + 10000.", high=65535, mutable=False)
CLUSTER_BUS_PORT_PROTECTED_MODE = yes_no(
    "cluster-bus-port-protected-mode",
    True,
    "With a password, admit only nodes that prove the cluster's key. Redis and Valkey cannot.",
)
CLUSTER_REQUIRE_FULL_COVERAGE = yes_no(
    "cluster-require-full-coverage", True, "Refuse commands unless all slots are served."
)
CLUSTER_ALLOW_READS_WHEN_DOWN = yes_no(
    "cluster-allow-reads-when-down", False, "Allow reads while the cluster is down."
)
CLUSTER_ALLOW_PUBSUBSHARD_WHEN_DOWN = yes_no(
    "cluster-allow-pubsubshard-when-down",
    True,
    "Allow sharded pub/sub while the cluster is down.",
)
CLUSTER_REPLICA_VALIDITY_FACTOR = integer(
    "cluster-replica-validity-factor",
    10,
    "How many node timeouts a replica may lag and still stand for election; 0: no limit.",
    alias="cluster-slave-validity-factor",
)
CLUSTER_MANUAL_FAILOVER_TIMEOUT = integer(
    "cluster-manual-failover-timeout", 5000, "Milliseconds until CLUSTER FAILOVER gives up.", low=1
)
CLUSTER_REPLICA_NO_FAILOVER = yes_no(
    "cluster-replica-no-failover",
    False,
    "Never replace a failed primary automatically.",
    alias="cluster-slave-no-failover",
)
CLUSTER_MIGRATION_BARRIER = integer(
    "cluster-migration-barrier", 1, "Replicas a primary must keep when one moves to a primary that has none."
)
CLUSTER_ALLOW_REPLICA_MIGRATION = yes_no(
    "cluster-allow-replica-migration", True, "Let replicas move to primaries that have none."
)
CLUSTER_LINK_SENDBUF_LIMIT = memory(
    "cluster-link-sendbuf-limit", 0, "Bytes queued on a bus link; 0: no limit.", high=ULONG_MAX
)
CLUSTER_ANNOUNCE_IP = optional("cluster-announce-ip", "Address announced to the cluster.")
CLUSTER_ANNOUNCE_CLIENT_IPV4 = optional(
    "cluster-announce-client-ipv4", "IPv4 address announced to clients.", checks.ipv4
)
CLUSTER_ANNOUNCE_CLIENT_IPV6 = optional(
    "cluster-announce-client-ipv6", "IPv6 address announced to clients.", checks.ipv6
)
CLUSTER_ANNOUNCE_CLIENT_PORT = integer(
    "cluster-announce-client-port", 0, "Port announced to clients only.", high=65535
)
CLUSTER_ANNOUNCE_CLIENT_TLS_PORT = integer(
    "cluster-announce-client-tls-port", 0, "TLS port announced to clients only.", high=65535
)
CLUSTER_ANNOUNCE_PORT = integer(
    "cluster-announce-port", 0, "Client port announced to the cluster.", high=65535
)
CLUSTER_ANNOUNCE_BUS_PORT = integer(
    "cluster-announce-bus-port", 0, "Bus port announced to the cluster.", high=65535
)
CLUSTER_ANNOUNCE_TLS_PORT = integer(
    "cluster-announce-tls-port", 0, "TLS port announced to the cluster.", high=65535
)
CLUSTER_ANNOUNCE_HOSTNAME = optional(
    "cluster-announce-hostname", "Host name announced to the cluster.", checks.hostname
)
CLUSTER_ANNOUNCE_PROXY_ENDPOINT = optional(
    "cluster-announce-proxy-endpoint",
    "Where cluster clients reach the proxy port, as HOST, HOST:PORT or :PORT (Shoal's own).",
    checks.endpoint,
)
CLUSTER_ANNOUNCE_HUMAN_NODENAME = optional(
    "cluster-announce-human-nodename", "Human-readable node name for logs.", checks.node_name
)
CLUSTER_PREFERRED_ENDPOINT_TYPE = choice(
    "cluster-preferred-endpoint-type",
    ("ip", "hostname", "unknown-endpoint"),
    "ip",
    "The kind of node address that MOVED and CLUSTER SLOTS return.",
)
CLUSTER_INSIDE_NETWORKS = special(
    "cluster-inside-networks",
    Networks(),
    (),
    "Networks whose clients are given IP addresses, whatever the preferred endpoint type (Shoal's own).",
)
CLUSTER_LAST_BACKUP = special(
    "cluster-last-backup",
    BackupTime(),
    (),
    "When the last good backup was taken, and how old it may become, for INFO (Shoal's own).",
    hidden=True,
    volatile=True,
)
CLUSTER_ARCHIVED_UNTIL = special(
    "cluster-archived-until",
    ArchiveTime(),
    0,
    "The time that the archive of changes reaches, for INFO; 0 if there is none (Shoal's own).",
    hidden=True,
)
CLUSTER_BLACKLIST_TTL = integer(
    "cluster-blacklist-ttl", 60, "Seconds for which a forgotten node is ignored.", high=LONG_MAX
)
CLUSTER_SLOT_STATS_ENABLED = special(
    "cluster-slot-stats-enabled",
    SlotMetrics(),
    frozenset(),
    "What is counted by slot. cpu and net slow all commands down; memory is reported even without mem.",
)
CLUSTER_SLOT_MIGRATION_LOG_MAX_LEN = integer(
    "cluster-slot-migration-log-max-len",
    1000,
    "Finished slot migrations that are still listed.",
    high=LONG_MAX,
)
CLUSTER_SLOT_MIGRATION_HANDOFF_MAX_LAG_BYTES = memory(
    "cluster-slot-migration-handoff-max-lag-bytes",
    1 << 20,
    "Bytes that the target of a slot import may still have to apply when writes are paused.",
    high=LONG_MAX,
)
CLUSTER_SLOT_MIGRATION_SYNC_BUFFER_DRAIN_TIMEOUT = integer(
    "cluster-slot-migration-sync-buffer-drain-timeout",
    60_000,
    "Milliseconds the target of a slot migration has to catch up; at least twice its snapshot's time.",
    high=LONG_MAX,
    hidden=True,
)
REPLICA_FULL_SYNC_BUFFER_LIMIT = memory(
    "replica-full-sync-buffer-limit",
    0,
    "Bytes of changes buffered while a slot import loads its snapshot; 0: the replica output buffer limit.",
    high=LONG_MAX,
)
SLOT_MIGRATION_MAX_FAILOVER_REPL_BYTES = memory(
    "slot-migration-max-failover-repl-bytes",
    0,
    "Bytes of a slot migration that may be unsent when writes are paused; -1: no limit.",
    low=-1,
    high=LONG_MAX,
)
SLOT_MIGRATION_MAX_PAUSE = integer(
    "slot-migration-max-pause",
    100,
    "Milliseconds a slot migration may pause writes for the handover, before it resumes them and tries"
    " again (Shoal's own).",
    low=1,
)
CLUSTER_PING_INTERVAL = integer(
    "cluster-ping-interval", 0, "Interval between bus PINGs.", high=LONG_MAX, hidden=True
)
