"""Network."""

from node.config.declare import integer, memory, memory_or_percent, octal, optional, special, yes_no
from node.config.kinds import MB, UINT_MAX
from node.config.special_kinds import Addresses, BufferLimit, OutputBufferLimits, OutputBufferLimitsKind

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
    "Memory of all clients' buffers, beyond which the largest waits or is disconnected; 0: what is free.",
)
