"""Persistence."""

from node.config import checks
from node.config.declare import choice, integer, memory, special, text, yes_no
from node.config.kinds import INT_MAX, LONG_MAX, MB
from node.config.special_kinds import SavePoint, SavePoints

CACHE = yes_no(
    "cache",
    False,
    "Acknowledge writes at once, with Redis's defaults for persistence. CONFIG SET also changes appendonly"
    " and appendfsync (Shoal's own).",
    deny_loading=True,
)
SAVE = special(
    "save",
    SavePoints(),
    (SavePoint(3600, 1), SavePoint(300, 100), SavePoint(60, 10000)),
    "When to save a snapshot automatically. The default applies only to a cache.",
    volatile=True,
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
