"""Random faults drawn from a seed, and complete simulation runs with them (`play`)."""

from collections.abc import Callable
from functools import partial
from random import Random

from gossip.settings import Settings
from gossip.testing.checkers import InvariantError
from gossip.testing.cluster import Cluster
from gossip.testing.moves import Operator
from gossip.testing.network import Weather

NODE_TIMEOUT_MS = 2_000
CLOCK_SPREAD_MS = 300
QUIET_MS = 5_000
SETTLE_MS = 120_000
NOTED_LINES = 60


def play(
    seed: int,
    node_count: int,
    replicas: int,
    chaos_ms: int,
    *,
    moves: bool = False,
    keys: bool = False,
    disks_forget: bool = False,
) -> Cluster:
    """Form a cluster, inject faults, and check that it recovers. The arguments fully determine the run.

    With `moves`, slots are moved meanwhile. A node that finishes importing a slot takes an epoch without a
    vote, so two primaries may share one until they hear of each other; epoch uniqueness is then not checked.

    With `keys`, each shard needs one replica. Clients write keys, and each that both nodes have had must
    still exist at the end. Operators then force no failovers, which may lose writes.

    With `disks_forget`, a power failure may also restore a nodes.conf that is several versions old, although
    later ones were synced.

    Raises InvariantError if the cluster does not recover or breaks a rule. Any exception carries the seed and
    the end of the trace as notes.
    """
    settings = Settings(node_timeout_ms=NODE_TIMEOUT_MS)
    cluster = Cluster(seed, node_count, settings, CLOCK_SPREAD_MS)
    try:
        cluster.form(replicas)
        cluster.advance(QUIET_MS)
        cluster.safety.epochs_are_elected = not moves
        cluster.disks_forget = disks_forget
        if keys:
            cluster.hold_keys()
        Chaos(cluster, Random(seed), NODE_TIMEOUT_MS, moves=moves).run(chaos_ms)
        difference = cluster.settle(SETTLE_MS)
        if difference is not None:
            raise InvariantError(f"still not at rest {SETTLE_MS} ms after the last fault: {difference}")
        if cluster.keys is not None:
            cluster.keys.check()
    except Exception as error:
        error.add_note("\n".join(list(cluster.trace)[-NOTED_LINES:]))
        options = f", moves={moves}, keys={keys}"
        options += ", disks_forget=True" if disks_forget else ""
        error.add_note(f"seed {seed}: again with play({seed}, {node_count}, {replicas}, {chaos_ms}{options})")
        raise
    return cluster


class Chaos:
    """Injects faults into a cluster, one after another, so that several overlap.

    Every fault ends by itself after some time; `Cluster.settle` ends the rest. `node_timeout_ms` sets
    the scale: a fault may be too short to be noticed or long enough for a failover.
    """

    def __init__(self, cluster: Cluster, rng: Random, node_timeout_ms: int, *, moves: bool) -> None:
        self._cluster = cluster
        self._rng = rng
        self._node_timeout_ms = node_timeout_ms
        self._faults: list[Callable[[], None]] = [
            self._crash,
            self._crash,
            self._crash_between_effects,
            self._power_off,
            self._pause,
            self._pause,
            self._partition,
            self._partition,
            self._silence,
            self._bad_weather,
            self._crash_shard,
            self._manual_failover,
            self._switch_back_and_forth,
        ]
        if moves:
            operator = Operator(cluster, rng, node_timeout_ms)
            self._faults += [operator.move_slots, operator.move_slots]
            if cluster.keys is not None:
                self._faults += [operator.outgrow, self._power_cut]
                self._faults += [partial(operator.move_slots, then=self._power_cut)] * 3

    def run(self, for_ms: int) -> None:
        cluster, rng = self._cluster, self._rng
        end_ms = cluster.agenda.now_ms + for_ms
        while cluster.agenda.now_ms < end_ms:
            rng.choice(self._faults)()
            cluster.advance(rng.randint(1, 2 * self._node_timeout_ms))

    def _running(self) -> int | None:
        """Any node whose process runs."""
        numbers = [node.number for node in self._cluster.nodes if node.life and not node.life.paused]
        return self._rng.choice(numbers) if numbers else None

    def _some_time_ms(self) -> int:
        return self._rng.randint(1, 4 * self._node_timeout_ms)

    def _restart_later(self, number: int) -> None:
        def restart() -> None:
            if self._cluster[number].life is None:
                self._cluster.start(number)

        self._cluster.agenda.after(self._some_time_ms(), restart)

    def _crash(self) -> None:
        number = self._running()
        if number is not None:
            self._cluster.crash(number)
            self._restart_later(number)

    def _power_off(self) -> None:
        number = self._running()
        if number is not None:
            self._cluster.power_off(number)
            self._restart_later(number)

    def _crash_between_effects(self, within: int = 200) -> None:
        """Kill a node just before it carries out one of the next effects, chosen at random."""
        effects_left = self._rng.randint(1, within)

        def strike(number: int) -> bool:
            nonlocal effects_left
            effects_left -= 1
            if effects_left:
                return False
            self._cluster.strike = None
            self._restart_later(number)
            return True

        self._cluster.strike = strike

    def _pause(self) -> None:
        number = self._running()
        if number is not None:
            self._cluster.pause(number, self._some_time_ms())

    def _partition(self) -> None:
        numbers = [node.number for node in self._cluster.nodes]
        self._rng.shuffle(numbers)
        cut = self._rng.randint(1, len(numbers) // 2)
        self._cluster.partition([sorted(numbers[:cut])])
        self._cluster.agenda.after(self._some_time_ms(), self._cluster.heal)

    def _silence(self) -> None:
        """Drop what a node sends to some of the others, while it still hears them."""
        numbers = [node.number for node in self._cluster.nodes]
        sender = numbers.pop(self._rng.randrange(len(numbers)))
        self._cluster.silence(sender, self._rng.sample(numbers, self._rng.randint(1, len(numbers))))
        self._cluster.agenda.after(self._some_time_ms(), self._cluster.heal)

    def _crash_shard(self) -> None:
        """Crash all nodes of a shard at once; each restarts at its own time."""
        number = self._running()
        if number is None:
            return
        shard_id = self._cluster.core(number).state.me.shard_id
        for node in self._cluster.nodes:
            if node.life is not None and node.life.core.state.me.shard_id == shard_id:
                self._cluster.crash(node.number)
                self._restart_later(node.number)

    def _power_cut(self) -> None:
        """Cut the power of several nodes at once, usually all; each restarts at its own time."""
        everybody = self._rng.random() < 0.7
        for node in self._cluster.nodes:
            if node.life is not None and (everybody or self._rng.random() < 0.5):
                self._cluster.power_off(node.number)
                self._restart_later(node.number)

    def _bad_weather(self) -> None:
        network = self._cluster.network
        slowest_ms = self._rng.choice((5, 50, 500))
        network.weather = Weather(
            (1, slowest_ms), self._rng.choice((0, 0.05, 0.3)), self._rng.choice((0, 0.02))
        )
        self._cluster.note(f"weather {network.weather}")

        def clear() -> None:
            network.weather = Weather()

        self._cluster.agenda.after(self._some_time_ms(), clear)

    def _manual_failover(self) -> None:
        """Ask a random replica to take over; the attempt need not succeed."""
        replicas = [
            node.number
            for node in self._cluster.nodes
            if node.life and not node.life.paused and node.life.core.state.me.primary is not None
        ]
        if replicas:
            may_lose = not (self._cluster.keys or self._cluster[1].settings.minimum_copies)
            force = may_lose and self._rng.random() < 0.5
            self._switch(self._rng.choice(replicas), force=force)

    def _switch(self, number: int, *, force: bool = False) -> None:
        life = self._cluster[number].life
        if life is not None and not life.paused and life.core.state.me.primary is not None:
            self._cluster.note(f"{number} is told to take over{' by force' if force else ''}")
            self._cluster.try_failover(number, force=force)

    def _switch_back_and_forth(self) -> None:
        """Swap the roles of a replica and its primary three times in quick succession."""
        replicas = [
            (node.number, int(self._cluster.number_of(primary.node_id)))
            for node in self._cluster.nodes
            if node.life and not node.life.paused and (primary := node.life.core.state.me.primary) is not None
        ]
        if replicas:
            one, other = self._rng.choice(replicas)
            pause_ms = self._rng.randint(5, self._node_timeout_ms)
            for turn, number in enumerate((one, other, one)):
                self._cluster.agenda.after(1 + turn * pause_ms, partial(self._switch, number))
