"""Keeps a snapshot open during every round of turns, and compares it with the data from before that round.

Between two rounds the primary is frozen and read, and the next snapshot begins. `rdb-key-save-delay` slows
it down or stops it until the round is over, so that commands meet keys that it has yet to write.
"""

import random
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import cycle, product
from typing import NamedTuple

import held_snapshots
from random_commands.clients import RESYNC, WRITER, Turn, round_of
from random_commands.copies import (
    WITH_AOF,
    Check,
    IndexResults,
    Nodes,
    compare,
    compare_replayed,
    compare_rewritten,
    wait_for_snapshots,
)
from random_commands.data_set import DataSet, read_data_set
from random_commands.generator import Request, Step
from random_commands.mixture import MODULE, Mixture
from random_commands.moving_slot import MIGRATION, Cluster, last_migration
from random_commands.nodes import Node, Servers
from random_commands.snapshot_kinds import KINDS, SAVE, SYNC, Taking, aof_base
from shoal.testing.options import Config

SNAPSHOT = "snapshot"
"""The turn that ends one snapshot and begins the next. Its request is a plan and a delay."""
CHECK = "the snapshot"
HELD_US = held_snapshots.HELD_US.encode()

PRIMARY, REPLICA = b"primary", b"replica"
CANCELLED = b"cancelled"  # on the primary
RESYNCED = b"resynced"  # the replica's own full sync: it is compared after the changes that follow it
PLANS = (
    *product([PRIMARY], KINDS),
    *product([PRIMARY, REPLICA], KINDS),
    (CANCELLED, SAVE),
    (CANCELLED, SYNC),
    (RESYNCED, SYNC),
)

CONFIG = {**WITH_AOF, "loadmodule": MODULE, "auto-aof-rewrite-percentage": 0, "repl-diskless-sync-delay": 0}
_DELAYS_US = (HELD_US, HELD_US, b"1000", b"100")
_STARTERS = frozenset((b"BGSAVE", b"BGREWRITEAOF"))
_SNAPSHOT_TAKEN = (b"snapshotting", b"replicating", b"waiting-to-pause")


def starts_no_snapshot(step: Step) -> bool:
    return _STARTERS.isdisjoint(request[0] for request in step)


def turns_with_snapshots(
    seed: int, mixture: Mixture, round_requests: Sequence[int], plans: Sequence[tuple[bytes, bytes]] = PLANS
) -> list[Turn]:
    """A round for each item of `round_requests`. The plans take turns, in a random order."""
    rng, steps = random.Random(f"snapshots {seed}"), mixture.steps()
    found = [Turn(WRITER, next(steps))]
    for plan, wanted in zip(cycle(rng.sample(plans, len(plans))), round_requests):
        found.append(Turn(SNAPSHOT, [[*plan, rng.choice(_DELAYS_US)]]))
        prefix, generator = rng.choice(list(mixture.generators.items()))
        turns, count = round_of(rng, generator, steps, prefix), 0
        while count < wanted:
            if (turn := next(turns)).actor != RESYNC and starts_no_snapshot(turn.requests):
                found.append(turn)
                count += len(turn.requests)
    return found


def _set_delay(node: Node, delay_us: bytes) -> None:
    node.configure([(b"rdb-key-save-delay", delay_us)])


def load(node: Node, snapshot: bytes) -> None:
    """Loads it as the base of an empty AOF, which may have either form and keeps expired keys."""
    aof_base(node).write_bytes(snapshot)
    node.call(b"DEBUG", b"LOADAOF")


def read_functions(node: Node) -> list[bytes]:
    return sorted(library[-1] for library in node.call(b"FUNCTION", b"LIST", b"WITHCODE"))


class Contents:
    """All that a frozen node holds now; `keys` have been read from it."""

    def __init__(self, node: Node, keys: DataSet) -> None:
        self.keys, self.functions, self._indexes = keys, read_functions(node), IndexResults(node, keys)

    def compare(self, copy: Node) -> None:
        compare(self.keys, read_data_set(copy))
        compare({"functions": self.functions}, {"functions": read_functions(copy)})
        self._indexes.compare(copy)


class _Open(NamedTuple):
    how: bytes
    kind: bytes
    taking: Taking
    contents: Contents


class Snapshotting(Nodes):
    """The third node loads the snapshots. `on_compared` gets each one, and the contents that it must have."""

    def __init__(
        self,
        servers: Servers,
        config: Config,
        on_compared: Callable[[bytes, Contents], None] = lambda _snapshot, _contents: None,
    ) -> None:
        nodes = [servers.node(name, {**CONFIG, **config}) for name in ("primary", "replica", "loader")]
        super().__init__(servers, *nodes)
        self._on_compared = on_compared
        self._open: _Open | None = None
        self._was_flushed = False
        servers.callback(lambda: self._open and self._open.taking.close())
        self.other.freeze()
        self.resync()
        self.wait_for_replica()

    def resync(self) -> None:
        self.replica.ask([[b"REPLICAOF", b"NO", b"ONE"], [b"REPLICAOF", *self.primary.address]])

    def reset(self, seed: int | None) -> None:
        """Forced defragmentation costs more than the commands, so each node has it for one seed in four."""
        super().reset(seed)
        for node, turn in ((self.primary, 0), (self.replica, 2), (self.other, None)):
            node.call(b"DEBUG", b"FORCE-DEFRAG", b"%d" % (seed is not None and seed % 4 == turn))

    def quick_checks(self) -> Iterator[Check]:
        yield CHECK, self._compare_snapshot

    def checks(self) -> Iterator[Check]:
        yield from super().quick_checks()
        yield "the replayed AOF", partial(compare_replayed, self.primary)
        yield "the rewritten AOF", partial(compare_rewritten, self.primary, b"yes")

    def take_turn(self, actor: str, requests: list[Request]) -> None:
        if actor == SNAPSHOT:
            self._compare([*self.quick_checks(), (CHECK, partial(self._begin, *requests[-1]))])
            self._thaw()
        else:
            self._was_flushed |= any(b"FLUSHALL" in request for request in requests)
            super().take_turn(actor, requests)

    def _freeze(self) -> None:
        """Also lets the snapshot go on; that of the replica only when it has applied all changes."""
        if self._open and self._open.how == CANCELLED:
            self._open.taking.close()
            self.primary.ask_unchecked([[b"BGSAVE", b"CANCEL"]])  # which may be over
            self._open = None
        _set_delay(self.primary, b"0")
        super()._freeze()
        _set_delay(self.replica, b"0")

    def _thaw(self) -> None:
        """Nothing may expire on the loader, since that would be added to its AOF."""
        self.primary.thaw()
        self.replica.thaw()

    def _begin(self, how: bytes, kind: bytes, delay_us: bytes, original: DataSet) -> None:
        node = self.replica if how == REPLICA else self.primary
        wait_for_snapshots(node)
        _set_delay(node, delay_us)
        taking = self._resyncing() if how == RESYNCED else KINDS[kind](node)
        self._open, self._was_flushed = _Open(how, kind, taking, Contents(self.primary, original)), False
        next(taking)

    def _resyncing(self) -> Taking:
        before = self.primary.info(b"stats")["sync_full"]
        self.resync()
        self.primary.wait_until(lambda: self.primary.info(b"stats")["sync_full"] != before, "it syncs")
        yield None

    def _compare_snapshot(self, current: DataSet) -> None:
        if self._open is None:
            return
        (how, kind, taking, contents), self._open = self._open, None
        if how == RESYNCED:
            Contents(self.primary, current).compare(self.replica)
        elif (snapshot := next(taking)) is None:
            assert kind != SAVE or self._was_flushed, "there is no new file"
        else:
            load(self.other, snapshot)
            contents.compare(self.other)
            self._on_compared(snapshot, contents)


class Migrating(Cluster):
    """Each snapshot is that of a moving slot. It is compared after the changes that follow it."""

    def __init__(self, servers: Servers, config: Config) -> None:
        super().__init__(servers, {**CONFIG, **config})

    def take_turn(self, actor: str, requests: list[Request]) -> None:
        if actor != SNAPSHOT:
            super().take_turn(actor, requests)
            return
        if self._is_moving:
            self._compare([(CHECK, partial(self._compare_moved, self.primary, self.other))])
            self._hand_over(self.other, self.primary)
            self._thaw()
        wait_for_snapshots(self.primary)
        _set_delay(self.primary, requests[-1][-1])
        super().take_turn(MIGRATION, [])
        self.primary.wait_until(
            lambda: last_migration(self.primary)[b"state"] in _SNAPSHOT_TAKEN, "the snapshot has begun"
        )

    def _freeze(self) -> None:
        _set_delay(self.primary, b"0")
        super()._freeze()
