"""CLUSTER MIGRATESLOTS and related subcommands: atomic slot migration.

Source: https://valkey.io/commands/cluster-migrateslots/ and related pages; error texts are Valkey 9's.
"""

from gossip.slots import SlotSet
from node.base.errors import CommandError
from node.client.blocks import Block
from node.client.client import Client
from node.client.origin import author_of
from node.commands.cluster_access import ClusterAccess
from node.commands.cluster_import import read_slots
from node.registry.args import SYNTAX
from node.registry.spec import ADMIN, NO_ASYNC_LOADING, STALE, Route, Trait, command
from node.resp.encode import OK, array, bulk, simple
from node.resp.encode import integer as number
from node.slot_migration.ownership import check_can_start, source_of
from node.slot_migration.protocol import NAME_BYTES, is_template_hint, read_ranges

_ADMINISTRATION = ADMIN | STALE | NO_ASYNC_LOADING


@command(
    b"CLUSTER|MIGRATESLOTS", arity=-7, group="cluster", since="9.0.0", flags=_ADMINISTRATION,
    complexity="O(N), N: slots",
    needs=ClusterAccess, route=Route.CLUSTER_ONLY, traits=Trait.ALL_DATABASES,
)  # fmt: skip
def migrateslots(access: ClusterAccess, client: Client, argv: list[bytes]) -> bytes:
    """Moves slots with their keys to other nodes, each set of slots atomically."""
    migrations = access.migrations
    check_can_start(access.cluster)
    state = access.cluster.core.state

    def check(slot: int) -> None:
        owner = state.owner(slot)
        if owner is None:
            raise CommandError(b"ERR Slot %d has no node served." % slot)
        if not owner.myself:
            raise CommandError(b"ERR Slots are not served by this node.")
        if migrations.source.moves(slot):
            raise CommandError(b"ERR I am already migrating slot %d." % slot)
        if slot in seen:
            raise CommandError(b"ERR Slot ranges in migrations overlap")

    seen = SlotSet()
    wanted: list[tuple[SlotSet, str]] = []
    at = 2
    while at < len(argv):
        if argv[at].upper() != b"SLOTSRANGE":
            raise CommandError(SYNTAX)
        slots, at = read_ranges(argv, at + 1, check)
        seen = seen | slots
        if at + 1 >= len(argv) or argv[at].upper() != b"NODE":
            raise CommandError(SYNTAX)
        wanted.append((slots, _target(access, argv[at + 1])))
        at += 2
    migrations.source.migrate(wanted, author_of(client))
    return OK


def _target(access: ClusterAccess, name: bytes) -> str:
    if len(name) != NAME_BYTES:
        raise CommandError(b"ERR Invalid node name: %b" % name)
    member = access.cluster.core.state.members.get(name.decode("latin-1"))
    if member is None:
        raise CommandError(b"ERR Unknown node name: %b" % name)
    if member.myself:
        raise CommandError(b"ERR Target node can not be this node.")
    if member.is_replica:
        raise CommandError(b"ERR Target node is not a master")
    return member.node_id


@command(
    b"CLUSTER|GETSLOTMIGRATIONS", arity=2, group="cluster", since="9.0.0", flags=_ADMINISTRATION,
    complexity="O(N), N: migrations", needs=ClusterAccess, route=Route.CLUSTER_ONLY,
)  # fmt: skip
def getslotmigrations(access: ClusterAccess, client: Client, _argv: list[bytes]) -> bytes:
    """Lists ongoing and recent slot migrations from and to this node."""
    replies = []
    for job in access.migrations.jobs:
        pairs = [
            (bulk(name.encode()), number(value) if isinstance(value, int) else bulk(value.encode()))
            for name, value in job.fields()
        ]
        replies.append(client.reply.map(pairs))
    return array(replies)


@command(
    b"CLUSTER|CANCELSLOTMIGRATIONS", arity=-2, group="cluster", since="9.0.0", flags=_ADMINISTRATION,
    complexity="O(N), N: migrations",
    needs=ClusterAccess, route=Route.CLUSTER_ONLY, traits=Trait.ALL_DATABASES,
)  # fmt: skip
def cancelslotmigrations(access: ClusterAccess, _client: Client, argv: list[bytes]) -> bytes:
    """Ends all migrations of slots away from this node."""
    if len(argv) > 3 or (len(argv) == 3 and argv[2].upper() != b"ALL"):
        raise CommandError(SYNTAX)
    access.migrations.source.cancel()
    return OK


@command(
    b"CLUSTER|SYNCSLOTS", arity=-3, group="cluster", since="8.4.0", flags=_ADMINISTRATION,
    complexity="Depends on the subcommand", tips=["nondeterministic_output"], needs=ClusterAccess,
    route=Route.CLUSTER_ONLY,
)  # fmt: skip
def syncslots(access: ClusterAccess, client: Client, argv: list[bytes]) -> bytes | Block:
    """An internal command that nodes use during slot migration."""
    migrations, arg = access.migrations, argv[2].upper()
    if arg in _OF_REDIS and not client.from_primary:
        return _of_redis(access, client, argv)
    if arg == b"ESTABLISH":
        return migrations.establish(client, argv)
    if arg == b"FINISH":
        migrations.tracking.finish(client, argv)
        return OK
    if client.from_primary:
        if arg == b"CONF" and len(argv) == 5 and argv[3].upper() == b"ASM-TASK":
            migrations.tracking.follow(client)
            migrations.tracking.task(argv)
        elif is_template_hint(argv):
            migrations.tracking.adopt_template(argv)
        elif arg == b"LEAVING":
            migrations.exported_slots.slots = read_slots(argv, 3) if len(argv) > 3 else SlotSet()
        return OK
    if arg in _ON_A_LINK:
        raise CommandError(b"ERR CLUSTER SYNCSLOTS %b should only be used by slot migration clients" % arg)
    raise CommandError(SYNTAX)


def _of_redis(access: ClusterAccess, client: Client, argv: list[bytes]) -> bytes:
    """Handles the subcommands of a node that pulls our slots: see `node.slot_migration.redis_export`."""
    source, arg = access.migrations.source, argv[2].upper()
    if arg == b"CONF":
        if len(argv) % 2 == 0:
            raise CommandError(b"ERR wrong number of arguments for 'cluster|syncslots' command")
        for option, value in zip(argv[3::2], argv[4::2], strict=True):
            if option.upper() == b"NODE-ID":
                source.introduce(client, value)
            elif option.upper() != b"CAPA":
                raise CommandError(b"ERR Unknown option %b" % option)
        return OK
    if arg == b"RDBCHANNEL" and len(argv) == 4:
        source.add_channel(client, argv[3])
        return simple(b"SLOTSSNAPSHOT")
    if arg != b"SYNC" or len(argv) < 6 or len(argv) % 2:
        raise CommandError(SYNTAX)
    slots = read_slots(argv, 4)
    if not source_of(access.cluster, slots).myself:
        raise CommandError(b"ERR This node is not the owner of the slots")
    source.give(client, argv[3], slots)
    return simple(b"RDBCHANNELSYNCSLOTS")


_OF_REDIS = (b"CONF", b"SYNC", b"RDBCHANNEL")
_ON_A_LINK = (
    b"SNAPSHOT-EOF", b"REQUEST-PAUSE", b"PAUSED", b"REQUEST-FAILOVER", b"FAILOVER-GRANTED", b"ACK", b"CAPA",
    b"DECLINED", b"RESUMED",
)  # fmt: skip
