"""Simulation runs in which the voters change while faults strike (`play`).

A change takes a few round trips, so a fault at a random time would miss it. These faults are set off by the
change's own messages instead. The seed chooses the cluster's shape, its first voters, and one `Mode`.

    python -m gossip.testing.voter_chaos 0 5000    # plays these seeds, and counts what happened
"""

import sys
from collections import Counter
from collections.abc import Callable
from enum import Enum
from functools import partial
from random import Random

from gossip.admin import FailoverMode
from gossip.core import Core
from gossip.errors import ClusterError
from gossip.messages import NodeId, VoterMessage
from gossip.settings import Settings, StreamState
from gossip.testing.chaos import CLOCK_SPREAD_MS, NOTED_LINES, Chaos
from gossip.testing.checkers import InvariantError, unsettled
from gossip.testing.cluster import BUS_PORT, PORT
from gossip.testing.durable.cluster import DurableCluster
from gossip.testing.moves import Operator
from gossip.testing.voter_checkers import CheckedCluster

NODE_TIMEOUT_MS = 1_000
QUIET_MS = 2_200
SETTLE_MS = 40_000
ROUNDS = 3
SHAPES = ((1, 2, 2), (2, 1, 1), (3, 1, 0), (1, 1, 2), (2, 2, 0), (1, 2, 1), (3, 1, 1))
"""Shards, replicas of each, and nodes without data."""


class Mode(Enum):
    DURABLE = "durable"  # all faults; a replica confirms every write
    MOVES = "moves"  # all faults in a cache while slots move, with keys if each shard has one replica
    LOST_DISK = "lost disk"  # the same as DURABLE, and one node loses its disk
    ORDINARY = "ordinary"  # all faults, and forced failovers; no write is confirmed
    FENCED = "fenced"  # no write is confirmed, but after one clean partition only one primary may serve


def play(seed: int) -> CheckedCluster:
    """Change the voters several times under faults, and check that the cluster recovers.

    Raises InvariantError. Any exception carries the seed and the end of the trace as notes.
    """
    rng = Random(seed)
    mode = list(Mode)[seed % len(Mode)]
    shards, replicas, witnesses = SHAPES[seed % len(SHAPES)]
    is_durable = mode in (Mode.DURABLE, Mode.LOST_DISK)
    settings = Settings(node_timeout_ms=NODE_TIMEOUT_MS, must_acknowledge=int(is_durable))
    kind = DurableCluster if is_durable else CheckedCluster
    cluster = kind(seed, shards * (1 + replicas) + witnesses, settings, CLOCK_SPREAD_MS)
    try:
        chaos = VoterChaos(cluster, rng, mode, shards)
        cluster.form(replicas, witnesses=witnesses, voters=chaos.some_voters())
        cluster.advance(QUIET_MS)
        if mode is Mode.FENCED:
            chaos.split()
        else:
            if mode is Mode.MOVES:
                cluster.safety.epochs_are_elected = False
                if replicas == 1:
                    cluster.hold_keys()
            for _ in range(ROUNDS):
                chaos.disturb()
        chaos.recover()
    except Exception as error:
        error.add_note("\n".join(list(cluster.trace)[-NOTED_LINES:]))
        error.add_note(f"seed {seed} ({mode.value}): again with gossip.testing.voter_chaos.play({seed})")
        raise
    return cluster


class VoterChaos(Chaos):
    """Proposes voters, and aims faults at the nodes that take part in the change."""

    _cluster: CheckedCluster

    def __init__(self, cluster: CheckedCluster, rng: Random, mode: Mode, shards: int) -> None:
        super().__init__(cluster, rng, NODE_TIMEOUT_MS, moves=False)
        self._mode = mode
        self._numbers = [node.number for node in cluster.nodes]
        # Under Redis's rule, one or two shards do not survive the loss of a primary.
        self._may_use_primaries = mode is not Mode.LOST_DISK or shards > 2
        self._lost: tuple[int, NodeId] | None = None

    def some_voters(self) -> list[int]:
        """A random voter set; empty for Redis's rule."""
        sizes = [size for size in (3, 3, 3, 5, 7) if size <= len(self._numbers)]
        size = self._rng.choice([*sizes, 0] if self._may_use_primaries else sizes)
        return sorted(self._rng.sample(self._numbers, size))

    def disturb(self) -> None:
        """Run one change under faults. An earlier fault may make it coincide with an election."""
        cluster, rng = self._cluster, self._rng
        cluster.on_win = self._hide_winner if rng.random() < 0.2 else None
        if self._mode is Mode.MOVES:
            Operator(cluster, rng, rng.choice((20, NODE_TIMEOUT_MS))).move_slots()
        if rng.random() < 0.4:
            rng.choice(self._faults)()
            cluster.advance(rng.choice((0, rng.randint(1, 2 * NODE_TIMEOUT_MS))))
        elif rng.random() < 0.7:
            self._fail_primary()
        self._arm(self._strike)
        self._compete()
        cluster.advance(rng.randint(NODE_TIMEOUT_MS // 4, 2 * NODE_TIMEOUT_MS))

    def split(self) -> None:
        """Split the network during a change, let both sides propose more, and check that one side stops."""
        cluster, rng = self._cluster, self._rng
        cluster.is_fenced = True
        side = sorted({1, *rng.sample(self._numbers, rng.randint(0, len(self._numbers) // 2))})
        self._arm(lambda _: cluster.partition([side]))
        self._compete()
        cluster.advance(NODE_TIMEOUT_MS // 10)
        cluster.partition([side])
        for _ in range(ROUNDS):
            cluster.advance(rng.randint(1, 2 * NODE_TIMEOUT_MS))
            self._compete()
        cluster.is_fenced = False

    def _fail_primary(self) -> None:
        """Kill or cut off a primary, and wait until about the time of the election."""
        cluster, rng = self._cluster, self._rng
        owners = [node.number for node in cluster.nodes if node.life and node.life.core.state.me.slots]
        if not owners:
            return
        number = rng.choice(owners)
        if rng.random() < 0.6:
            cluster.crash(number)
            self._restart_later(number)
            cluster.advance(rng.randint(80, 120))
        else:
            cluster.partition([[number]])
            cluster.agenda.after(NODE_TIMEOUT_MS + self._some_time_ms(), cluster.heal)
            cluster.advance(rng.randint(NODE_TIMEOUT_MS // 2, NODE_TIMEOUT_MS * 3 // 2))

    def _hide_winner(self, number: int) -> None:
        """Cut off a winner before anybody hears of it, which also ends an earlier partition."""
        cluster = self._cluster
        cluster.counts["unheard winners"] += 1
        cluster.agenda.after(0, partial(cluster.partition, [[number]]))
        cluster.agenda.after(NODE_TIMEOUT_MS + self._some_time_ms(), cluster.heal)

    def _compete(self) -> None:
        for _ in range(self._rng.choice((1, 2, 3))):
            if (number := self._running()) is not None:
                self._cluster.try_set_voters(number, self.some_voters())
            self._cluster.advance(self._rng.randint(0, 6))

    def _arm(self, fault: Callable[[int], None]) -> None:
        """Call `fault` at a random message of the change, with its sender or receiver."""
        cluster, rng = self._cluster, self._rng
        left = rng.randint(1, 12 * len(self._numbers))

        def count(message: VoterMessage, sender: int, receiver: int) -> None:
            nonlocal left
            left -= 1
            if not left:
                cluster.counts[f"faults at {message.step.name}"] += 1
                cluster.agenda.after(0, partial(fault, rng.choice((sender, receiver))))

        cluster.on_step = count

    def _strike(self, number: int) -> None:
        cluster, rng = self._cluster, self._rng
        life = cluster[number].life
        if life is None or life.paused:
            return
        others = rng.sample([each for each in self._numbers if each != number], rng.randint(1, 3))
        if self._mode is Mode.LOST_DISK and self._lost is None:
            self._lost = number, cluster.name_of(number)
            cluster.counts["lost disks"] += 1
            cluster.wipe(number)
            self._restart_later(number)
            return
        match rng.choice(("stop", "stop", "effect", "pause", "cut", "cut", "one way", "election")):
            case "stop":
                rng.choice((cluster.crash, cluster.power_off))(number)
                self._restart_later(number)
            case "effect":
                self._crash_between_effects(within=10)
            case "pause":
                cluster.pause(number, self._some_time_ms())
            case "cut":
                cluster.partition([sorted([number, *others[1:]])])
                cluster.agenda.after(self._some_time_ms(), cluster.heal)
            case "one way":
                cluster.silence(number, others)
                cluster.agenda.after(self._some_time_ms(), cluster.heal)
            case _:
                self._manual_failover()
        if rng.random() < 0.5:
            self._arm(self._strike)

    # --- recovery ------------------------------------------------------------------------------------------

    def recover(self) -> None:
        """End all faults. The nodes must then agree, serve, and be able to change their voters again."""
        cluster = self._cluster
        cluster.on_step = cluster.on_win = None
        if self._lost is not None:
            self._replace(*self._lost)
        if (difference := cluster.settle(SETTLE_MS)) is not None:
            raise InvariantError(f"still not at rest {SETTLE_MS} ms after the last fault: {difference}")
        cluster.counts["changes"] += cluster.core(1).state.voter_set.version
        self._change(self._numbers, self.some_voters())
        self._await("rest after the last change", lambda: unsettled(cluster.cores()) is None)
        self._await("confirmation of writes", lambda: all(map(_may_confirm, cluster.cores())))
        if cluster.keys is not None:
            cluster.keys.check()

    def _replace(self, number: int, lost: NodeId) -> None:
        """Do what an operator does about a node that has lost its disk."""
        cluster = self._cluster
        cluster.end_faults()
        cluster.advance(NODE_TIMEOUT_MS)  # its last claim may still be under way
        others = [each for each in self._numbers if each != number]
        views = [cluster.core(each).state.members[lost] for each in others]

        def is_replaced() -> bool:
            return not any(view.slots for view in views)

        if not cluster.advance_until(is_replaced, SETTLE_MS // 4):
            # The host of a restarted replica does not vouch for its files, so such a replica does not stand.
            cluster.counts["forced failovers after a lost disk"] += 1
            replicas = [each for each in others if cluster.core(each).state.me.primary in views]
            best = max(replicas, key=lambda each: cluster.core(each).header().offset)
            cluster.try_failover(best, FailoverMode.FORCE)
            self._await("successor of the lost node", is_replaced)
        cores = [cluster.core(each) for each in others]
        self._await(
            "end of the change",
            lambda: (
                {(core.state.voter_set, core.next_voters) for core in cores}
                == {(cores[0].state.voter_set, None)}
            ),
        )
        if lost in cores[0].state.voter_set.current:
            self._change(others, others[:3])
        # A replica that is behind must catch up first: without that sibling it would count as complete.
        lives = [node.life for node in cluster.nodes if node.life]
        self._await(
            "sync of the replicas",
            lambda: all(life.host.stream() is StreamState.UP for life in lives if life.core.state.me.primary),
        )
        cluster.note(f"the former {number} is forgotten")
        for each in others:
            cluster.act(each, lambda core, now_ms: core.forget(lost, now_ms))
        cluster.act(others[0], lambda core, now_ms: core.meet(cluster[number].ip, PORT, BUS_PORT, now_ms))

    def _change(self, members: list[int], voters: list[int]) -> None:
        """Propose these voters until all members have them; an earlier proposal may still win first."""
        cluster = self._cluster
        wanted = frozenset(map(cluster.name_of, voters))

        def is_done() -> bool:
            cores = map(cluster.core, members)
            return all(core.state.voter_set.current == wanted and core.next_voters is None for core in cores)

        for _ in range(SETTLE_MS // NODE_TIMEOUT_MS):
            if not is_done():
                cluster.try_set_voters(self._rng.choice(members), voters)
            if cluster.advance_until(is_done, NODE_TIMEOUT_MS):
                return
        raise InvariantError(f"the voters do not change to {voters} without faults")

    def _await(self, what: str, condition: Callable[[], bool]) -> None:
        if not self._cluster.advance_until(condition, SETTLE_MS):
            raise InvariantError(f"no {what} within {SETTLE_MS} ms")


def _may_confirm(core: Core) -> bool:
    return core.leads if core.state.me.is_primary else core.may_confirm


def main(first: int, end: int) -> bool:
    """Play a range of seeds, and print the failures and the totals; returns whether any seed failed."""
    totals = Counter({"failed": 0})
    for seed in range(first, end):
        try:
            totals.update(play(seed).counts, passed=1)
        except (AssertionError, ClusterError) as error:
            totals["failed"] += 1
            print(f"seed {seed}: {error!r}", flush=True)
    for name, count in sorted(totals.items()):
        print(f"{count:7} {name}")
    return bool(totals["failed"])


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
