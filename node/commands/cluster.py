"""Read-only CLUSTER subcommands, READONLY, READWRITE and ASKING. For changes, see cluster_admin.py.

Source: https://redis.io/commands/?group=cluster
"""

from gossip.slots import SLOT_COUNT
from node.base.errors import CommandError
from node.client.blocks import Block
from node.client.client import Client
from node.commands.cluster_access import ClusterAccess
from node.engine.core.crc16 import key_slot
from node.registry.args import integer
from node.registry.help import help_reply
from node.registry.spec import ADMIN, FAST, LOADING, STALE, Route, Trait, command, container
from node.resp.encode import OK, bulk, bulks
from node.resp.encode import integer as number

ANY_TIME = LOADING | STALE

container(b"CLUSTER", group="cluster", since="3.0.0", summary="Commands that inspect and manage the cluster.")

_HELP = (
    "ADDSLOTS <slot> [<slot> ...]", "    Assign slots to this node.",
    "ADDSLOTSRANGE <first> <last> [<first> <last> ...]", "    Assign ranges of slots to this node.",
    "CANCELSLOTMIGRATIONS [ALL]", "    Cancel all outgoing atomic slot migrations.",
    "AUDIT", "    The latest changes that this node has recorded, and their authors.",
    "BUMPEPOCH", "    Give this node a new config epoch, higher than all others.",
    "COUNT-FAILURE-REPORTS <node-id>", "    How many voters report the node as failing.",
    "COUNTKEYSINSLOT <slot>", "    How many keys this node has in the slot.",
    "DELSLOTS <slot> [<slot> ...]", "    Unassign slots, in this node's view.",
    "DELSLOTSRANGE <first> <last> [<first> <last> ...]", "    Unassign ranges of slots, in this node's view.",
    "FAILOVER [FORCE|TAKEOVER]", "    Make this replica the primary of its shard.",
    "FLUSHSLOT <slot> [ASYNC|SYNC]", "    Remove all keys of a slot from this node.",
    "FLUSHSLOTS", "    Unassign all slots of this node; it must be empty.",
    "FORGET <node-id>", "    Remove a node from this node's view.",
    "GETKEYSINSLOT <slot> <count>", "    Up to <count> keys of the slot.",
    "GETSLOTMIGRATIONS", "    Atomic migrations of slots from and to this node.",
    "INFO", "    The state of the cluster and counters of the bus.",
    "KEY [<key>]", "    The cluster's secret key; or give it to a node that is about to join.",
    "KEYSLOT <key>", "    The slot of a key.",
    "LEAVE-PROXY-PORT <ms>", "    Leave a shared proxy port for this time, and close its clients; 0 returns.",
    "LINKS", "    The bus links of this node.",
    "MEET <ip> <port> [<bus-port>]", "    Join this node to another node's cluster.",
    "MIGRATESLOTS SLOTSRANGE <first> <last> [<first> <last> ...] NODE <node-id> [SLOTSRANGE ...]",
    "    Move slots with their keys to another node atomically.",
    "MIGRATION (IMPORT <first> <last> [<first> <last> ...]|STATUS (ID <id>|ALL)|CANCEL (ID <id>|ALL))",
    "    Import slots with their keys from their owner atomically, as Redis 8 does.",
    "MYID", "    The id of this node.",
    "MYSHARDID", "    The id of this node's shard.",
    "NODES", "    One line for each node, as this node sees it.",
    "REPLICAS <node-id>", "    The replicas of a primary.",
    "REPLICATE (<node-id>|NO ONE)", "    Make this node a replica of <node-id>, or an empty primary.",
    "RESET [HARD|SOFT]", "    Leave the cluster; HARD also resets the node id and the epochs.",
    "SAVECONFIG", "    Write nodes.conf.",
    "SET-CONFIG-EPOCH <epoch>", "    Give a new node its config epoch.",
    "SETSLOT <slot> (IMPORTING|MIGRATING|NODE <node-id>|STABLE) [TIMEOUT <ms>]",
    "    Set a slot's state, on the replicas first; fail if they do not acknowledge in time (default: 2 s).",
    "SHARDS", "    The shards with their slots and nodes.",
    "SHARE (ACL SETUSER|ACL DELUSER|CONFIG SET) <arg> [<arg> ...]", "    Run it for the whole cluster.",
    "SHARED", "    The users and directives that the cluster shares, and whether this node has the same.",
    "SLOTS", "    Ranges of slots with the nodes that serve them.",
    "SLOT-STATS (SLOTSRANGE <first> <last>|ORDERBY <metric> [LIMIT <n>] [ASC|DESC])", "    Counters by slot.",
    "UNSHARE (USER|DIRECTIVE) <name>", "    Leave it to each node's own files, from their next start.",
    "VOTERS [SET <version> [<node-id> ...]|FORCE [<node-id> ...]]",
    "    Show or change the nodes that vote; without ids, the primaries do. FORCE needs no majority.",
)  # fmt: skip


@command(
    b"CLUSTER|HELP", arity=2, group="cluster", since="5.0.0", flags=ANY_TIME, complexity="O(1)",
    route=Route.CLUSTER_ONLY,
)  # fmt: skip
def help_(_client: Client, _argv: list[bytes]) -> bytes:
    """Lists the subcommands."""
    return help_reply("CLUSTER", _HELP)


@command(
    b"CLUSTER|INFO", arity=2, group="cluster", since="3.0.0", flags=ANY_TIME, complexity="O(1)",
    tips=["nondeterministic_output"], needs=ClusterAccess, route=Route.SESSION, traits=Trait.QUIET,
)  # fmt: skip
def info(access: ClusterAccess, client: Client, _argv: list[bytes]) -> bytes:
    """Returns the state of the cluster and its counters, as this node sees them."""
    return access.replies.info(client)


@command(
    b"CLUSTER|NODES", arity=2, group="cluster", since="3.0.0", flags=ANY_TIME,
    complexity="O(N), N: nodes",
    tips=["nondeterministic_output"], needs=ClusterAccess, route=Route.SESSION, traits=Trait.QUIET,
)  # fmt: skip
def nodes(access: ClusterAccess, client: Client, _argv: list[bytes]) -> bytes:
    """Returns a line for each known node: address, role, epoch and slots."""
    return access.replies.nodes(client)


@command(
    b"CLUSTER|MYID", arity=2, group="cluster", since="3.0.0", flags=ANY_TIME, complexity="O(1)",
    needs=ClusterAccess, route=Route.SESSION, traits=Trait.QUIET | Trait.RUNS_IN_WORKER,
)  # fmt: skip
def myid(access: ClusterAccess, _client: Client, _argv: list[bytes]) -> bytes:
    """Returns this node's ID."""
    return bulk(access.cluster.core.state.me.node_id.encode())


@command(
    b"CLUSTER|MYSHARDID", arity=2, group="cluster", since="7.2.0", flags=ANY_TIME, complexity="O(1)",
    tips=["nondeterministic_output"], needs=ClusterAccess, route=Route.CLUSTER_ONLY,
)  # fmt: skip
def myshardid(access: ClusterAccess, _client: Client, _argv: list[bytes]) -> bytes:
    """Returns the ID that this node shares with its primary or its replicas."""
    return bulk(access.cluster.core.state.me.shard_id.encode())


@command(
    b"CLUSTER|SLOTS", arity=2, group="cluster", since="3.0.0", flags=ANY_TIME,
    complexity="O(N), N: nodes",
    tips=["nondeterministic_output"], needs=ClusterAccess, route=Route.SESSION,
    traits=Trait.QUIET | Trait.RUNS_IN_WORKER,
)  # fmt: skip
def slots(access: ClusterAccess, client: Client, _argv: list[bytes]) -> bytes:
    """Returns each range of slots with the nodes that serve it."""
    return access.replies.slots(client)


@command(
    b"CLUSTER|SHARDS", arity=2, group="cluster", since="7.0.0", flags=ANY_TIME,
    complexity="O(N), N: nodes",
    tips=["nondeterministic_output"], needs=ClusterAccess, route=Route.SESSION,
    traits=Trait.QUIET | Trait.RUNS_IN_WORKER,
)  # fmt: skip
def shards(access: ClusterAccess, client: Client, _argv: list[bytes]) -> bytes:
    """Returns each shard with its slots and its nodes."""
    return access.replies.shards(client)


@command(
    b"CLUSTER|LINKS", arity=2, group="cluster", since="7.0.0", flags=LOADING | STALE,
    complexity="O(N), N: nodes",
    tips=["nondeterministic_output"], needs=ClusterAccess, route=Route.CLUSTER_ONLY, traits=Trait.QUIET,
)  # fmt: skip
def links(access: ClusterAccess, client: Client, _argv: list[bytes]) -> bytes:
    """Returns this node's connections on the bus, with their buffers."""
    return access.replies.links(client)


@command(
    b"CLUSTER|KEYSLOT", arity=3, group="cluster", since="3.0.0", flags=LOADING | STALE,
    complexity="O(N), N: bytes of the key", needs=ClusterAccess, route=Route.CLUSTER_ONLY, traits=Trait.QUIET,
)  # fmt: skip
def keyslot(access: ClusterAccess, _client: Client, argv: list[bytes]) -> bytes:
    """Returns the slot that a key belongs to."""
    access.require()
    return number(key_slot(argv[2]))


@command(
    b"CLUSTER|COUNTKEYSINSLOT", arity=3, group="cluster", since="3.0.0", flags=STALE, complexity="O(1)",
    needs=ClusterAccess, route=Route.CLUSTER_ONLY, traits=Trait.QUIET,
)  # fmt: skip
def countkeysinslot(access: ClusterAccess, client: Client, argv: list[bytes]) -> bytes:
    """Returns the number of keys in a hash slot, of the selected database."""
    access.require()
    slot = integer(argv[2])
    if not 0 <= slot < SLOT_COUNT:
        raise CommandError(b"ERR Invalid slot")
    if not (count := client.db.slot_count(slot)):
        _require_unreserved(access, slot)
    return number(count)


def _require_unreserved(access: ClusterAccess, slot: int) -> None:
    """A tool hands an empty slot over. Outside a transaction, the request has waited for reservations."""
    if access.cluster.router.may_get_keys(slot):
        raise CommandError(b"TRYAGAIN A transaction has reserved the slot")


@command(
    b"CLUSTER|GETKEYSINSLOT", arity=4, group="cluster", since="3.0.0", flags=STALE,
    complexity="O(N), N: keys returned",
    tips=["nondeterministic_output"], needs=ClusterAccess, route=Route.CLUSTER_ONLY,
)  # fmt: skip
def getkeysinslot(access: ClusterAccess, client: Client, argv: list[bytes]) -> bytes | Block:
    """Returns the key names in a hash slot, of the selected database."""
    access.require()
    slot, limit = integer(argv[2]), integer(argv[3])
    if not 0 <= slot < SLOT_COUNT or limit < 0:
        raise CommandError(b"ERR Invalid slot or number of keys")
    if keys := client.db.slot_keys(slot, limit):
        return bulks(keys)
    _require_unreserved(access, slot)
    migrations = access.migrations
    return migrations.transactions.hold_report(client, slot) or migrations.key_moves.report_empty(
        client, slot
    )


def _replicas(access: ClusterAccess, client: Client, argv: list[bytes]) -> bytes:
    return access.replies.replicas(client, argv[2])


@command(
    b"CLUSTER|REPLICAS", arity=3, group="cluster", since="5.0.0", flags=ADMIN | LOADING | STALE,
    complexity="O(N), N: replicas",
    tips=["nondeterministic_output"], needs=ClusterAccess, route=Route.CLUSTER_ONLY,
)  # fmt: skip
def replicas(access: ClusterAccess, client: Client, argv: list[bytes]) -> bytes:
    """Returns the lines of CLUSTER NODES for the replicas of a primary."""
    return _replicas(access, client, argv)


@command(
    b"CLUSTER|SLAVES", arity=3, group="cluster", since="3.0.0", flags=ADMIN | LOADING | STALE,
    complexity="O(N), N: replicas",
    tips=["nondeterministic_output"], needs=ClusterAccess,
    deprecated_since="5.0.0", replaced_by="`CLUSTER REPLICAS`", route=Route.CLUSTER_ONLY,
)  # fmt: skip
def slaves(access: ClusterAccess, client: Client, argv: list[bytes]) -> bytes:
    """Returns the lines of CLUSTER NODES for the replicas of a primary."""
    return _replicas(access, client, argv)


@command(
    b"CLUSTER|COUNT-FAILURE-REPORTS", arity=3, group="cluster", since="3.0.0", flags=ADMIN | LOADING | STALE,
    complexity="O(N), N: reports",
    tips=["nondeterministic_output"], needs=ClusterAccess, route=Route.CLUSTER_ONLY,
)  # fmt: skip
def count_failure_reports(access: ClusterAccess, _client: Client, argv: list[bytes]) -> bytes:
    """Returns how many primaries have recently reported a node as failing."""
    node_id = argv[2].decode("latin-1")
    return number(access.cluster.order(lambda core, now_ms: core.count_failure_reports(node_id, now_ms)))


@command(
    b"READONLY", arity=1, group="cluster", since="3.0.0", flags=ANY_TIME | FAST, complexity="O(1)",
    categories=["connection"], needs=ClusterAccess, route=Route.SESSION,
    traits=Trait.QUIET | Trait.RUNS_IN_WORKER,
)  # fmt: skip
def readonly(access: ClusterAccess, client: Client, _argv: list[bytes]) -> bytes:
    """Lets this client read from a replica instead of being redirected."""
    if not _stands_alone(access, client):
        client.served = access.cluster.router.served_readonly
    client.readonly = True
    return OK


@command(
    b"READWRITE", arity=1, group="cluster", since="3.0.0", flags=ANY_TIME | FAST, complexity="O(1)",
    categories=["connection"], needs=ClusterAccess, route=Route.SESSION,
    traits=Trait.QUIET | Trait.RUNS_IN_WORKER,
)  # fmt: skip
def readwrite(access: ClusterAccess, client: Client, _argv: list[bytes]) -> bytes:
    """Enables read-write queries for a connection to a Redis Cluster replica node."""
    if not _stands_alone(access, client):
        client.served = access.cluster.router.served
    client.readonly = False
    return OK


def _stands_alone(access: ClusterAccess, client: Client) -> bool:
    """Outside a cluster, a replica also offers reads to a client that accepts redirects (Valkey 8)."""
    return access.installed is None and client.follows_redirects


@command(
    b"ASKING", arity=1, group="cluster", since="3.0.0", flags=FAST, complexity="O(1)",
    categories=["connection"], needs=ClusterAccess, route=Route.CLUSTER_ONLY,
    traits=Trait.QUIET | Trait.RUNS_IN_WORKER,
)  # fmt: skip
def asking(access: ClusterAccess, client: Client, _argv: list[bytes]) -> bytes:
    """Lets the next request use a slot that this node is still importing."""
    access.require()
    client.asking = True
    return OK
