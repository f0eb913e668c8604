"""Commands that are not about data. Their replies differ between servers, so they only have to leave a node
alive. No argument names a host, a port or a path, and none locks the default user out.
"""

from random_commands import scripts
from random_commands.values import MAX, Source, Values, either, one_of

NOT_SENT = {
    "cluster|meet": "connects to another server",
    "debug": "crashes or stalls the node on purpose, and the table does not describe its arguments",
    "failover": "connects to a replica",
    "migrate": "connects to another server",
    "module|load": "runs a file",
    "module|loadex": "runs a file",
    "pfselftest": "takes seconds, and has no arguments",
    "replicaof": "connects to another server",
    "shutdown": "ends the node",
    "slaveof": "connects to another server",
}

_DIRECTIVES = one_of(
    *("notify-keyspace-events", "maxmemory-policy", "maxmemory-samples", "lfu-log-factor", "lfu-decay-time"),
    *("slowlog-log-slower-than", "slowlog-max-len", "latency-monitor-threshold", "latency-tracking", "hz"),
    *("tracking-table-max-keys", "acllog-max-len", "lazyfree-lazy-user-del", "lazyfree-lazy-expire"),
    *("rdbcompression", "active-expire-effort", "cluster-slot-stats-enabled", "repl-backlog-size"),
    edges=("", "nothing", "databases"),
)
_SETTINGS = one_of("yes", "no", "KEA", "Exm", "allkeys-lfu", "volatile-ttl", "noeviction", "1mb", 0, 1, 10)
_RULES = one_of(
    *(
        "on",
        "on",
        "off",
        "nopass",
        ">secret",
        "<secret",
        "+@all",
        "+@all",
        "-@write",
        "+get",
        "-set",
        "reset",
    ),
    *(
        "~*",
        "~list:*",
        "%R~*",
        "%W~set:*",
        "&*",
        "&a*",
        "resetkeys",
        "resetchannels",
        "+client|id",
        "+select|0",
    ),
    *("(+@read ~*)", "clearselectors", "db=0,1", "alldbs", "resetdbs"),
    edges=("", "(", ")", "+", "+@", "%~", "#x", "!x", "db=", "db=-1", "+get|", "|"),
)
_COMMANDS = one_of(
    "get", "set", "eval", "sort", "xread", "zunion", "client", "client|id", edges=("", "|", "x")
)
_CHANNELS = one_of(
    "a", "b", "__redis__:invalidate", "__keyevent@0__:del", "__keyspace@0__:list:0", edges=("",)
)
_SLOTS = one_of(0, 1, 2, 100, 16_383, edges=(-1, 16_384, "x", MAX))
_SCRIPTS = one_of(
    *scripts.SCRIPTS,
    *(
        "return {KEYS, ARGV}",
        "error(ARGV[1])",
        "return cjson.decode(ARGV[1])",
        "return cmsgpack.unpack(ARGV[1])",
    ),
    edges=("", "(", "#!lua flags=x\n", "#!"),
)

SOURCES: list[tuple[str, str, Source]] = [
    # As in sources.py.
    ("config|set", "parameter", _DIRECTIVES),
    ("config|set", "value", either(_SETTINGS, _SETTINGS, Values.integer)),
    ("config|get", "parameter", one_of("*", "max*", "hz", "[", "")),
    ("client|pause wait waitaof", "timeout", one_of(1, edges=(-1, "x"))),
    ("acl|setuser", "rule", _RULES),
    ("*", "username not-username", one_of("alice", "bob", edges=("", "a b", b"a\x00"))),
    ("*", "password", one_of("secret", edges=("",))),
    ("*", "command command-name", _COMMANDS),
    ("*", "category", one_of("read", "stream", edges=("", "x"))),
    ("*", "channel shardchannel", _CHANNELS),
    ("*", "client-id not-client-id", Values.client_id),
    ("*", "slot start-slot end-slot startslot endslot", _SLOTS),
    ("*", "node-id importing migrating node task-id", one_of("0" * 40, edges=("", "x"))),
    ("*", "script", _SCRIPTS),
    ("*", "sha1", one_of(*scripts.DIGESTS, edges=("", "0" * 40))),
    ("*", "function", one_of("run", "read", edges=("", "x"))),
    ("*", "function-code", one_of(scripts.LIBRARY, edges=("", "#!lua name=x\n", "#!lua name=x\nerror()"))),
    ("*", "library-name library-name-pattern", one_of("random", "*", edges=("", "["))),
    ("*", "section", one_of("all", "everything", "keysizes", "keyspace", "commandstats", edges=("", "x"))),
    ("*", "event", one_of("command", "fork", edges=("",))),
    ("*", "metric", one_of("key-count", "cpu-usec", "memory-bytes", edges=("x",))),
    ("*", "capability capa not-capa", one_of("redirect", "r", edges=("", "x"))),
    ("hotkeys|start", "count", one_of(1, 2, edges=(0, -1, MAX))),
    ("lolwut", "version", one_of(5, 6, 8, edges=(-1, "x"))),
    ("psync", "replicationid", one_of("?", "0" * 40)),
]
