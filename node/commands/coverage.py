"""_COVERAGE: reports which part of the keyspace is here, for `node.proxy.commands.sweep`."""

from xxhash import xxh3_64_digest

from gossip.slots import SLOT_COUNT, SlotSet
from node.base.errors import NO_MEMORY_FOR_COMMAND, CommandError
from node.base.free_memory import can_allocate
from node.client.client import Client
from node.commands.cluster_access import ClusterAccess
from node.dataset.database import Database
from node.registry import args
from node.registry.spec import NO_AUTH, NOSCRIPT, SKIP_MONITOR, SKIP_SLOWLOG, STALE, Route, Trait, command
from node.resp.encode import array, bulk, bulks, integer

_UNCHECKED_KEYS = 1000  # many clients may ask at once
_BYTES_PER_KEY = 4 * 14  # copies of an encoded digest


@command(
    b"_COVERAGE", arity=-1, group="cluster", since="8.8.0", needs=ClusterAccess, route=Route.ONE_NODE,
    flags=NO_AUTH | NOSCRIPT | STALE | SKIP_MONITOR | SKIP_SLOWLOG, traits=Trait.QUIET,
    complexity="O(N), N: keys in the slots that are moving",
)  # fmt: skip
def coverage(access: ClusterAccess, client: Client, argv: list[bytes]) -> bytes:
    """Internal: returns this node's slots, and what it has of those that are moving.

    The reply has the bitmap of its slots, each migrating slot with its target, the number of keys in the
    slots that are not moving, and with DIGESTS a hash of each key in the given or else the migrating slots.
    While a handover between durable shards leaves keys on both, they report no slots.
    With KEYS, the reply only says whether any database has keys.
    Only links may send it, so it needs no permission of its own.
    """
    if not client.origin_id:
        raise CommandError(b"ERR _COVERAGE is internal: only another node's proxy may send it")
    if len(argv) == 2 and argv[1].upper() == b"KEYS":
        return integer(int(any(db.count for db in client.databases)))
    given = [args.integer(arg) for arg in argv[2:]]
    if (len(argv) > 1 and argv[1].upper() != b"DIGESTS") or not all(0 <= slot < SLOT_COUNT for slot in given):
        raise args.syntax_error()
    state, db = access.cluster.core.state, client.db
    is_undecided = access.migrations.recorded.is_undecided(db)
    migrating = {slot: target for slot, target in state.migrating.items() if slot in state.me.slots}
    importing = [slot for slot in state.importing if slot not in state.me.slots]
    digested = (given or list(migrating)) if len(argv) > 1 else []
    return array(
        [
            bulk((SlotSet() if is_undecided else state.me.slots).bitmap()),
            array([bulks([b"%d" % slot, target.node_id.encode()]) for slot, target in migrating.items()]),
            integer(db.count - sum(map(db.slot_count, [*migrating, *importing]))),
            _digests(db, digested),
        ]
    )


def _digests(db: Database, slots: list[int]) -> bytes:
    """An array with a hash of each key in these slots. Raises CommandError."""
    count = sum(map(db.slot_count, slots))
    if count > _UNCHECKED_KEYS and not can_allocate(count * _BYTES_PER_KEY):
        raise CommandError(NO_MEMORY_FOR_COMMAND)
    reply = bytearray(b"*%d\r\n" % count)
    for slot in slots:
        for batch in db.slot_batches(slot):
            reply += b"".join([b"$8\r\n%b\r\n" % xxh3_64_digest(name) for name in batch])
    return bytes(reply)
