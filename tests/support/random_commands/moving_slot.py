"""A slot moves atomically from the primary to another node while clients write to it, and then back.

The migration is held before its hand-over until the source is frozen and read. So the comparison covers the
snapshot and all changes that followed it. On the way back, the primary's replica imports the slot too.
"""

import random
from collections.abc import Iterator
from functools import partial

from gossip.slots import database_slot, key_slot
from random_commands.clients import Turn, turns
from random_commands.copies import WITH_AOF, Check, Nodes, compare, compare_replayed, compare_rewritten
from random_commands.data_set import DataSet, read_data_set
from random_commands.generator import Request, Step
from random_commands.nodes import Node, Servers
from shoal.testing.options import Config

MIGRATION = "migration"
"""The turn in which the slot starts to move."""
TAG = b"{moving}"

IN_CLUSTER = {
    "cluster-databases": 16,
    "cluster-allow-replica-migration": "no",
    "slot-migration-max-pause": 60_000,
}
_ENDS = (b"success", b"failed", b"cancelled")
_FLUSHES = frozenset((b"FLUSHALL", b"FLUSHDB", b"SWAPDB"))


def flushes(step: Step) -> bool:
    return any(map(_FLUSHES.intersection, step))


def turns_with_migration(seed: int, request_count: int, prefix: bytes = TAG) -> list[Turn]:
    """The slot starts to move at a random point. No flush follows, since that would end the migration."""
    every = turns(seed, request_count, prefix=prefix)
    start = random.Random(seed).randrange(len(every))
    rest = [turn for turn in every[start:] if not flushes(turn.requests)]
    return [*every[:start], Turn(MIGRATION, []), *rest]


class Cluster(Nodes):
    """The seed chooses the protocol: Redis's, in which the target pulls the slot, or Valkey's."""

    slot = key_slot(TAG)

    def __init__(self, servers: Servers, config: Config) -> None:
        cluster = servers.cluster({**WITH_AOF, **IN_CLUSTER, **config})
        primary = cluster.join(cluster.start_node())
        cluster.join(cluster.start_node(), replica_of=primary)
        other, *shard = map(servers.control, ("other", "primary", "replica"), cluster.nodes, strict=False)
        super().__init__(servers, *shard, other)
        self.replica.call(b"READONLY")
        self._is_pulled = self._is_moving = False
        self._owner = other  # `reset` gives the primary only this slot, so it refuses keys without the tag

    def reset(self, seed: int | None) -> None:
        if self._is_moving:  # the last run has stopped before some of its checks
            self._hand_over(self.primary, self.other)
        if self._owner is self.other:
            self._hand_over(self.other, self.primary)
        super().reset(seed)
        self._is_pulled = (seed or 0) % 4 > 1

    def take_turn(self, actor: str, requests: list[Request]) -> None:
        if actor == MIGRATION:
            self._start_moving(self.primary, self.other)
        else:
            super().take_turn(actor, requests)

    def resync(self) -> None:
        self.replica.call(b"CLIENT", b"KILL", b"TYPE", b"master")

    def checks(self) -> Iterator[Check]:
        yield "the moved slot", partial(self._compare_moved, self.primary, self.other)
        yield "the target's replayed AOF", partial(compare_replayed, self.other)
        yield "the target's rewritten AOF", partial(compare_rewritten, self.other, b"yes")
        yield "the slot that moved back", partial(self._compare_moved, self.other, self.primary)
        yield "the target's replica", self.compare_replica

    def _compare_moved(self, source: Node, target: Node, original: DataSet) -> None:
        self._hand_over(source, target)
        compare(original, read_data_set(target))
        compare({}, read_data_set(source))

    def _start_moving(self, source: Node, target: Node) -> None:
        source.call(b"DEBUG", b"SLOTMIGRATION", b"PREVENT-PAUSE", b"1")
        before, slots = last_migration(source).get(b"name"), [b"%d" % self.slot] * 2
        if self._is_pulled:
            target.call(b"CLUSTER", b"MIGRATION", b"IMPORT", *slots)
        else:
            source.call(
                b"CLUSTER", b"MIGRATESLOTS", b"SLOTSRANGE", *slots, b"NODE", target.call(b"CLUSTER", b"MYID")
            )
        source.wait_until(lambda: last_migration(source).get(b"name") != before, "it exports the slot")
        self._is_moving = True

    def _hand_over(self, source: Node, target: Node) -> None:
        if not self._is_moving:
            self._start_moving(source, target)
        source.call(b"DEBUG", b"SLOTMIGRATION", b"PREVENT-PAUSE", b"0")
        source.wait_until(lambda: last_migration(source)[b"state"] in _ENDS, "the migration has ended")
        job = last_migration(source)
        assert job[b"state"] == b"success", f"{job[b'message']!r}\n{target.log_end()}"
        self._is_moving, self._owner = False, target
        for node in self.all:
            node.wait_until(partial(_knows_owner, node, self.slot, target), "it knows the slot's new owner")
        self.wait_for_replica()


class Unsharded(Cluster):
    """The slot is that of an unsharded database, so the keys need no tag."""

    database = 1
    slot = database_slot(database)

    def __init__(self, servers: Servers, config: Config) -> None:
        super().__init__(servers, {"cluster-unsharded-databases": "yes", **config})


def _knows_owner(node: Node, slot: int, owner: Node) -> bool:
    ranges = node.call(b"CLUSTER", b"SLOTS")
    return any(first <= slot <= last and primary[1] == owner.port for first, last, primary, *_ in ranges)


def last_migration(node: Node) -> dict[bytes, bytes]:
    pairs = next(iter(node.call(b"CLUSTER", b"GETSLOTMIGRATIONS")), [])
    return dict(zip(pairs[::2], pairs[1::2], strict=True))
