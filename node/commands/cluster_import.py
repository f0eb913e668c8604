"""CLUSTER MIGRATION: imports slots from their owner, as Redis 8 does.

Source: Redis 8.8's replies.
"""

from gossip.slots import SlotSet
from node.base.errors import CommandError
from node.client.client import Client
from node.client.origin import author_of
from node.commands.cluster_access import ClusterAccess
from node.commands.cluster_admin import ADMINISTRATION, read_ranges
from node.registry.spec import Route, command
from node.resp.encode import array, bulk, integer
from node.slot_migration.status import fields

_UNKNOWN = b"ERR unknown argument"


def read_slots(argv: list[bytes], start: int) -> SlotSet:
    """Slots of `<first> <last>` pairs, each named once. Raises CommandError."""
    slots = read_ranges(argv, start)
    known = set[int]()
    for slot in slots:
        if slot in known:
            raise CommandError(b"ERR Slot %d specified multiple times" % slot)
        known.add(slot)
    return SlotSet(slots)


@command(
    b"CLUSTER|MIGRATION", arity=-4, group="cluster", since="8.4.0", flags=ADMINISTRATION,
    complexity="O(N), N: slots", needs=ClusterAccess, route=Route.CLUSTER_ONLY,
)  # fmt: skip
def migration(access: ClusterAccess, client: Client, argv: list[bytes]) -> bytes:
    """Imports slots with their keys from their owner, or reports on or cancels an import."""
    migrations = access.migrations
    what = argv[2].upper()
    if what == b"IMPORT":
        if len(argv) % 2 == 0:
            raise _wrong_number()
        return bulk(migrations.orders.import_slots(read_slots(argv, 3), author_of(client)))
    if what not in (b"STATUS", b"CANCEL"):
        raise CommandError(_UNKNOWN)
    name = _name(argv)
    if what == b"CANCEL":
        why = "Cancelled due to user request"
        return integer(migrations.orders.cancel(name) + migrations.source.cancel_one(name, why))
    replies = []
    for job in migrations.jobs:
        if name in (None, job.name) and not job.tracking_only:
            pairs = [
                (bulk(field.encode()), integer(value) if isinstance(value, int) else bulk(value.encode()))
                for field, value in fields(job)
            ]
            replies.append(client.reply.map(pairs))
    return array(replies)


def _name(argv: list[bytes]) -> bytes | None:
    """The name in `ID name`; None for ALL."""
    if len(argv) > 5:
        raise _wrong_number()
    option = argv[3].upper()
    if option not in (b"ID", b"ALL"):
        raise CommandError(_UNKNOWN)
    if len(argv) != (5 if option == b"ID" else 4):
        raise _wrong_number()
    return argv[4] if option == b"ID" else None


def _wrong_number() -> CommandError:
    return CommandError(b"ERR wrong number of arguments for 'cluster|migration' command")
