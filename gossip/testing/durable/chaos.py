"""Random runs of the durable mode. The seed chooses the cluster's shape, its disks and one `Theme`.

A run has a few rounds. In each, several faults overlap with an operator's work, and then the cluster must
recover. The faults stay within the assumptions of gossip/durable/README.md.
"""

from collections.abc import Callable
from enum import Enum
from functools import partial
from random import Random

from gossip.core import Core
from gossip.settings import Settings
from gossip.testing.chaos import CLOCK_SPREAD_MS, NOTED_LINES, Chaos
from gossip.testing.checkers import InvariantError
from gossip.testing.cluster import BUS_PORT, PORT
from gossip.testing.durable.cluster import SLOTS, DurableCluster
from gossip.testing.durable.handover import Handover

NODE_TIMEOUT_MS = 1_000
ROUNDS = 2
NO_FAILOVER_SHARE = 0.25
"""Of the seeds, in which some or all nodes have cluster-replica-no-failover."""
DEFAULT_SHARE = 0.5
"""Of the seeds, in which the minimum follows the shard's size."""


class Theme(Enum):
    """What happens besides the faults."""

    DISKS = "disks"  # one node loses unsynced bytes
    RESTARTS = "restarts"  # a short AOF; one node stays off
    MEMBERS = "members"  # joins, spares, forgotten nodes, replicas that change shards
    SETTINGS = "settings"  # changes of the minimum, the policy and the voters
    TRANSITIONS = "transitions"  # records end and begin: Redis's rule, `degrade`, other releases
    HANDOVERS = "handovers"  # atomic slot migrations


_ONE_SHARD = ((1, 2, 0), (1, 2, 0), (1, 1, 1), (1, 2, 1), (1, 3, 0))
_SHAPES = {
    Theme.MEMBERS: ((1, 2, 1), (1, 1, 2), (1, 2, 2), (2, 2, 0)),
    Theme.SETTINGS: ((1, 2, 1), (1, 2, 2), (1, 3, 0)),
    Theme.TRANSITIONS: ((1, 1, 1), (1, 1, 2), (1, 2, 0), (1, 2, 1), (3, 1, 0)),
    Theme.HANDOVERS: ((2, 1, 0), (2, 1, 1), (2, 2, 0)),
}
"""Shards, replicas of each, and nodes without data."""
_WITHOUT_REPLICAS = {Theme.TRANSITIONS: ((1, 0, 2), (3, 0, 0)), Theme.HANDOVERS: ((2, 0, 1), (3, 0, 0))}
_SIX_NODES = (3, 1, 0)
_DEFAULT_SHAPES = {
    Theme.DISKS: ((1, 2, 0), (1, 2, 1)),
    Theme.RESTARTS: (_SIX_NODES, _SIX_NODES, (3, 0, 0), (2, 2, 0)),
    Theme.MEMBERS: ((2, 1, 1), (2, 2, 0), (1, 2, 1)),
    Theme.SETTINGS: (_SIX_NODES, (2, 1, 0), (1, 2, 1)),
    Theme.TRANSITIONS: (_SIX_NODES, (2, 1, 0), (3, 0, 0), (1, 2, 0)),
    Theme.HANDOVERS: (_SIX_NODES, _SIX_NODES, (2, 1, 0), (3, 0, 0)),
}
"""A disk that loses what is below the floor can split a transaction, so that theme has only one shard."""


def play(seed: int, theme: Theme | None = None, *, is_default: bool = False) -> DurableCluster:
    """With `is_default`, the cluster starts in the default mode, and usually has several shards.

    Raises InvariantError. Any exception carries the seed and the end of the trace as notes.
    """
    rng, theme = Random(seed), theme or list(Theme)[seed % len(Theme)]
    shapes = _DEFAULT_SHAPES[theme] if is_default else _SHAPES.get(theme, _ONE_SHARD)
    shards, replicas, witnesses = shape = rng.choice(shapes)
    settings = Settings(
        node_timeout_ms=NODE_TIMEOUT_MS,
        must_acknowledge=rng.choice((1, 1, 1, min(replicas, 2))),
        may_shrink=rng.random() < 0.4 and theme not in (Theme.DISKS, Theme.RESTARTS),
        require_full_coverage=rng.random() < 0.5,
        forget_ttl_ms=2_000,
    )
    if is_default:
        settings = settings.replace(is_durable=True, must_acknowledge=0, may_shrink=False)
    elif (other := Random(f"default {seed}")).random() < DEFAULT_SHARE:
        if theme in _WITHOUT_REPLICAS and other.random() < 0.3:
            shards, replicas, witnesses = shape = other.choice(_WITHOUT_REPLICAS[theme])
        if replicas > 1 or theme not in (Theme.DISKS, Theme.RESTARTS):  # these may damage an only copy
            settings = settings.replace(is_durable=True, must_acknowledge=0, may_shrink=False)
    cluster = DurableCluster(seed, shards * (1 + replicas) + witnesses, settings, CLOCK_SPREAD_MS)
    cluster.client_pause_ms, cluster.has_readers = rng.choice((60, 200, 400)), rng.random() < 0.7
    for machine in cluster.machines:
        machine.resumes_stream = rng.random() < 0.3
    cluster.configure(_without_failover(seed, len(cluster.nodes)), replica_no_failover=True)
    try:
        chaos = DurableChaos(cluster, rng, theme, shards, replicas)
        cluster.form(replicas, witnesses=witnesses, voters=chaos.voters)
        cluster.recover()
        if shards > 1:
            cluster.start_transactions()
        for _ in range(ROUNDS):
            chaos.play_round()
    except Exception as error:
        error.add_note("\n".join(list(cluster.trace)[-NOTED_LINES:]))
        error.add_note(f"shape {shape}, minimum {settings.minimum_copies}, first voters {chaos.voters}")
        error.add_note(f"again with gossip.testing.durable.chaos.play({seed}, {theme}, {is_default=})")
        raise
    return cluster


def _without_failover(seed: int, node_count: int) -> list[int]:
    """Drawn from a stream of its own, so that it changes no other choice of the seed."""
    rng = Random(f"no-failover {seed}")
    share = rng.choice((0.5, 1)) if rng.random() < NO_FAILOVER_SHARE else 0
    return [number for number in range(1, node_count + 1) if rng.random() < share]


class DurableChaos(Chaos):
    _cluster: DurableCluster

    def __init__(
        self, cluster: DurableCluster, rng: Random, theme: Theme, shards: int, replicas: int
    ) -> None:
        super().__init__(cluster, rng, NODE_TIMEOUT_MS, moves=False)
        self._theme = theme
        self._shards, self._replicas = shards, replicas
        self._numbers = [node.number for node in cluster.nodes]
        self._wanted = cluster[1].settings.must_acknowledge or (replicas + 1) // 2
        self.voters = self._some_voters()
        self._faults += [self._lag, self._lag, self._slow_disk, self._cut, self._cut, self._power_cut]
        self._faults += [self._fail_primary, self._aim] * 3
        if shards > 1:
            self._faults += [self._hit_transaction] * 6
        if theme is Theme.SETTINGS:
            self._faults += [self._bump_epoch] * 3
        if theme is Theme.DISKS:
            fragile = rng.randint(1, replicas + 1)
            cluster.machine(fragile).syncs_always = False
            self._faults += [partial(self._reboot, fragile)] * 6

    def play_round(self) -> None:
        self._cluster.note("a new round")
        rounds: dict[Theme, Callable[[], None]] = {
            Theme.DISKS: self._disturb,
            Theme.RESTARTS: self._restart,
            Theme.MEMBERS: self._change_members,
            Theme.SETTINGS: partial(self._disturb, self._change_minimum, self._change_voters),
            Theme.TRANSITIONS: self._end_records,
            Theme.HANDOVERS: self._reshard,
        }
        rounds[self._theme]()

    def _disturb(self, *work: Callable[[], object], repair: Callable[[], None] = lambda: None) -> None:
        cluster, rng = self._cluster, self._rng
        steps = [*work, *rng.choices(self._faults, k=rng.randint(2, 4))]
        if rng.random() < 0.5:
            rng.shuffle(steps)
        else:  # the most dangerous order
            steps = [
                self._leave_behind,
                *work,
                self._fail_primary,
                rng.choice((steps[-1], self._fail_primary)),
            ]
        for step in steps:
            step()
            cluster.advance(rng.randint(1, rng.choice((30, 400, 400, 2 * NODE_TIMEOUT_MS))))
        cluster.advance(rng.randint(1, 2 * NODE_TIMEOUT_MS))
        cluster.recover(repair)

    # faults

    def _some_time_ms(self) -> int:
        return self._rng.randint(1, self._rng.choice((100, NODE_TIMEOUT_MS, 4 * NODE_TIMEOUT_MS)))

    def _restart_later(self, number: int) -> None:
        if self._rng.random() < 0.75:  # else it stays off until the round ends
            super()._restart_later(number)

    def _lag(self) -> None:
        number = self._rng.choice(self._numbers)
        machine = self._cluster.machine(number)
        machine.lag_ms, machine.full_sync_ms = self._rng.choice((50, 300, 3_000)), self._some_time_ms()
        self._cluster.note(f"{number} lags by {machine.lag_ms} ms, and syncs in {machine.full_sync_ms}")

    def _leave_behind(self) -> None:
        cluster = self._cluster
        if not (replicas := [at for at, life in cluster.lives.items() if life.core.state.me.is_replica]):
            return
        number = self._rng.choice(replicas)
        cluster.note(f"{number} falls behind")
        cluster.machine(number).lag_ms = 3 * NODE_TIMEOUT_MS
        cluster.advance(cluster.client_pause_ms)

    def _slow_disk(self) -> None:
        number, fsync_ms = self._rng.choice(self._numbers), self._rng.choice((30, 300, 2_500))
        self._cluster.machine(number).fsync_ms = fsync_ms
        self._cluster.note(f"{number} takes {fsync_ms} ms for an fsync")

    def _cut(self, number: int = 0) -> None:
        rng, number = self._rng, number or self._rng.choice(self._numbers)
        others = [each for each in self._numbers if each != number]
        ports = rng.choice(((PORT,), (BUS_PORT,), (PORT, BUS_PORT)))
        count = rng.choice((1, 2, len(others)))
        self._cluster.cut(number, rng.sample(others, count), ports, rejects=rng.random() < 0.6)

    def _reboot(self, number: int) -> None:
        if number in self._cluster.lives:
            self._cluster.power_off(number)
            self._cluster.start(number)

    def _transact(self) -> list[int]:
        """Take a transaction to any of its steps. Returns its nodes."""
        numbers = self._cluster.transact() if self._shards > 1 else []
        if numbers:
            self._cluster.advance(self._rng.randint(1, 20))
        return numbers

    def _hit_transaction(self) -> None:
        numbers = self._transact()
        for number in self._rng.sample(numbers, min(len(numbers), self._rng.randint(1, 2))):
            self._hit(number)

    def _fail_primary(self) -> None:
        self._transact()
        self._hit(self._cluster.owner(self._rng.choice(SLOTS)))

    def _hit(self, number: int) -> None:
        cluster, rng = self._cluster, self._rng
        if number not in cluster.lives or cluster.is_recovering:  # nothing would end a fault that late
            return
        match rng.choice(("stop", "stop", "pause", "partition", "cut")):
            case "stop":
                rng.choice((cluster.crash, cluster.crash, cluster.power_off))(number)
                self._restart_later(number)
            case "pause":
                cluster.pause(number, self._some_time_ms())
            case "partition":
                cluster.partition([sorted({number, rng.choice(self._numbers)})])
            case _:
                self._cut(number)

    def _aim(self) -> None:
        """Cause an election, and hit its winner, or a node in the middle of changing a record."""
        cluster, rng, left = self._cluster, self._rng, self._rng.randint(1, 20)

        def count(*numbers: int) -> None:
            nonlocal left
            left -= 1
            if not left:
                cluster.agenda.after(rng.choice((0, 0, 5, 50)), partial(self._hit, rng.choice(numbers)))

        if rng.random() < 0.3:
            cluster.on_win, left = count, 1
        else:
            cluster.on_proposal = count
        self._fail_primary()

    def _restart(self) -> None:
        """Cut all power. Then either one AOF is short, or one node stays off, which must not stop writes."""
        cluster, victim = self._cluster, self._rng.randint(1, self._shards * (self._replicas + 1))
        cluster.machine(self._rng.choice(self._numbers)).fsync_ms = self._rng.choice((0, 30, 300))
        cluster.advance(self._rng.randint(1, NODE_TIMEOUT_MS))
        self._transact()
        for number in list(cluster.lives):
            cluster.power_off(number)
        if self._replicas > self._wanted and self._rng.random() < 0.4:
            for number in set(self._numbers) - {victim}:
                cluster.start(number)
            if not (cluster.writes_within(5 * NODE_TIMEOUT_MS) or victim in self._awaited().values()):
                raise InvariantError(f"stuck while only {victim} is off")
        else:
            if self._replicas > 1 or cluster[victim].settings.must_acknowledge:  # else maybe an only copy
                cluster.truncate(victim)
            for number in self._rng.sample(self._numbers, len(self._numbers)):
                cluster.start(number)
                cluster.advance(self._rng.randint(0, 50))
        cluster.recover()

    def _awaited(self) -> dict[int, int]:
        """The nodes that only cluster-replica-no-failover keeps from standing, each with its primary."""
        cluster = self._cluster
        return {
            number: int(cluster.number_of(record.primary))
            for number, life in cluster.lives.items()
            if (record := life.core.record) and (why := life.core.election_wait) and why[0] == "no-failover"
        }

    # the operator

    def _some_voters(self) -> list[int]:
        return sorted(self._rng.sample(self._numbers, 3))

    def _change_voters(self, voters: list[int] | None = None) -> None:
        if number := self._running():
            self._cluster.try_set_voters(number, self._some_voters() if voters is None else voters)

    def _bump_epoch(self) -> None:
        """A primary that is cut off, and may be replaced, takes a greater config epoch than its successor."""
        cluster = self._cluster
        if number := cluster.owner():
            self._hit(number)
            cluster.order(number, "renew its claim", Core.keep_slots)

    def _change_minimum(self) -> None:
        rng = self._rng
        numbers = rng.choice((self._numbers, self._numbers, rng.sample(self._numbers, 2)))
        count = rng.randint(not self._cluster[1].settings.is_durable, min(self._replicas, 2))
        self._cluster.configure(numbers, must_acknowledge=count, may_shrink=rng.random() < 0.3)

    def _change_members(self) -> None:
        cluster, rng = self._cluster, self._rng
        selves = {number: life.core.state.me for number, life in cluster.lives.items()}
        replicas = [number for number, me in selves.items() if me.is_replica]
        empty = [number for number, me in selves.items() if me.is_primary and not me.slots]
        choices = [partial(self._join, number) for number in empty]
        choices += [partial(self._forget, number) for number in replicas if number not in self.voters]
        choices.append(partial(self._send_away, rng.choice(replicas)))
        self._disturb(rng.choice(choices), repair=self._restore_members)

    def _join(self, number: int) -> None:
        cluster = self._cluster
        if self._rng.random() < 0.5:
            cluster.configure([number], must_acknowledge=0, is_durable=False)
        cluster.machine(number).full_sync_ms = self._some_time_ms()
        if (primary := cluster.owner()) and cluster.replicate(number, primary) and self._rng.random() < 0.5:
            self._switch(number)

    def _forget(self, number: int) -> None:
        """The forgotten node's machine boots again, and it replicates as before."""
        cluster = self._cluster
        if number in cluster.lives and cluster.core(number).state.me.is_replica and cluster.owner():
            cluster.crash(number)
            cluster.forget(number)
            cluster.start(number)
            if self._rng.random() < 0.5:
                cluster.partition([[cluster.owner(), number]])

    def _send_away(self, number: int) -> None:
        cluster = self._cluster
        if number not in cluster.lives or not (primary := cluster.core(number).state.me.primary):
            return
        if others := [
            owner for slot in SLOTS if slot not in primary.slots and (owner := cluster.owner(slot))
        ]:
            cluster.replicate(number, others[0])
        else:
            cluster.order(number, "replicate no one", Core.replicate_no_one)

    def _restore_members(self) -> None:
        """Meet the forgotten nodes again, and give a shard that cannot write a replica that is free.

        Let a replica fail over if the primary that it waits for has left the shard.
        """
        cluster = self._cluster
        for number, primary in self._awaited().items():
            shards = {cluster.core(at).state.me.shard_id for at in (number, primary) if at in cluster.lives}
            if len(shards) > 1:
                cluster.configure([number], replica_no_failover=False)
        selves = {life.node.number: life.core.state.me for life in cluster.running()}
        for number, me in selves.items():
            views = [core.state.members.get(me.node_id, me) for core in cluster.cores()]
            if me.is_primary and not me.slots and any(each.config_epoch > me.config_epoch for each in views):
                cluster.act(number, _bump)  # a restarted peer remembers the epoch of its former primary
            is_banned = any(me.node_id in core.state.forgotten for core in cluster.cores())
            for other in selves:
                if me.node_id not in cluster.core(other).state.members and not is_banned:
                    cluster.act(other, partial(_meet, cluster[number].ip))
        sizes = {
            at: sum(each.shard_id == me.shard_id for each in selves.values()) for at, me in selves.items()
        }
        short = [at for at, me in selves.items() if me.slots and sizes[at] <= self._replicas]
        free = [at for at, me in selves.items() if not me.slots and not 1 < sizes[at] <= self._replicas + 1]
        if short and free and (sizes[free[0]] == 1 or cluster.lives[free[0]].host.is_linked):
            cluster.replicate(free[0], short[0])

    def _end_records(self) -> None:
        """End the records under faults, and let them begin again under more."""
        cluster, ledger = self._cluster, self._cluster.ledger
        way, before = self._rng.choice(("voters", "degrade")), cluster[1].settings

        def switch(*, on: bool) -> None:
            if not on:
                ledger.give_up_records()
            if way == "voters":
                self._change_voters(None if on else [])
            elif on:  # as before, whatever a winner has inherited meanwhile
                minimum = {"must_acknowledge": before.must_acknowledge, "may_shrink": before.may_shrink}
                cluster.configure(self._numbers, may_degrade=False, **minimum)
            else:
                cluster.configure(self._numbers, may_degrade=True)

        def insist() -> None:
            if way == "degrade":  # a winner may have inherited the minimum
                cluster.configure([at for at in cluster.lives if cluster.core(at).record], may_degrade=True)

        self._disturb(partial(switch, on=False), repair=insist)
        ledger.expects_records = not any(core.record for core in cluster.cores())
        self._disturb(partial(switch, on=True))

    def _reshard(self) -> None:
        """Begin while all nodes are healthy, because few moves get as far as the grant otherwise."""
        for _ in range(self._rng.randint(1, 4)):
            self._transact()
            self._move_slot()
            self._cluster.advance(self._rng.randint(20, 150))
        self._disturb(self._move_slot)

    def _move_slot(self) -> None:
        cluster, slot = self._cluster, self._rng.choice(SLOTS)
        source = cluster.owner(slot)
        targets = sorted(set(map(cluster.owner, SLOTS)) - {source, 0})
        is_busy = any(life.closed for life in cluster.lives.values())
        if source and targets and not (is_busy or cluster.core(source).state.leaving):
            Handover(cluster, slot, source, targets[0], partial(self._hit_ends, source, targets[0]))

    def _hit_ends(self, *ends: int) -> None:
        """Hit neither end of a handover, one or both, at any of its steps."""
        for number in self._rng.sample(ends, self._rng.randint(0, len(ends))):
            self._cluster.agenda.after(
                self._rng.randint(0, self._rng.choice((12, 60))), partial(self._hit, number)
            )


def _bump(core: Core, now_ms: int) -> None:
    core.bump_epoch(now_ms)


def _meet(ip: str, core: Core, now_ms: int) -> None:
    core.meet(ip, PORT, BUS_PORT, now_ms)
