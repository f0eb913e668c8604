"""Keyspace, memory and values."""

from node.config import checks
from node.config.declare import choice, integer, memory, special, yes_no
from node.config.kinds import INT_MAX, LONG_MAX, ULONG_MAX, MemoryOrShare
from node.config.special_kinds import DatabaseNumbers, KeyspaceEvents

DATABASES = integer(
    "databases", 16, "Number of databases; a cluster uses cluster-databases instead.", low=1, mutable=False
)
MAXMEMORY = special(
    "maxmemory",
    MemoryOrShare(0, ULONG_MAX),
    0,
    "Memory for data; 0: no limit. A percentage refers to the container's limit, else to the machine.",
    volatile=True,
)
MAXMEMORY_POLICY = choice(
    "maxmemory-policy",
    (
        "volatile-lru",
        "volatile-lfu",
        "volatile-random",
        "volatile-ttl",
        "volatile-lrm",
        "allkeys-lru",
        "allkeys-lfu",
        "allkeys-random",
        "allkeys-lrm",
        "noeviction",
    ),
    "noeviction",
    "Which keys are evicted when memory is full.",
)
MAXMEMORY_PROTECTED_DATABASES = special(
    "maxmemory-protected-databases",
    DatabaseNumbers(),
    frozenset[int](),
    "Databases whose keys are never evicted (Shoal's own).",
)
STRING_COMPRESSION = yes_no(
    "string-compression", False, "Compress strings of 64 bytes to 128 KB in the background (Shoal's own)."
)
MAXMEMORY_SAMPLES = integer("maxmemory-samples", 5, "Keys sampled for each eviction.", low=1)
MAXMEMORY_EVICTION_TENACITY = integer(
    "maxmemory-eviction-tenacity", 10, "How long an eviction may keep clients waiting.", high=100
)
TRACK_IDLE_TIME = yes_no(
    "track-idle-time",
    False,
    "Record each key's last use for OBJECT IDLETIME, also without an LRU policy (Shoal's own).",
)
LFU_LOG_FACTOR = integer("lfu-log-factor", 10, "How slowly frequency counters grow.")
LFU_DECAY_TIME = integer("lfu-decay-time", 1, "Minutes until a frequency counter drops by one.")
ACTIVE_EXPIRE_EFFORT = integer(
    "active-expire-effort", 1, "Effort spent on removing expired keys.", low=1, high=10
)
ACTIVEDEFRAG = yes_no("activedefrag", True, "Defragment memory in the background.")
ACTIVE_DEFRAG_IGNORE_BYTES = memory(
    "active-defrag-ignore-bytes", 4 << 20, "Wasted bytes at which defragmentation starts.", low=1
)
ACTIVE_DEFRAG_THRESHOLD_LOWER = integer(
    "active-defrag-threshold-lower", 5, "Waste at which defragmentation starts, per cent.", high=1000
)
ACTIVE_DEFRAG_THRESHOLD_UPPER = integer(
    "active-defrag-threshold-upper", 10, "Waste for the maximum effort, per cent.", high=1000
)
ACTIVE_DEFRAG_CYCLE_MIN = integer(
    "active-defrag-cycle-min", 1, "Minimum CPU for defragmentation, per cent.", low=1, high=99
)
ACTIVE_DEFRAG_CYCLE_MAX = integer(
    "active-defrag-cycle-max", 25, "Maximum CPU for defragmentation, per cent.", low=1, high=99
)
ACTIVE_DEFRAG_CYCLE_US = integer(
    "active-defrag-cycle-us", 500, "Microseconds per slice of defragmentation.", high=100_000
)
IMPORT_MODE = yes_no(
    "import-mode", False, "Keys neither expire nor are evicted during an import. Never saved.", temporary=True
)
NOTIFY_KEYSPACE_EVENTS = special("notify-keyspace-events", KeyspaceEvents(), 0, "Events that are published.")
HASH_MAX_LISTPACK_ENTRIES = integer(
    "hash-max-listpack-entries",
    512,
    "Maximum fields in a compact hash.",
    high=LONG_MAX,
    alias="hash-max-ziplist-entries",
)
HASH_MAX_LISTPACK_VALUE = memory(
    "hash-max-listpack-value", 64, "Longest field or value in a compact hash.", alias="hash-max-ziplist-value"
)
LIST_MAX_LISTPACK_SIZE = integer(
    "list-max-listpack-size",
    -2,
    "Maximum elements in a list node, or -1 to -5 for 4 to 64 kb.",
    low=-INT_MAX - 1,
    alias="list-max-ziplist-size",
)
LIST_COMPRESS_DEPTH = integer("list-compress-depth", 0, "List nodes at each end left uncompressed; 0 is all.")
SET_MAX_INTSET_ENTRIES = integer(
    "set-max-intset-entries", 512, "Maximum members in an intset.", high=LONG_MAX
)
SET_MAX_LISTPACK_ENTRIES = integer(
    "set-max-listpack-entries", 128, "Maximum members in a compact set.", high=LONG_MAX
)
SET_MAX_LISTPACK_VALUE = integer(
    "set-max-listpack-value", 64, "Longest member of a compact set.", high=LONG_MAX
)
ZSET_MAX_LISTPACK_ENTRIES = integer(
    "zset-max-listpack-entries",
    128,
    "Maximum members in a compact sorted set.",
    high=LONG_MAX,
    alias="zset-max-ziplist-entries",
)
ZSET_MAX_LISTPACK_VALUE = memory(
    "zset-max-listpack-value", 64, "Longest member of a compact sorted set.", alias="zset-max-ziplist-value"
)
HLL_SPARSE_MAX_BYTES = memory("hll-sparse-max-bytes", 3000, "Longest sparse HyperLogLog.")
STREAM_NODE_MAX_BYTES = memory("stream-node-max-bytes", 4096, "Maximum bytes in a stream node; 0: no limit.")
STREAM_NODE_MAX_ENTRIES = integer(
    "stream-node-max-entries", 100, "Maximum entries in a stream node; 0: no limit.", high=LONG_MAX
)
ARRAY_SLICE_SIZE = integer(
    "array-slice-size",
    4096,
    "Number of indices in each slice of an array.",
    low=256,
    high=65536,
    check=checks.power_of_two("array-slice-size"),
)
ARRAY_SPARSE_KMAX = integer("array-sparse-kmax", 10, "Maximum elements in a sparse array slice.", high=256)
ARRAY_SPARSE_KMIN = integer(
    "array-sparse-kmin", 5, "Element count at which a dense slice becomes sparse again.", high=256
)
STREAM_IDMP_DURATION = integer(
    "stream-idmp-duration", 100, "Seconds for which producers' idempotency IDs are kept.", low=1, high=86_400
)
STREAM_IDMP_MAXSIZE = integer(
    "stream-idmp-maxsize", 100, "Idempotency IDs kept per producer.", low=1, high=10_000
)
LAZYFREE_LAZY_EVICTION = yes_no("lazyfree-lazy-eviction", True, "Free large evicted values later.")
LAZYFREE_LAZY_EXPIRE = yes_no("lazyfree-lazy-expire", True, "Free large expired values later.")
LAZYFREE_LAZY_SERVER_DEL = yes_no("lazyfree-lazy-server-del", True, "Free large replaced values later.")
LAZYFREE_LAZY_USER_DEL = yes_no("lazyfree-lazy-user-del", True, "DEL frees as UNLINK does.")
LAZYFREE_LAZY_USER_FLUSH = yes_no("lazyfree-lazy-user-flush", True, "FLUSHALL means FLUSHALL ASYNC.")
