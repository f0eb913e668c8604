"""Every directive, declared once: defaults and bounds as in Redis 7.2, and for newer ones as in Valkey 8.0.

`python -m node.config` prints this table as documentation. A directive without effect here says why in
`ignored`; most of those are in `node.config.ignored`. A directive whose feature is not implemented yet
says in `later` what is missing. Every other directive must be honoured by some service.
"""

from __future__ import annotations

from typing import Any

from node.config import checks, ignored, redis_modules
from node.config.declare import (
    choice,
    integer,
    memory,
    memory_or_percent,
    octal,
    optional,
    secret,
    special,
    text,
    yes_no,
)
from node.config.directive import Directive
from node.config.kinds import INT_MAX, LONG_MAX, UINT_MAX, ULONG_MAX, IntegerOrAuto, MemoryOrShare, Number
from node.config.special_kinds import (
    Addresses,
    ArchiveTime,
    BackupTime,
    BufferLimit,
    DatabaseNumbers,
    Directory,
    KeyspaceEvents,
    Networks,
    OomScores,
    OutputBufferLimits,
    OutputBufferLimitsKind,
    Percentiles,
    PrimaryAddress,
    SavePoint,
    SavePoints,
    ShutdownFlags,
    SlotMetrics,
)

MB = 1 << 20
BUS_PORT_OFFSET = 10_000

# Reasons for `later`.
_NOT_IN_PYTHON = "Python's ssl module leaves it to OpenSSL"

# --- Network ------------------------------------------------------------------------------------------------

PORT = integer("port", 6379, "TCP port for clients; 0 disables it.", high=65535)
BIND = special(
    "bind", Addresses(), ("*", "-::*"), "Addresses to listen on; a leading - marks one as optional."
)
BIND_SOURCE_ADDR = optional("bind-source-addr", "Address that outgoing connections come from.")
UNIXSOCKET = optional("unixsocket", "Path of a unix socket to listen on.", mutable=False)
UNIXSOCKETPERM = octal(
    "unixsocketperm", 0, "Mode of the unix socket; 0 leaves it alone.", 0o777, mutable=False
)
UNIXSOCKETGROUP = optional("unixsocketgroup", "Group that owns the unix socket.", mutable=False)
PROTECTED_MODE = yes_no("protected-mode", True, "Without a password, accept only local clients.")
TCP_BACKLOG = integer("tcp-backlog", 511, "Connections the kernel queues before accept.", mutable=False)
TCP_KEEPALIVE = integer("tcp-keepalive", 300, "Seconds between keep-alive probes; 0 disables them.")
TIMEOUT = integer("timeout", 0, "Seconds after which an idle client is closed; 0 is never.")
MAXCLIENTS = integer("maxclients", 10000, "Maximum number of connected clients.", low=1, high=UINT_MAX)
MAX_NEW_CONNECTIONS_PER_CYCLE = integer(
    "max-new-connections-per-cycle", 10, "Connections accepted per event loop iteration.", low=1, high=1000
)
MAX_NEW_TLS_CONNECTIONS_PER_CYCLE = integer(
    "max-new-tls-connections-per-cycle",
    1,
    "TLS connections accepted per event loop iteration.",
    low=1,
    high=1000,
)
CLIENT_QUERY_BUFFER_LIMIT = memory(
    "client-query-buffer-limit", 1024 * MB, "Bytes of a request that a client may have pending.", low=MB
)
CLIENT_OUTPUT_BUFFER_LIMIT = special(
    "client-output-buffer-limit",
    OutputBufferLimitsKind(),
    OutputBufferLimits(
        normal=BufferLimit(0, 0, 0),
        replica=BufferLimit(256 * MB, 64 * MB, 60),
        pubsub=BufferLimit(32 * MB, 8 * MB, 60),
    ),
    "Bytes of replies a client may leave unread.",
)
PROTO_MAX_BULK_LEN = memory("proto-max-bulk-len", 512 * MB, "Longest argument of a command.", low=MB)
MAXMEMORY_CLIENTS = memory_or_percent(
    "maxmemory-clients",
    0,
    "Memory of all clients' buffers together; 0: no limit.",
)

# --- Process and log ----------------------------------------------------------------------------------------

DAEMONIZE = yes_no("daemonize", False, "Run in the background.", mutable=False)
SUPERVISED = choice(
    "supervised",
    ("upstart", "systemd", "auto", "no"),
    "no",
    "Notify the service manager when the node is ready.",
    mutable=False,
)
PIDFILE = optional("pidfile", "File that holds the process id while the node runs.", mutable=False)
DIR = special(
    "dir",
    Directory(),
    "",
    "Working directory, which holds the node's files.",
    protected=True,
    deny_loading=True,
)
LOGLEVEL = choice(
    "loglevel", ("debug", "verbose", "notice", "warning", "nothing"), "notice", "Lowest level that is logged."
)
LOGFILE = text("logfile", "", "Log file; empty is standard output.", mutable=False)
LOG_FORMAT = choice("log-format", ("legacy", "logfmt", "json"), "legacy", "Format of log lines.")
CRASH_LOG_ENABLED = yes_no("crash-log-enabled", True, "Write a report to the log when the process crashes.")
HIDE_USER_DATA_FROM_LOG = yes_no(
    "hide-user-data-from-log", True, "Leave the arguments of commands out of a crash report."
)
LOG_TIMESTAMP_FORMAT = choice(
    "log-timestamp-format",
    ("legacy", "iso8601", "milliseconds"),
    "legacy",
    "Format of timestamps in log lines.",
)
SYSLOG_ENABLED = yes_no("syslog-enabled", False, "Log to syslog too.", mutable=False)
SYSLOG_IDENT = text("syslog-ident", "redis", "Name in syslog.", mutable=False)
SYSLOG_FACILITY = choice(
    "syslog-facility",
    ("user", *(f"local{number}" for number in range(8))),
    "local0",
    "Facility in syslog.",
    mutable=False,
)
ALWAYS_SHOW_LOGO = yes_no("always-show-logo", False, "Show the banner in log files too.", mutable=False)
DISABLE_THP = yes_no("disable-thp", True, "Turn off transparent huge pages for the process.", mutable=False)
OOM_SCORE_ADJ = choice(
    "oom-score-adj",
    ("no", "yes", "relative", "absolute"),
    "no",
    "Adjust the score of the out-of-memory killer: relative to the score at start-up, or absolutely.",
    synonyms={"relative": "yes"},
)
OOM_SCORE_ADJ_VALUES = special(
    "oom-score-adj-values",
    OomScores(),
    (0, 200, 800),
    "Scores of a primary, a replica and the script debugger's child process.",
)
SHUTDOWN_TIMEOUT = integer("shutdown-timeout", 10, "Seconds a shutdown waits for lagging replicas.")
SHUTDOWN_ON_SIGINT = special(
    "shutdown-on-sigint", ShutdownFlags(), frozenset(), "How the node shuts down on SIGINT."
)
SHUTDOWN_ON_SIGTERM = special(
    "shutdown-on-sigterm", ShutdownFlags(), frozenset(), "How the node shuts down on SIGTERM."
)
HZ = integer(
    "hz",
    10,
    "Rounds of background work per second.",
    cap=(1, 500),
    ignored="background work runs when it is due, with periodic checks up to ten times a second",
)
THREADS_MAX = 128
WORKER_THREADS = Directive(
    "worker-threads",
    IntegerOrAuto(1, THREADS_MAX),
    1,
    "Threads that serve clients and run their commands; `auto`: one for each usable processor.",
    mutable=False,
)
IO_THREADS = integer(
    "io-threads", 1, "Like worker-threads, if that is 1.", low=1, high=THREADS_MAX, mutable=False
)
AVAILABILITY_ZONE = text("availability-zone", "", "Zone that INFO and CLUSTER SLOTS report.", checks.zone)

# --- Access -------------------------------------------------------------------------------------------------

REQUIREPASS = secret("requirepass", "Password of the default user.")
ACLFILE = text("aclfile", "", "File that defines the ACL users.", mutable=False)
ACLLOG_MAX_LEN = integer("acllog-max-len", 128, "Entries ACL LOG keeps.", high=LONG_MAX)
ACL_PUBSUB_DEFAULT = choice(
    "acl-pubsub-default",
    ("allchannels", "resetchannels"),
    "resetchannels",
    "Channels a new user may use.",
)
ENABLE_PROTECTED_CONFIGS = choice(
    "enable-protected-configs",
    ("no", "yes", "local"),
    "no",
    "Who may change dir and dbfilename.",
    mutable=False,
)
ENABLE_DEBUG_COMMAND = choice(
    "enable-debug-command", ("no", "yes", "local"), "no", "Who may use DEBUG.", mutable=False
)
ENABLE_MODULE_COMMAND = choice(
    "enable-module-command",
    ("no", "yes", "local"),
    "no",
    "Who may use MODULE.",
    mutable=False,
)

# --- Keyspace, memory and values ----------------------------------------------------------------------------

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

# --- Monitoring ---------------------------------------------------------------------------------------------

SLOWLOG_LOG_SLOWER_THAN = integer(
    "slowlog-log-slower-than",
    10000,
    "Microseconds after which a command is logged as slow; -1 disables the log.",
    low=-1,
    high=LONG_MAX,
    alias="commandlog-execution-slower-than",
)
SLOWLOG_MAX_LEN = integer(
    "slowlog-max-len",
    128,
    "Entries SLOWLOG keeps.",
    high=LONG_MAX,
    alias="commandlog-slow-execution-max-len",
)
SLOWLOG_ENTRY_MAX_ARGC = integer("slowlog-entry-max-argc", 32, "Arguments kept in a slow log entry.", low=2)
SLOWLOG_ENTRY_MAX_STRING_LEN = integer(
    "slowlog-entry-max-string-len",
    128,
    "Bytes kept of each argument in a slow log entry.",
    low=1,
    high=LONG_MAX,
)
COMMANDLOG_REQUEST_LARGER_THAN = integer(
    "commandlog-request-larger-than",
    MB,
    "Size in bytes at which a request is logged as large; -1 disables the log.",
    low=-1,
    high=LONG_MAX,
)
COMMANDLOG_LARGE_REQUEST_MAX_LEN = integer(
    "commandlog-large-request-max-len", 128, "Large requests COMMANDLOG keeps.", high=LONG_MAX
)
COMMANDLOG_REPLY_LARGER_THAN = integer(
    "commandlog-reply-larger-than",
    MB,
    "Size in bytes at which a reply is logged as large; -1 disables the log.",
    low=-1,
    high=LONG_MAX,
)
COMMANDLOG_LARGE_REPLY_MAX_LEN = integer(
    "commandlog-large-reply-max-len", 128, "Large replies COMMANDLOG keeps.", high=LONG_MAX
)
LATENCY_MONITOR_THRESHOLD = integer(
    "latency-monitor-threshold",
    0,
    "Shortest spike that LATENCY records, in milliseconds; 0 is off.",
    high=LONG_MAX,
)
LATENCY_TRACKING = yes_no("latency-tracking", True, "Keep a latency histogram for each command.")
LATENCY_TRACKING_INFO_PERCENTILES = special(
    "latency-tracking-info-percentiles",
    Percentiles(),
    (50.0, 99.0, 99.9),
    "Percentiles that INFO latencystats reports.",
)
METRICS_PORT = integer(
    "metrics-port", 0, "HTTP port for Prometheus metrics; 0 disables it.", high=65535, mutable=False
)
METRICS_BIND = special(
    "metrics-bind", Addresses(), ("127.0.0.1",), "Addresses that metrics are served on.", mutable=False
)

# --- Search -------------------------------------------------------------------------------------------------

VSET_FORCE_SINGLE_THREADED_EXECUTION = yes_no(
    "vset-force-single-threaded-execution", False, "Run long VSIM searches in the main thread."
)
SEARCH_DEFAULT_DIALECT = integer(
    "search-default-dialect", 1, "Dialect of a query that names none.", low=1, high=4
)
SEARCH_DEFAULT_SCORER = choice(
    "search-default-scorer",
    ("bm25std", "bm25std.norm", "bm25std.tanh", "bm25", "tfidf", "tfidf.docnorm", "dismax", "docscore"),
    "bm25std",
    "Scorer of a query that names none.",
)
SEARCH_MIN_PREFIX = integer("search-min-prefix", 2, "Shortest prefix, suffix or infix that matches.", low=1)
SEARCH_TIMEOUT = integer("search-timeout", 10000, "Milliseconds that a query may take; 0 for no limit.")
SEARCH_ON_TIMEOUT = choice(
    "search-on-timeout",
    ("fail", "return"),
    "fail",
    "Whether a late or missing shard fails a query or is left out.",
)
SEARCH_MAX_SEARCH_RESULTS = integer(
    "search-max-search-results", 1000000, "Highest offset plus count in the LIMIT of FT.SEARCH.", high=1 << 31
)
SEARCH_MAX_AGGREGATE_RESULTS = integer(
    "search-max-aggregate-results",
    1 << 31,
    "Highest count in a LIMIT of FT.AGGREGATE; the default means no limit.",
    high=1 << 31,
)
SEARCH_CURSOR_MAX_IDLE = integer(
    "search-cursor-max-idle",
    300000,
    "Most milliseconds that an unread cursor stays open.",
    low=1,
    high=LONG_MAX,
)
SEARCH_INDEX_CURSOR_LIMIT = integer(
    "search-index-cursor-limit", 1024, "Most open cursors of one index on a node.", high=LONG_MAX
)
SEARCH_MAX_QUERY_MEMORY = memory(
    "search-max-query-memory", 0, "Bytes that a query may hold; 0 for a quarter of maxmemory, 32 to 256 MB."
)

# --- Scripts and client-side caching ------------------------------------------------------------------------

BUSY_REPLY_THRESHOLD = integer(
    "busy-reply-threshold",
    5000,
    "Milliseconds a script may run before other clients get a BUSY error.",
    high=LONG_MAX,
    alias="lua-time-limit",
)
TRACKING_TABLE_MAX_KEYS = integer(
    "tracking-table-max-keys",
    1000000,
    "Maximum keys tracked for client-side caching.",
    high=LONG_MAX,
)

# --- Defaults of new filters and time series ----------------------------------------------------------------

BF_ERROR_RATE = special("bf-error-rate", Number(), 0.01, "Error rate of a Bloom filter.", checks.probability)
BF_INITIAL_SIZE = integer("bf-initial-size", 100, "Capacity of a Bloom filter.", low=1, high=1 << 30)
BF_EXPANSION_FACTOR = integer("bf-expansion-factor", 2, "EXPANSION of a Bloom filter.", high=32768)
CF_INITIAL_SIZE = integer("cf-initial-size", 1024, "Capacity of a cuckoo filter.", low=2, high=1 << 30)
CF_BUCKET_SIZE = integer("cf-bucket-size", 2, "BUCKETSIZE of a cuckoo filter.", low=1, high=255)
CF_MAX_ITERATIONS = integer("cf-max-iterations", 20, "MAXITERATIONS of a cuckoo filter.", low=1, high=65535)
CF_EXPANSION_FACTOR = integer("cf-expansion-factor", 1, "EXPANSION of a cuckoo filter.", high=32768)
CF_MAX_EXPANSIONS = integer(
    "cf-max-expansions", 32, "Layers at which any cuckoo filter refuses new items.", low=1, high=65536
)
TS_RETENTION_POLICY = integer("ts-retention-policy", 0, "RETENTION of a time series.", high=LONG_MAX)
TS_DUPLICATE_POLICY = choice(
    "ts-duplicate-policy",
    ("block", "first", "last", "min", "max", "sum"),
    "block",
    "DUPLICATE_POLICY of a time series.",
)
TS_CHUNK_SIZE_BYTES = integer(
    "ts-chunk-size-bytes", 4096, "CHUNK_SIZE of a time series.", low=48, high=MB, check=checks.multiple_of_8
)
TS_IGNORE_MAX_TIME_DIFF = integer("ts-ignore-max-time-diff", 0, "Time of a series' IGNORE.", high=LONG_MAX)
TS_IGNORE_MAX_VAL_DIFF = special("ts-ignore-max-val-diff", Number(), 0.0, "Value of a series' IGNORE.")

# --- Persistence --------------------------------------------------------------------------------------------

SAVE = special(
    "save",
    SavePoints(),
    (SavePoint(3600, 1), SavePoint(300, 100), SavePoint(60, 10000)),
    "When to save a snapshot automatically.",
)
DBFILENAME = text(
    "dbfilename",
    "dump.rdb",
    "File name of the snapshot.",
    checks.file_name("dbfilename"),
    protected=True,
)
RDBCOMPRESSION = yes_no("rdbcompression", True, "Compress strings in snapshots.")
RDBCHECKSUM = yes_no("rdbchecksum", True, "Write and check the checksum of snapshots.", mutable=False)
RDB_VERSION_CHECK = choice(
    "rdb-version-check",
    ("strict", "relaxed"),
    "strict",
    "How to treat snapshots and DUMP payloads of an unknown, newer version: strict refuses them; relaxed"
    " reads them as long as they contain nothing unknown.",
)
RDB_SKIP_MODULE_VALUES = yes_no(
    "rdb-skip-module-values",
    False,
    "Skip module values and search indexes that cannot be read, instead of refusing the snapshot;"
    " the original file is kept under another name (Shoal's own).",
)
RDB_FIELD_EXPIRY = choice(
    "rdb-field-expiry",
    ("redis", "redis-7", "valkey"),
    "redis",
    "Which other server can read snapshots, AOF base files and DUMP payloads that contain expiring hash"
    " fields or newer stream features: Redis 8.8, Redis since 7.4, or Valkey since 9.0 (Shoal's"
    " own).",
)
RDB_SAVE_INCREMENTAL_FSYNC = yes_no("rdb-save-incremental-fsync", True, "Sync a snapshot as it is written.")
RDB_KEY_SAVE_DELAY = integer(
    "rdb-key-save-delay",
    0,
    "For tests: microseconds that a background snapshot waits per key; -N is one microsecond per N keys.",
    low=-INT_MAX - 1,
    hidden=True,
)
KEY_LOAD_DELAY = integer(
    "key-load-delay",
    0,
    "For tests: microseconds that a load waits per key or command; -N is one microsecond per N of them.",
    low=-INT_MAX - 1,
    hidden=True,
)
STOP_WRITES_ON_BGSAVE_ERROR = yes_no("stop-writes-on-bgsave-error", True, "Refuse writes when a save failed.")
APPENDONLY = yes_no("appendonly", False, "Keep an append-only file.", deny_loading=True)
APPENDFILENAME = text(
    "appendfilename",
    "appendonly.aof",
    "Base name of the AOF files.",
    checks.file_name("appendfilename"),
    mutable=False,
)
APPENDDIRNAME = text(
    "appenddirname",
    "appendonlydir",
    "Directory of the AOF files.",
    checks.file_name("appenddirname", "dirname"),
    mutable=False,
)
APPENDFSYNC = choice(
    "appendfsync", ("everysec", "always", "no"), "everysec", "When the AOF is synced to disk."
)
NO_APPENDFSYNC_ON_REWRITE = yes_no("no-appendfsync-on-rewrite", False, "Do not sync during a rewrite.")
AUTO_AOF_REWRITE_PERCENTAGE = integer(
    "auto-aof-rewrite-percentage",
    100,
    "AOF growth, in per cent, that starts a rewrite; 0 is never.",
)
AUTO_AOF_REWRITE_MIN_SIZE = memory(
    "auto-aof-rewrite-min-size", 64 * MB, "Minimum AOF size for an automatic rewrite."
)
AOF_LOAD_TRUNCATED = yes_no("aof-load-truncated", True, "Load an AOF even if it is truncated.")
AOF_LOAD_CORRUPT_TAIL_MAX_SIZE = integer(
    "aof-load-corrupt-tail-max-size",
    0,
    "Corrupt bytes tolerated at the end of the AOF.",
    high=LONG_MAX,
    later="corruption prevents start-up, even near the end of the file",
)
AOF_USE_RDB_PREAMBLE = yes_no("aof-use-rdb-preamble", True, "Start a rewritten AOF with a snapshot.")
AOF_TIMESTAMP_ENABLED = yes_no(
    "aof-timestamp-enabled", False, "Write timestamps to the AOF, for point-in-time recovery."
)
AOF_REWRITE_INCREMENTAL_FSYNC = yes_no(
    "aof-rewrite-incremental-fsync",
    True,
    "Sync a rewrite as it is written.",
)
AOF_DISABLE_AUTO_GC = yes_no("aof-disable-auto-gc", False, "Keep the files a rewrite replaced.", hidden=True)

# --- Replication --------------------------------------------------------------------------------------------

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
    "Keep the replica's data if its primary restarts empty. In a cluster the replica takes over, and that"
    " primary serves no clients meanwhile; auto is yes in a cluster (Shoal's own).",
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

# --- Cluster ------------------------------------------------------------------------------------------------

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
CLUSTER_PROXY_REUSE_PORT = yes_no(
    "cluster-proxy-reuse-port",
    False,
    "Share the proxy ports with the cluster's other nodes on this machine.",
    mutable=False,
)
CLUSTER_PROXY_TIMEOUT = integer(
    "cluster-proxy-timeout",
    20000,
    "Milliseconds that a request on a proxy port waits for its slot to be served again.",
)
CLUSTER_PROXY_TRANSACTIONS = yes_no(
    "cluster-proxy-transactions",
    False,
    "Transactions on a proxy port may span slots. They are isolated, but may run in part if a node fails.",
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
CLUSTER_PORT = integer("cluster-port", 0, "Port of the bus; 0 is port + 10000.", high=65535, mutable=False)
CLUSTER_BUS_PORT_PROTECTED_MODE = yes_no(
    "cluster-bus-port-protected-mode",
    False,
    "Refuse to run the bus without tls-cluster, which authenticates it.",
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

# --- TLS ----------------------------------------------------------------------------------------------------

TLS_PORT = integer("tls-port", 0, "TLS port for clients; 0 disables it.", high=65535)
TLS_CLUSTER = yes_no(
    "tls-cluster", False, "Use TLS for the bus and MIGRATE, and announce the TLS port as the main port."
)
TLS_REPLICATION = yes_no("tls-replication", False, "Use TLS for replication and atomic slot migration.")
TLS_AUTH_CLIENTS = choice(
    "tls-auth-clients", ("no", "yes", "optional"), "yes", "Whether clients must present a certificate."
)
TLS_AUTH_CLIENTS_USER = choice(
    "tls-auth-clients-user",
    ("CN", "URI", "off"),
    "off",
    "The field of a client's certificate that names the user to log in as.",
)
TLS_AUTO_RELOAD_INTERVAL = integer(
    "tls-auto-reload-interval", 0, "Seconds between checks for new certificates; 0 is never."
)
TLS_CERT_FILE = optional("tls-cert-file", "Certificate, followed by its chain (PEM).", volatile=True)
TLS_KEY_FILE = optional("tls-key-file", "Private key for tls-cert-file (PEM).", volatile=True)
TLS_KEY_FILE_PASS = optional("tls-key-file-pass", "Passphrase of tls-key-file.", sensitive=True)
TLS_CLIENT_CERT_FILE = optional(
    "tls-client-cert-file", "Certificate for outgoing connections, instead of tls-cert-file.", volatile=True
)
TLS_CLIENT_KEY_FILE = optional("tls-client-key-file", "Private key for tls-client-cert-file.", volatile=True)
TLS_CLIENT_KEY_FILE_PASS = optional(
    "tls-client-key-file-pass", "Passphrase of tls-client-key-file.", sensitive=True
)
TLS_DH_PARAMS_FILE = optional("tls-dh-params-file", "Diffie-Hellman parameters (PEM).", volatile=True)
TLS_CA_CERT_FILE = optional("tls-ca-cert-file", "CA certificates for verifying peers.", volatile=True)
TLS_CA_CERT_DIR = optional("tls-ca-cert-dir", "Directory of CA certificates, named by hash.", volatile=True)
TLS_PROTOCOLS = optional("tls-protocols", "Allowed TLS versions; the default is TLSv1.2 TLSv1.3.")
TLS_CIPHERS = optional("tls-ciphers", "Ciphers up to TLS 1.2, in OpenSSL's notation.")
TLS_CIPHERSUITES = optional("tls-ciphersuites", "Ciphers of TLS 1.3.", later=_NOT_IN_PYTHON)
TLS_PREFER_SERVER_CIPHERS = yes_no(
    "tls-prefer-server-ciphers", False, "Prefer the server's cipher order to the client's."
)
TLS_SESSION_CACHING = yes_no(
    "tls-session-caching",
    True,
    "Let clients resume sessions, saving half a handshake; with no, only TLS 1.2 resumes, by session ID.",
)
TLS_SESSION_CACHE_SIZE = integer(
    "tls-session-cache-size", 20480, "Sessions cached; 0: no limit.", later=_NOT_IN_PYTHON
)
TLS_SESSION_CACHE_TIMEOUT = integer(
    "tls-session-cache-timeout", 300, "Seconds a session is kept.", later=_NOT_IN_PYTHON
)

TABLE: tuple[Directive[Any], ...] = (
    *(value for value in globals().values() if isinstance(value, Directive)),
    *ignored.TABLE,
    *redis_modules.TABLE,
)

BY_NAME: dict[bytes, Directive[Any]] = {directive.name.encode(): directive for directive in TABLE}
BY_NAME |= {directive.alias.encode(): directive for directive in TABLE if directive.alias}

FT_CONFIG_NAMES = {
    b"DEFAULT_DIALECT": b"search-default-dialect",
    b"DEFAULT_SCORER": b"search-default-scorer",
    b"MINPREFIX": b"search-min-prefix",
    b"TIMEOUT": b"search-timeout",
    b"ON_TIMEOUT": b"search-on-timeout",
    b"MAXSEARCHRESULTS": b"search-max-search-results",
    b"MAXAGGREGATERESULTS": b"search-max-aggregate-results",
    b"CURSOR_MAX_IDLE": b"search-cursor-max-idle",
    b"INDEX_CURSOR_LIMIT": b"search-index-cursor-limit",
    b"MAXEXPANSIONS": b"search-max-prefix-expansions",
    b"MAXPREFIXEXPANSIONS": b"search-max-prefix-expansions",
}
"""The directives of search, by their names in FT.CONFIG."""
