"""Removing all keys of a slot at once: CLUSTER FLUSHSLOT, and TRIMSLOTS, which a Redis 8 primary sends to its
replicas after slots have migrated away.

Source: https://valkey.io/commands/cluster-flushslot/; the errors are those of Valkey 9.1 and Redis 8.8.
"""

from collections.abc import Collection, Iterable

from gossip.slots import SLOT_COUNT
from node.base.errors import NO_MEMORY_FOR_COMMAND, CommandError
from node.client.client import Client
from node.commands.cluster_access import ClusterAccess
from node.commands.cluster_admin import read_ranges, slot_argument
from node.commands.server import flushes_later
from node.config.config import Config
from node.dataset.changes import EventClass, Propagated
from node.dataset.database import Database, can_list
from node.dataset.lazyfree import LazyFree
from node.engine.keyspace.names import name_bytes
from node.formats.stream_marks import FLUSHED_SLOT
from node.registry.args import integer
from node.registry.spec import ADMIN, NO_ASYNC_LOADING, WRITE, Route, Trait, command
from node.replication.service import Replication
from node.resp.encode import OK

KEYS_PER_DEL = 128


def _can_name(client: Client, slots: Iterable[int]) -> bool:
    """Whether there is memory for a change for each key of these slots."""
    filled = [database for database in client.databases if database.count]
    tables = [table for slot in slots for each in filled if (table := each.slots[slot])]
    return can_list(sum(map(len, tables)), sum(map(name_bytes, tables)))


def _drop_unnamed(client: Client, slots: Collection[int], lazyfree: LazyFree) -> bytes:
    """Removes the keys of these slots, and signals a change of their whole databases."""
    for database in client.databases:
        if database.count and (partitions := list(filter(None, map(database.lift_slot, slots)))):
            client.changes.log.append((EventClass.DATABASE, b"", b"", database.index))
            lazyfree.take(partitions)
    return OK


def _drop(
    client: Client, database: Database, slot: int, event: bytes, lazyfree: LazyFree | None
) -> list[bytes]:
    """Removes the keys of a slot, and returns them; `lazyfree` frees their values later."""
    partition = database.lift_slot(slot)
    if partition is None:
        return []
    keys = list(partition)
    client.changes.log += [(EventClass.GENERIC, event, key, database.index) for key in keys]
    if lazyfree is not None:
        lazyfree.take([partition])
    return keys


@command(
    b"CLUSTER|FLUSHSLOT", arity=-3, group="cluster", since="9.0.0", flags=WRITE | ADMIN | NO_ASYNC_LOADING,
    categories=("keyspace",), complexity="O(N), N: keys in the slot",
    needs=(ClusterAccess, LazyFree, Config, Replication), route=Route.CLUSTER_ONLY,
    traits=Trait.ALL_DATABASES,
)  # fmt: skip
def flushslot(
    access: ClusterAccess,
    lazyfree: LazyFree,
    config: Config,
    replication: Replication,
    client: Client,
    argv: list[bytes],
) -> bytes:
    """Removes all keys of a slot from this node."""
    access.require()
    if len(argv) > 4:
        raise CommandError(
            b"ERR unknown subcommand or wrong number of arguments for '%b'. Try CLUSTER HELP." % argv[1]
        )
    slot = slot_argument(argv[2])
    later = flushes_later(config, argv[3:])
    if not _can_name(client, [slot]):
        if client.from_primary or client.is_loader:
            return _drop_unnamed(client, [slot], lazyfree)
        raise CommandError(NO_MEMORY_FOR_COMMAND)
    propagated: list[Propagated] = []
    for database in client.databases:
        keys = _drop(client, database, slot, b"del", lazyfree if later else None)
        batches = (keys[at : at + KEYS_PER_DEL] for at in range(0, len(keys), KEYS_PER_DEL))
        propagated += [(database.index, [b"DEL", *batch]) for batch in batches]
    if propagated:
        client.changes.rewritten = propagated
        if replication.stream.is_produced:
            replication.stream.feed_bare([b"PING", b"%b%d" % (FLUSHED_SLOT, slot)])
    return OK


@command(
    b"TRIMSLOTS", arity=-5, group="server", since="8.4.0", flags=WRITE, categories=("keyspace", "dangerous"),
    complexity="O(N), N: keys in the slots", needs=(ClusterAccess, LazyFree), route=Route.CLUSTER_ONLY,
    traits=Trait.ALL_DATABASES,
)  # fmt: skip
def trimslots(access: ClusterAccess, lazyfree: LazyFree, client: Client, argv: list[bytes]) -> bytes:
    """Removes leftover keys in slots that other nodes own."""
    access.require()
    if argv[1].upper() != b"RANGES":
        raise CommandError(b"ERR missing ranges argument")
    count = integer(argv[2])
    if not 1 <= count <= SLOT_COUNT or len(argv) != 3 + 2 * count:
        raise CommandError(b"ERR invalid number of ranges")
    slots = read_ranges(argv, 3)
    if not client.from_primary and not access.is_loading():
        own = access.cluster.core.state.me.slots
        for slot in slots:
            if slot in own:
                raise CommandError(b"ERR the slot %d is served by this node" % slot)
    if not _can_name(client, slots):
        return _drop_unnamed(client, slots, lazyfree)
    for database in client.databases:
        for slot in slots if database.count else ():
            _drop(client, database, slot, b"", lazyfree)
    return OK
