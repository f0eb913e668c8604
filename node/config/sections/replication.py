"""Replication."""

from node.config.declare import choice, integer, memory, optional, secret, special, yes_no
from node.config.kinds import LONG_MAX, MB
from node.config.special_kinds import PrimaryAddress

REPLICAOF = special("replicaof", PrimaryAddress(), None, "Primary to follow.", alias="slaveof", mutable=False)
MASTERAUTH = secret("masterauth", "Password for the primary.", alias="primaryauth")
MASTERUSER = secret("masteruser", "User for the primary.", alias="primaryuser")
REPLICA_SERVE_STALE_DATA = yes_no(
    "replica-serve-stale-data",
    True,
    "Keep serving clients while the link to the primary is down.",
    alias="slave-serve-stale-data",
)
REPLICA_READ_ONLY = yes_no("replica-read-only", True, "Refuse writes on a replica.", alias="slave-read-only")
REPLICA_IGNORE_MAXMEMORY = yes_no(
    "replica-ignore-maxmemory",
    True,
    "Leave eviction to the primary.",
    alias="slave-ignore-maxmemory",
)
REPLICA_PRIORITY = integer(
    "replica-priority",
    100,
    "Sentinel promotes the replica with the lowest value; 0 is never.",
    alias="slave-priority",
)
REPLICA_ANNOUNCED = yes_no("replica-announced", True, "Show this replica to Sentinel.")
REPLICA_ANNOUNCE_IP = optional(
    "replica-announce-ip", "Address announced to the primary.", alias="slave-announce-ip"
)
REPLICA_ANNOUNCE_PORT = integer(
    "replica-announce-port", 0, "Port announced to the primary.", high=65535, alias="slave-announce-port"
)
REPLICA_IGNORE_DISK_WRITE_ERRORS = yes_no(
    "replica-ignore-disk-write-errors",
    False,
    "Keep replicating when the disk fails.",
)
REPLICA_REFUSE_EMPTY_PRIMARY = choice(
    "replica-refuse-empty-primary",
    ("yes", "no", "auto"),
    "auto",
    "Keep the replica's data if its primary restarts empty or with older data. In a cluster the replica takes"
    " over, and that primary serves no clients meanwhile; auto is no only in a standalone cache"
    " (Shoal's own).",
)
REPL_TIMEOUT = integer(
    "repl-timeout", 60, "Seconds of silence after which a replication link is closed.", low=1
)
REPL_PING_REPLICA_PERIOD = integer(
    "repl-ping-replica-period",
    10,
    "Seconds between PINGs to replicas.",
    low=1,
    alias="repl-ping-slave-period",
)
REPL_BACKLOG_SIZE = memory("repl-backlog-size", MB, "Bytes kept for partial synchronisation.", low=1)
REPL_BACKLOG_TTL = integer(
    "repl-backlog-ttl", 3600, "Seconds the backlog is kept without replicas; 0 is for ever.", high=LONG_MAX
)
REPL_DISKLESS_SYNC = yes_no("repl-diskless-sync", True, "Send snapshots without writing a file.")
REPL_DISKLESS_SYNC_DELAY = integer("repl-diskless-sync-delay", 5, "Seconds to wait for more replicas.")
REPL_DISKLESS_SYNC_MAX_REPLICAS = integer(
    "repl-diskless-sync-max-replicas",
    0,
    "Start the sync early once this many replicas are waiting; 0 is never.",
)
REPL_DISKLESS_LOAD = choice(
    "repl-diskless-load",
    ("disabled", "on-empty-db", "swapdb", "flushdb", "flush-before-load"),
    "disabled",
    "Load a primary's snapshot as it arrives; swapdb keeps the old data until it has loaded, while flushdb"
    " and flush-before-load drop it first.",
    deny_loading=True,
)
MIN_REPLICAS_TO_WRITE = integer(
    "min-replicas-to-write",
    0,
    "Refuse writes with fewer good replicas than this.",
    alias="min-slaves-to-write",
)
MIN_REPLICAS_MAX_LAG = integer(
    "min-replicas-max-lag",
    10,
    "Seconds a replica may be silent and still count as good.",
    alias="min-slaves-max-lag",
)
MIN_REPLICAS_TO_ACKNOWLEDGE = integer(
    "min-replicas-to-acknowledge", 0, "Replicas that must have a write before it is answered."
)
MIN_REPLICAS_ACKNOWLEDGE_TIMEOUT = integer(
    "min-replicas-acknowledge-timeout", 2000, "Milliseconds until an unacknowledged write times out.", low=1
)
MIN_REPLICAS_POLICY = choice(
    "min-replicas-policy",
    ("refuse", "degrade", "shrink"),
    "refuse",
    "What happens to writes while too few replicas acknowledge them: degrade answers them anyway; shrink"
    " does so once the voters have recorded that those replicas may not take over.",
)
PROPAGATION_ERROR_BEHAVIOR = choice(
    "propagation-error-behavior",
    ("ignore", "panic", "panic-on-replicas"),
    "ignore",
    "What happens when a command from the primary or the AOF fails: with ignore a replica does a full sync;"
    " with panic the process exits; with panic-on-replicas only a replica exits.",
)
