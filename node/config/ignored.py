"""Directives of Redis and Valkey that have no effect on this server, each with the reason in `ignored`.

They are accepted and shown, so that a node starts with a Redis or Valkey configuration file. A value other
than the default gets a warning in the log and is listed in INFO. If a user would rely on a directive, say to
keep clients out or to keep keys, only its default is accepted (`only`).

Ignored directives whose value is still reported (`hz`) are in `node.config.table`.
"""

from typing import Any

from node.config.checks import only
from node.config.declare import choice, integer, memory, optional, text, yes_no
from node.config.directive import Directive
from node.config.kinds import LONG_MAX, MB, UINT_MAX

_ALLOCATOR = "Shoal has its own allocator and tables, which have no such settings"
_CRASHES = "a crash always ends with the same report, and by its signal"
_ALWAYS_LATER = "a replica always frees its old data incrementally"
_NO_MPTCP = "connections are plain TCP"
_NO_RDMA = "RDMA is not supported"
_NO_TEMPLATES = "templates are chosen automatically"
_ONE_SANDBOX = "scripts always have getfenv and setfenv, within their sandbox, and never newproxy"
_COPIED = "replies are always copied"
_SERVICE_MANAGER = "left to the service manager (systemd, container)"
_TESTING = "a testing aid of redis-server"

# --- Redis 7.2 and Valkey 8.0 -------------------------------------------------------------------------------

SOCKET_MARK_ID = integer(
    "socket-mark-id", 0, "Mark on sockets.", high=UINT_MAX, mutable=False, ignored="sockets are not marked"
)
SET_PROC_TITLE = yes_no(
    "set-proc-title", True, "Show the address in ps.", mutable=False, ignored="ps shows the command line"
)
PROC_TITLE_TEMPLATE = text(
    "proc-title-template",
    "{title} {listen-addr} {server-mode}",
    "Format of the process title.",
    ignored="ps shows the command line",
)
CRASH_MEMCHECK_ENABLED = yes_no(
    "crash-memcheck-enabled", True, "Test memory after crashes.", ignored=_CRASHES
)
USE_EXIT_ON_PANIC = yes_no(
    "use-exit-on-panic", False, "Exit rather than abort.", hidden=True, ignored=_CRASHES
)
IGNORE_WARNINGS = text(
    "ignore-warnings",
    "",
    "Warnings that should not prevent start-up.",
    ignored="system warnings never prevent start-up",
)
SERVER_CPULIST = optional(
    "server_cpulist", "CPUs of the server.", alias="server-cpulist", mutable=False, ignored=_SERVICE_MANAGER
)
BIO_CPULIST = optional(
    "bio_cpulist", "CPUs of threads.", alias="bio-cpulist", mutable=False, ignored=_SERVICE_MANAGER
)
AOF_REWRITE_CPULIST = optional(
    "aof_rewrite_cpulist",
    "CPUs of AOF rewrites.",
    alias="aof-rewrite-cpulist",
    mutable=False,
    ignored=_SERVICE_MANAGER,
)
BGSAVE_CPULIST = optional(
    "bgsave_cpulist", "CPUs of saves.", alias="bgsave-cpulist", mutable=False, ignored=_SERVICE_MANAGER
)
DYNAMIC_HZ = yes_no(
    "dynamic-hz", True, "More rounds with more clients.", ignored="clients are not polled by background work"
)
IO_THREADS_DO_READS = yes_no(
    "io-threads-do-reads",
    False,
    "Read in threads.",
    mutable=False,
    ignored="worker threads always read as well as write",
)
EVENTS_PER_IO_THREAD = integer(
    "events-per-io-thread",
    2,
    "Load at which I/O threads are used.",
    ignored="worker threads serve their clients at any load",
)
PREFETCH_BATCH_MAX_SIZE = integer(
    "prefetch-batch-max-size",
    16,
    "Keys prefetched together.",
    high=128,
    ignored="the batch size is always 16",
)
EXTENDED_REDIS_COMPATIBILITY = yes_no(
    "extended-redis-compatibility",
    False,
    "Answer as Redis would.",
    ignored="HELLO and INFO always report a compatible Redis version",
)
LOCALE_COLLATE = text(
    "locale-collate",
    "",
    "Locale for SORT ALPHA; empty is the environment's.",
    ignored="SORT ALPHA compares bytes, as in the C locale",
)
SANITIZE_DUMP_PAYLOAD = choice(
    "sanitize-dump-payload",
    ("no", "yes", "clients"),
    "no",
    "Check values that are loaded.",
    ignored="loaded values are always checked in full",
)
ACTIVEREHASHING = yes_no("activerehashing", True, "Rehash in the background.", ignored=_ALLOCATOR)
ACTIVE_DEFRAG_MAX_SCAN_FIELDS = integer(
    "active-defrag-max-scan-fields",
    1000,
    "Items moved at once.",
    low=1,
    high=LONG_MAX,
    ignored="every value is defragmented in slices, whatever its size",
)
JEMALLOC_BG_THREAD = yes_no("jemalloc-bg-thread", True, "Let jemalloc purge.", ignored=_ALLOCATOR)
RDB_DEL_SYNC_FILES = yes_no(
    "rdb-del-sync-files",
    False,
    "Delete snapshots written for a full sync.",
    ignored="a full sync leaves no file",
)
LOADING_PROCESS_EVENTS_INTERVAL_BYTES = integer(
    "loading-process-events-interval-bytes",
    2 * MB,
    "Bytes loaded between checks for client requests.",
    low=1024,
    hidden=True,
    ignored=_TESTING,
)
WATCHDOG_PERIOD = integer(
    "watchdog-period", 0, "Report slow event loop iterations.", hidden=True, ignored=_TESTING
)
REPLICA_LAZY_FLUSH = yes_no(
    "replica-lazy-flush",
    True,
    "Free a replica's old data in the background.",
    alias="slave-lazy-flush",
    ignored=_ALWAYS_LATER,
)
REPL_DISABLE_TCP_NODELAY = yes_no(
    "repl-disable-tcp-nodelay",
    False,
    "Fewer packets, more delay.",
    ignored="the changes of each event loop iteration are sent together",
)
DUAL_CHANNEL_REPLICATION_ENABLED = yes_no(
    "dual-channel-replication-enabled",
    False,
    "Snapshot and stream on two connections.",
    ignored="one connection carries both the snapshot and the stream",
)

# --- Redis 8.8 ----------------------------------------------------------------------------------------------

CLUSTER_COMPATIBILITY_SAMPLE_RATIO = integer(
    "cluster-compatibility-sample-ratio",
    0,
    "Percentage of commands checked for cluster compatibility.",
    high=100,
    ignored="INFO does not count commands that a cluster would refuse",
)
CLUSTER_SLOT_MIGRATION_WRITE_PAUSE_TIMEOUT = integer(
    "cluster-slot-migration-write-pause-timeout",
    10_000,
    "Longest write pause, in milliseconds.",
    high=LONG_MAX,
    ignored="use slot-migration-max-pause instead",
)
CLUSTER_SLOT_MIGRATION_MAX_ARCHIVED_TASKS = integer(
    "cluster-slot-migration-max-archived-tasks",
    32,
    "Finished migrations that are still listed.",
    low=1,
    hidden=True,
    ignored="use cluster-slot-migration-log-max-len instead",
)
LAZYEXPIRE_NESTED_ARBITRARY_KEYS = yes_no(
    "lazyexpire-nested-arbitrary-keys",
    True,
    "SCAN and RANDOMKEY remove expired keys in a transaction.",
    hidden=True,
    ignored="expired keys are removed wherever they are found",
)
LUA_ENABLE_DEPRECATED_API = yes_no(
    "lua-enable-deprecated-api",
    False,
    "Scripts have getfenv, setfenv and newproxy.",
    hidden=True,
    ignored=_ONE_SANDBOX,
)
REPL_RDB_CHANNEL = yes_no(
    "repl-rdb-channel",
    True,
    "Copy the data over a second connection.",
    hidden=True,
    ignored="a replica has one connection",
)
KEY_MEMORY_HISTOGRAMS = yes_no(
    "key-memory-histograms", False, "Count keys by size.", ignored="INFO keysizes counts keys by length"
)
LOOKAHEAD = integer(
    "lookahead", 16, "Commands read ahead.", low=1, ignored="all of a client's pending input is read"
)

# --- Redis 8.10 ---------------------------------------------------------------------------------------------

HASH_MIN_TEMPLATE_ENTRIES = integer(
    "hash-min-template-entries", 0, "Fewest fields for a template.", high=LONG_MAX, ignored=_NO_TEMPLATES
)
HASH_MAX_TEMPLATE_ENTRIES = integer(
    "hash-max-template-entries", 0, "Most fields for a template.", high=LONG_MAX, ignored=_NO_TEMPLATES
)
HASH_RDB_LOAD_MIN_TEMPLATE_ENTRIES = integer(
    "hash-rdb-load-min-template-entries", 0, "Fewest, when loading.", high=LONG_MAX, ignored=_NO_TEMPLATES
)
HASH_RDB_LOAD_MAX_TEMPLATE_ENTRIES = integer(
    "hash-rdb-load-max-template-entries", 0, "Most, when loading.", high=LONG_MAX, ignored=_NO_TEMPLATES
)
HASH_RDB_LOAD_TEMPLATE_DISASSEMBLY_THRESHOLD = integer(
    "hash-rdb-load-template-disassembly-threshold",
    0,
    "Fewest keys of a template.",
    high=LONG_MAX,
    ignored=_NO_TEMPLATES,
)
BACKUPDIRNAME = text("backupdirname", "backupdir", "Directory for BACKUP.", ignored="use ctl cluster backup")

# --- Valkey 9.1 ---------------------------------------------------------------------------------------------

CLUSTER_CONFIG_SAVE_BEHAVIOR = choice(
    "cluster-config-save-behavior",
    ("sync", "best-effort"),
    "sync",
    "Whether nodes.conf is synced to disk before a change takes effect.",
    ignored="votes and epochs are always synced first, and a node exits if it cannot write them",
)
CLUSTER_MESSAGE_GOSSIP_PERC = integer(
    "cluster-message-gossip-perc",
    10,
    "Percentage of nodes in a heartbeat's gossip section.",
    low=1,
    high=100,
    hidden=True,
    ignored="it is always 10 per cent",
)
DEBUG_CONTEXT = optional("debug-context", "Text for a crash report.", hidden=True, ignored=_CRASHES)
ENABLE_DEBUG_ASSERT = yes_no(
    "enable-debug-assert", False, "Run extra assertions.", hidden=True, ignored=_TESTING
)
IO_THREADS_ALWAYS_ACTIVE = yes_no(
    "io-threads-always-active", False, "Use I/O threads even without load.", hidden=True, ignored=_TESTING
)
LUA_ENABLE_INSECURE_API = yes_no(
    "lua-enable-insecure-api",
    False,
    "Scripts have getfenv, setfenv and newproxy.",
    hidden=True,
    ignored=_ONE_SANDBOX,
)
MIN_IO_THREADS_AVOID_COPY_REPLY = integer(
    "min-io-threads-avoid-copy-reply",
    7,
    "Minimum I/O threads for replies without copying.",
    hidden=True,
    ignored=_COPIED,
)
MIN_STRING_SIZE_AVOID_COPY_REPLY = integer(
    "min-string-size-avoid-copy-reply",
    16384,
    "Minimum string size for replies without copying.",
    hidden=True,
    ignored=_COPIED,
)
MIN_STRING_SIZE_AVOID_COPY_REPLY_THREADED = integer(
    "min-string-size-avoid-copy-reply-threaded",
    65536,
    "Minimum string size for replies without copying, with I/O threads.",
    hidden=True,
    ignored=_COPIED,
)
MPTCP = yes_no("mptcp", False, "Clients may use MPTCP.", mutable=False, ignored=_NO_MPTCP)
REPL_MPTCP = yes_no("repl-mptcp", False, "Replicate by MPTCP.", mutable=False, ignored=_NO_MPTCP)
RDMA_PORT = integer(
    "rdma-port", 0, "Port.", high=65535, check=only(0, f"{_NO_RDMA} here: leave it at 0"), ignored=_NO_RDMA
)
RDMA_BIND = optional("rdma-bind", "Addresses.", ignored=_NO_RDMA)
RDMA_COMPLETION_VECTOR = integer(
    "rdma-completion-vector", -1, "Completion vector.", low=-1, mutable=False, ignored=_NO_RDMA
)
RDMA_RX_SIZE = memory("rdma-rx-size", MB, "Receive buffer.", low=64 << 10, mutable=False, ignored=_NO_RDMA)
HASH_SEED = text(
    "hash-seed",
    "",
    "Seed that gives keys the same SCAN order on all nodes.",
    only("", "each node has its own SCAN order here: leave it empty, and finish each SCAN on the same node"),
    mutable=False,
    ignored="each node has its own SCAN order",
)
SEARCH_MAX_PREFIX_EXPANSIONS = integer(
    "search-max-prefix-expansions",
    200,
    "Most terms that a prefix stands for.",
    low=1,
    ignored="a prefix matches all terms that start with it",
)
TABLE: tuple[Directive[Any], ...] = tuple(
    value for value in globals().values() if isinstance(value, Directive)
)
