"""CLUSTER subcommands that change the cluster. Arguments are checked here; the gossip core has the rules.
SETSLOT has a file of its own.

Source: https://redis.io/commands/?group=cluster
"""

from gossip.admin_options import FailoverMode
from gossip.slots import SLOT_COUNT, SlotSet
from node.base.errors import CommandError
from node.base.faults import FOR_MS_MAX, Faults
from node.base.integers import parse_integer
from node.client.blocks import Block
from node.client.client import Client
from node.client.origin import author_of
from node.client.registry import Clients
from node.commands.cluster_access import ClusterAccess
from node.config.table import CLUSTER_ARCHIVED_UNTIL, CLUSTER_LAST_BACKUP
from node.observe.log import Log
from node.registry.args import SYNTAX, integer, within
from node.registry.spec import ADMIN, LOADING, NO_ASYNC_LOADING, NOSCRIPT, STALE, Route, command
from node.resp import encode
from node.resp.encode import OK, bulk, bulks, simple
from node.search.service import Search

ADMINISTRATION = ADMIN | STALE | NO_ASYNC_LOADING
BUS_PORT_OFFSET = 10_000
_VOTERS_POLL_MS = 20
_BY_RANGE = "O(N), N: slots"


def slot_argument(text: bytes) -> int:
    """A slot number. Raises CommandError."""
    slot = parse_integer(text)
    if slot is None or not 0 <= slot < SLOT_COUNT:
        raise CommandError(b"ERR Invalid or out of range slot")
    return slot


def node_argument(text: bytes) -> str:
    """A node id in the form that the core looks up; a malformed id is simply an unknown node."""
    return text.decode("latin-1")


def _ranges(argv: list[bytes]) -> list[int]:
    """The slots in the ranges that follow the subcommand. Raises CommandError."""
    if len(argv) % 2:
        name = b"|".join(argv[:2]).lower()
        raise CommandError(b"ERR wrong number of arguments for '%b' command" % name)
    return read_ranges(argv, 2)


def read_ranges(argv: list[bytes], start: int) -> list[int]:
    """Slots of `<first> <last>` pairs from `start` on. Raises CommandError."""
    slots: list[int] = []
    for position in range(start, len(argv), 2):
        first, last = slot_argument(argv[position]), slot_argument(argv[position + 1])
        if first > last:
            raise CommandError(b"ERR start slot number %d is greater than end slot number %d" % (first, last))
        slots += range(first, last + 1)
    return slots


@command(
    b"CLUSTER|MEET", arity=-4, group="cluster", since="3.0.0", flags=ADMINISTRATION, complexity="O(1)",
    needs=ClusterAccess, route=Route.CLUSTER_ONLY,
)  # fmt: skip
def meet(access: ClusterAccess, _client: Client, argv: list[bytes]) -> bytes:
    """Introduces this node to the one at an address."""
    cluster = access.cluster
    if len(argv) > 5:
        raise CommandError(b"ERR wrong number of arguments for 'cluster|meet' command")
    port = parse_integer(argv[3])
    if port is None:
        raise CommandError(b"ERR Invalid base port specified: %b" % argv[3])
    bus_port: int | None = port + BUS_PORT_OFFSET
    if len(argv) == 5:
        bus_port = parse_integer(argv[4])
    if bus_port is None:
        raise CommandError(b"ERR Invalid bus port specified: %b" % argv[4])
    host, to = argv[2].decode("latin-1"), bus_port
    cluster.order(lambda core, now_ms: core.meet(host, port, to, now_ms))
    return OK


@command(
    b"CLUSTER|FORGET", arity=3, group="cluster", since="3.0.0", flags=ADMINISTRATION, complexity="O(1)",
    needs=(ClusterAccess, Clients), route=Route.CLUSTER_ONLY,
)  # fmt: skip
def forget(access: ClusterAccess, clients: Clients, client: Client, argv: list[bytes]) -> bytes | Block:
    """Makes this node forget another node, and ignore it for a while. A named voter is replaced first."""
    cluster, node = access.cluster, node_argument(argv[2])
    if client.may_block and cluster.order(lambda core, now_ms: core.release_voter(node, now_ms)):
        return clients.retry_after(_VOTERS_POLL_MS, client, argv)
    cluster.order(lambda core, now_ms: core.forget(node, now_ms))
    return OK


@command(
    b"CLUSTER|REPLICATE", arity=-3, group="cluster", since="3.0.0", flags=ADMINISTRATION, complexity="O(1)",
    needs=ClusterAccess, route=Route.CLUSTER_ONLY,
)  # fmt: skip
def replicate(access: ClusterAccess, _client: Client, argv: list[bytes]) -> bytes:
    """Makes this node a replica of a primary, or with NO ONE an empty primary."""
    cluster = access.cluster
    if len(argv) == 3:
        cluster.order(lambda core, now_ms: core.replicate(node_argument(argv[2]), now_ms))
    elif len(argv) == 4 and (argv[2].upper(), argv[3].upper()) == (b"NO", b"ONE"):
        cluster.order(lambda core, now_ms: core.replicate_no_one(now_ms))
    else:
        raise CommandError(
            b"ERR unknown subcommand or wrong number of arguments for '%b'. Try CLUSTER HELP." % argv[1]
        )
    return OK


@command(
    b"CLUSTER|FAILOVER", arity=-2, group="cluster", since="3.0.0", flags=ADMINISTRATION, complexity="O(1)",
    needs=(ClusterAccess, Log), route=Route.CLUSTER_ONLY,
)  # fmt: skip
def failover(access: ClusterAccess, log: Log, client: Client, argv: list[bytes]) -> bytes:
    """Lets this replica take the place of its primary."""
    cluster = access.cluster
    mode = FailoverMode.NORMAL
    args = argv[2:]
    if args and args[0].upper() in (b"FORCE", b"TAKEOVER"):
        mode = FailoverMode(args.pop(0).upper().decode())
    if client.from_primary and len(args) == 2 and args[0].upper() == b"REPLICAID":
        # The primary is shutting down and names the replica that takes over: see Replication.hand_over.
        if args.pop().decode("latin-1") != cluster.core.state.me.node_id:
            return OK
        args.clear()
    if args:
        raise CommandError(SYNTAX)
    cluster.audit.failover_requested("the primary's shutdown" if client.from_primary else author_of(client))
    try:
        cluster.order(lambda core, now_ms: core.failover(mode, now_ms, may_lose=not client.from_primary))
    except CommandError as refused:
        cluster.audit.failover_refused()
        if not client.from_primary:
            raise
        log.warning(
            f"Cannot start the failover that the primary requested: {refused.text.decode()}"
        )  # others may still be elected
    return OK


@command(
    b"CLUSTER|RESET", arity=-2, group="cluster", since="3.0.0", flags=ADMIN | STALE | NOSCRIPT,
    complexity="O(N), N: nodes",
    needs=(ClusterAccess, Search), route=Route.CLUSTER_ONLY,
)  # fmt: skip
def reset(access: ClusterAccess, search: Search, client: Client, argv: list[bytes]) -> bytes | Block:
    """Makes this node forget its cluster, and with HARD its ID and epochs."""
    cluster = access.cluster
    wanted = argv[2].upper() if len(argv) > 2 else b"SOFT"
    if len(argv) > 3 or wanted not in (b"HARD", b"SOFT"):
        raise CommandError(SYNTAX)
    if held := access.migrations.transactions.hold_reset(client):
        return held
    cluster.order(lambda core, now_ms: core.reset(now_ms, hard=wanted == b"HARD"))
    access.config.store(CLUSTER_LAST_BACKUP, ())
    access.config.store(CLUSTER_ARCHIVED_UNTIL, 0)
    access.settings.keys.forget()
    if search.catalog and search.exchange is not None:
        search.exchange().forget()
    return OK


@command(
    b"CLUSTER|ADDSLOTS", arity=-3, group="cluster", since="3.0.0", flags=ADMINISTRATION,
    complexity="O(N), N: slots", needs=ClusterAccess, route=Route.CLUSTER_ONLY,
)  # fmt: skip
def addslots(access: ClusterAccess, _client: Client, argv: list[bytes]) -> bytes:
    """Makes this node the owner of slots that have none."""
    access.require()
    slots = [slot_argument(text) for text in argv[2:]]
    access.cluster.order(lambda core, now_ms: core.add_slots(slots, now_ms))
    return OK


@command(
    b"CLUSTER|ADDSLOTSRANGE", arity=-4, group="cluster", since="7.0.0", flags=ADMINISTRATION,
    complexity=_BY_RANGE, needs=ClusterAccess, route=Route.CLUSTER_ONLY,
)  # fmt: skip
def addslotsrange(access: ClusterAccess, _client: Client, argv: list[bytes]) -> bytes:
    """Makes this node the owner of ranges of slots that have none."""
    access.require()
    slots = _ranges(argv)
    access.cluster.order(lambda core, now_ms: core.add_slots(slots, now_ms))
    return OK


@command(
    b"CLUSTER|DELSLOTS", arity=-3, group="cluster", since="3.0.0", flags=ADMINISTRATION,
    complexity="O(N), N: slots", needs=ClusterAccess, route=Route.CLUSTER_ONLY,
)  # fmt: skip
def delslots(access: ClusterAccess, client: Client, argv: list[bytes]) -> bytes | Block:
    """Makes this node forget who owns some slots."""
    access.require()
    return _delete_slots(access, client, [slot_argument(text) for text in argv[2:]])


@command(
    b"CLUSTER|DELSLOTSRANGE", arity=-4, group="cluster", since="7.0.0", flags=ADMINISTRATION,
    complexity=_BY_RANGE, needs=ClusterAccess, route=Route.CLUSTER_ONLY,
)  # fmt: skip
def delslotsrange(access: ClusterAccess, client: Client, argv: list[bytes]) -> bytes | Block:
    """Makes this node forget who owns ranges of slots."""
    access.require()
    return _delete_slots(access, client, _ranges(argv))


def _delete_slots(access: ClusterAccess, client: Client, slots: list[int]) -> bytes | Block:
    if held := access.migrations.transactions.hold_removal(client, SlotSet(slots)):
        return held
    access.cluster.order(lambda core, now_ms: core.del_slots(slots, now_ms))
    return OK


@command(
    b"CLUSTER|FLUSHSLOTS", arity=2, group="cluster", since="3.0.0", flags=ADMINISTRATION, complexity="O(1)",
    needs=ClusterAccess, route=Route.CLUSTER_ONLY,
)  # fmt: skip
def flushslots(access: ClusterAccess, client: Client, _argv: list[bytes]) -> bytes | Block:
    """Gives up all slots of this node, which must have no keys."""
    if held := access.migrations.transactions.hold_removal(client, access.cluster.core.state.me.slots):
        return held
    access.cluster.order(lambda core, now_ms: core.flush_slots(now_ms))
    return OK


@command(
    b"CLUSTER|BUMPEPOCH", arity=2, group="cluster", since="3.0.0", flags=ADMINISTRATION, complexity="O(1)",
    tips=["nondeterministic_output"], needs=ClusterAccess, route=Route.CLUSTER_ONLY,
)  # fmt: skip
def bumpepoch(access: ClusterAccess, _client: Client, _argv: list[bytes]) -> bytes:
    """Gives this node the highest config epoch, without asking the others."""
    bumped, epoch = access.cluster.order(lambda core, now_ms: core.bump_epoch(now_ms))
    return simple(b"%b %d" % (b"BUMPED" if bumped else b"STILL", epoch))


@command(
    b"CLUSTER|SET-CONFIG-EPOCH", arity=3, group="cluster", since="3.0.0", flags=ADMINISTRATION,
    complexity="O(1)", needs=ClusterAccess, route=Route.CLUSTER_ONLY,
)  # fmt: skip
def set_config_epoch(access: ClusterAccess, _client: Client, argv: list[bytes]) -> bytes:
    """Gives a node that knows no others its first config epoch."""
    cluster = access.cluster
    epoch = integer(argv[2])
    cluster.order(lambda core, now_ms: core.set_config_epoch(epoch, now_ms))
    return OK


@command(
    b"CLUSTER|VOTERS", arity=-2, group="cluster", since="9.0.0", flags=ADMINISTRATION,
    complexity="O(N), N: nodes", tips=["nondeterministic_output"], needs=ClusterAccess,
    route=Route.CLUSTER_ONLY,
)  # fmt: skip
def voters(access: ClusterAccess, client: Client, argv: list[bytes]) -> bytes:
    """Returns or changes the nodes that vote in failovers; without IDs, the primaries do."""
    cluster = access.cluster
    if len(argv) == 2:
        voter_set, upcoming = cluster.core.state.voter_set, cluster.core.next_voters
        fields = {
            b"version": encode.integer(voter_set.version),
            b"voters": _node_ids(voter_set.current),
            b"next": client.reply.optional(None) if upcoming is None else _node_ids(upcoming),
        }
        return client.reply.map([(bulk(name), value) for name, value in fields.items()])
    action, arguments = argv[2].upper(), [node_argument(each) for each in argv[3:]]
    if action == b"SET" and arguments:
        version = integer(argv[3])
        cluster.order(lambda core, now_ms: core.set_voters(version, arguments[1:], now_ms))
    elif action == b"FORCE":
        cluster.order(lambda core, now_ms: core.force_voters(arguments, now_ms))
    else:
        raise CommandError(SYNTAX)
    return OK


def _node_ids(ids: frozenset[str]) -> bytes:
    return bulks(each.encode() for each in sorted(ids))


@command(
    b"CLUSTER|SAVECONFIG", arity=2, group="cluster", since="3.0.0", flags=ADMINISTRATION, complexity="O(1)",
    needs=ClusterAccess, route=Route.CLUSTER_ONLY,
)  # fmt: skip
def saveconfig(access: ClusterAccess, _client: Client, _argv: list[bytes]) -> bytes:
    """Writes nodes.conf now."""
    access.cluster.order(lambda core, now_ms: core.save_config(now_ms))
    return OK


@command(
    b"CLUSTER|LEAVE-PROXY-PORT", arity=3, group="cluster", since="9.0.0", route=Route.CLUSTER_ONLY,
    flags=ADMIN | NOSCRIPT | LOADING | STALE, complexity="O(N), N: clients", needs=(ClusterAccess, Faults),
)  # fmt: skip
def leave_proxy_port(access: ClusterAccess, faults: Faults, _client: Client, argv: list[bytes]) -> bytes:
    """Takes this node off a shared proxy port for a time, and closes its clients there."""
    access.require()
    faults.leave_port(within(argv[2], 0, FOR_MS_MAX, b"ERR the time must be 0 to %d ms" % FOR_MS_MAX))
    return OK
