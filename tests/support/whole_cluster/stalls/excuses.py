"""Which fault excuses what, where and for how long.

Events record their *faults*, and clients their *symptoms*: all that a healthy single server would not have
shown them. After a round, each fault becomes a few *windows*. A symptom needs a window of its kind, for the
client's node or for a shard that the request needs. A wrong reply is no symptom, since nothing excuses it.

A stall is no failure, so it excuses only delays. The same goes for a pause that is too short to be noticed.
"""

import math
from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum, Flag, auto
from typing import NamedTuple

from failures.cells import IN_FLIGHT_S, REFUSED_S, RETURN_S, SILENT_S
from whole_cluster.deployment import copies_for
from whole_cluster.load import STEPS
from whole_cluster.outages import is_excused
from whole_cluster.stalls.scenario import Setup

SHORT_PAUSE_S = 0.5
"""TCP's next retransmission then arrives within cluster-machine-timeout."""
KNOWN_LAG_S = SILENT_S
"""A replica that has acknowledged nothing for so long is known to be behind."""


class Roles(NamedTuple):
    """Of one shard. Every election raises its `epoch`."""

    primary: int
    replicas: list[int]
    epoch: int

    @property
    def members(self) -> list[int]:
        return [self.primary, *self.replicas]


class Kind(Flag):
    DELAY = auto()
    CLOSED = auto()
    INTERRUPTED = auto()
    """On a proxy port: UNCONFIRMED, TRYAGAIN, a failed WATCH, or a transaction or BLPOP that is cut off."""
    REFUSED = auto()
    """On a node's own port: MOVED, CLUSTERDOWN and the like."""
    DISORDER = auto()
    """A connection's later write without its earlier one."""
    TORN = auto()
    """Half a transaction. Only a loss explains it."""
    TOO_FEW_REPLICAS = auto()
    TIMED_OUT = auto()
    """A durable shard's error after min-replicas-acknowledge-timeout."""
    LOSS = auto()
    """What a node does in such a window may be undone."""

    FAILURE = DELAY | INTERRUPTED | REFUSED | DISORDER


class Cause(Enum):
    STALL = auto()
    PAUSE = auto()
    UNLINK = auto()
    STOP = auto()
    KILL = auto()


@dataclass
class Fault:
    """It was certainly in effect by `struck_s`."""

    cause: Cause
    machine: int
    shard: int
    begin_s: float
    struck_s: float = math.inf
    end_s: float = math.inf

    @property
    def is_failure(self) -> bool:
        if self.cause is Cause.PAUSE:
            return self.end_s - self.begin_s > SHORT_PAUSE_S
        return self.cause in (Cause.STOP, Cause.KILL)

    @property
    def resent_s(self) -> float:
        """When a client's TCP gets through after a pause: it has backed off for as long again."""
        return 2 * self.end_s - self.begin_s + REFUSED_S


class Symptom(NamedTuple):
    """If `kind` has several flags, a window for any of them excuses it."""

    kind: Kind
    text: str
    machines: frozenset[int]
    shards: frozenset[int]
    begin_s: float
    end_s: float

    @property
    def is_error(self) -> bool:
        return self.kind is not Kind.DELAY


class Window(NamedTuple):
    kinds: Kind
    begin_s: float
    end_s: float
    machines: frozenset[int] = frozenset()
    shards: frozenset[int] = frozenset()

    def concerns(self, symptom: Symptom) -> bool:
        """Work across shards may also wait for the reservations of any node that stands still."""
        is_shared = symptom.kind is Kind.DELAY and len(symptom.shards) > 1
        is_here = bool(symptom.machines & self.machines or symptom.shards & self.shards)
        return bool(symptom.kind & self.kinds) and (is_here or is_shared)


@dataclass
class Round:
    """`before` and `after` are the roles by shard. The times of the windows are those of an idle machine."""

    setup: Setup
    before: list[Roles]
    after: list[Roles]
    faults: list[Fault]

    def windows(self) -> Iterator[Window]:
        for fault in self.faults:
            if fault.cause is Cause.PAUSE:
                yield from self._of_backoff(fault)
            yield from self._of_failure(fault) if fault.is_failure else self._of_stall(fault)
            if not self.setup.cache:
                yield from self._of_durable_shard(fault)

    def _of_backoff(self, pause: Fault) -> Iterator[Window]:
        """A client that waits for a reply notices only afterwards that a restart has closed a connection."""
        yield Window(Kind.DELAY, pause.begin_s, pause.resent_s, frozenset({pause.machine}))
        for each in self.faults:
            if each.cause in (Cause.STOP, Cause.KILL):
                kinds = Kind.CLOSED | Kind.INTERRUPTED
                yield Window(kinds, each.begin_s, pause.resent_s, frozenset({each.machine}))

    def _of_stall(self, fault: Fault) -> Iterator[Window]:
        if fault.cause is not Cause.UNLINK:
            shards = frozenset({fault.shard} if self._may_hit_primary(fault) else ())
            end_s = fault.end_s + (RETURN_S if fault.cause is Cause.PAUSE else REFUSED_S)
            yield Window(Kind.DELAY, fault.begin_s, end_s, frozenset({fault.machine}), shards)

    def _of_failure(self, fault: Fault) -> Iterator[Window]:
        own = Kind.FAILURE if fault.cause is Cause.PAUSE else Kind.FAILURE | Kind.CLOSED
        back_s = max(each.end_s for each in self.faults) + RETURN_S
        yield Window(own, fault.begin_s, back_s, machines=frozenset({fault.machine}))
        if self._may_lose_majority():
            yield Window(Kind.FAILURE, fault.begin_s, back_s, shards=frozenset(range(self.setup.shards)))
        elif self._may_hit_primary(fault):
            is_bypassed = len(self.faults) == 1 and self.has_failed_over(fault.shard)
            bypassed_s = fault.struck_s + (SILENT_S if fault.cause is Cause.PAUSE else REFUSED_S)
            end_s = bypassed_s if is_bypassed else back_s
            yield Window(Kind.FAILURE, fault.begin_s, end_s, shards=frozenset({fault.shard}))

    def _of_durable_shard(self, fault: Fault) -> Iterator[Window]:
        kinds = Kind.DELAY | Kind.TIMED_OUT
        away = {each.machine for each in self._faults_in(fault.shard) if self._costs_a_copy(each)}
        is_cut_off = fault.cause is Cause.PAUSE and fault in self.failures_of_primary(fault.shard)
        size = 1 + self.setup.replicas
        if size - len(away) < copies_for(self.setup.minimum_copies, size) or is_cut_off:
            kinds |= Kind.TOO_FEW_REPLICAS | Kind.DISORDER
        yield Window(kinds, fault.begin_s, fault.end_s + RETURN_S, shards=frozenset({fault.shard}))

    def _costs_a_copy(self, fault: Fault) -> bool:
        return fault.is_failure or fault.machine != self.before[fault.shard].primary

    def _faults_in(self, shard: int) -> list[Fault]:
        return [each for each in self.faults if each.shard == shard]

    def _may_hit_primary(self, fault: Fault) -> bool:
        return fault.machine == self.before[fault.shard].primary or self.has_failed_over(fault.shard)

    def _may_lose_majority(self) -> bool:
        """The voters are the primaries, unless `ctl` has named others."""
        are_named = not self.setup.cache or self.setup.shards == 1
        failures = [each for each in self.faults if each.is_failure]
        return len({each.machine for each in failures if are_named or self._may_hit_primary(each)}) > 1

    def has_failed_over(self, shard: int) -> bool:
        return self.before[shard] != self.after[shard]

    def failures_of_primary(self, shard: int) -> list[Fault]:
        primary = self.before[shard].primary
        return [each for each in self.faults if each.machine == primary and each.is_failure]

    def kills_of_successors(self, shard: int) -> list[Fault]:
        """Those of replicas that may have replaced their failed primary by then."""
        failed_s = min((each.begin_s for each in self.failures_of_primary(shard)), default=math.inf)
        replicas = self.before[shard].replicas if self.has_failed_over(shard) else []
        kills = [each for each in self.faults if each.cause is Cause.KILL and each.machine in replicas]
        return [each for each in kills if each.begin_s > failed_s]

    def losses(self, allowance_s: float) -> Iterator[Window]:
        """They include the allowance. A durable shard has none, and neither has a stop in good order."""
        for shard in range(self.setup.shards) if self.setup.cache else ():
            for kill in self.kills_of_successors(shard):  # without an AOF, it may have had the only copy
                since = kill if self.setup.appendonly else self.failures_of_primary(shard)[0]
                begin_s = since.begin_s - IN_FLIGHT_S - allowance_s / STEPS
                yield Window(Kind.LOSS, begin_s, kill.struck_s, shards=frozenset({shard}))
            for fault in self.failures_of_primary(shard):
                shards, lagging = frozenset({shard}), self._lagging(fault)
                if fault.cause is Cause.KILL:  # the AOF lacks the writes made during an fsync
                    begin_s = self._stalled_s(fault) - IN_FLIGHT_S - allowance_s / STEPS
                    yield Window(Kind.LOSS, begin_s, fault.struck_s, shards=shards)
                if fault.cause is Cause.STOP or not self.has_failed_over(shard):
                    continue
                if fault.cause is Cause.PAUSE:
                    end_s = fault.struck_s + SILENT_S + allowance_s
                elif self.setup.appendonly and lagging and all(_is_known(each, fault) for each in lagging):
                    continue
                else:
                    end_s = fault.struck_s
                begin_s = min([self._stalled_s(fault), *(each.begin_s for each in lagging)])
                yield Window(Kind.LOSS, begin_s - IN_FLIGHT_S - allowance_s / STEPS, end_s, shards=shards)

    def _stalled_s(self, failure: Fault) -> float:
        """Since when the node may have been unable to pass writes on."""
        return min(each.begin_s for each in self.faults if each.machine == failure.machine)

    def _lagging(self, failure: Fault) -> list[Fault]:
        """The earlier faults of a primary's replicas, unless one of them had none."""
        replicas = self.before[failure.shard].replicas
        faults = [
            each for each in self.faults if each.machine in replicas and each.begin_s < failure.struck_s
        ]
        return faults if {each.machine for each in faults} == set(replicas) else []


def _is_known(lag: Fault, kill: Fault) -> bool:
    return lag.struck_s + KNOWN_LAG_S < kill.begin_s and kill.struck_s < lag.end_s


class Excuses:
    """Those of all rounds so far. The allowance extends no window beyond its round."""

    def __init__(self) -> None:
        self._windows: list[Window] = []
        self._allowance_s = 0.0

    def add(self, played: Round, allowance_s: float, end_s: float) -> None:
        windows = [each._replace(end_s=each.end_s + allowance_s) for each in played.windows()]
        kinds = Kind.LOSS | Kind.DISORDER | Kind.TORN
        windows += [each._replace(kinds=kinds) for each in played.losses(allowance_s)]
        self._windows += [each._replace(end_s=min(each.end_s, end_s)) for each in windows]
        self._windows.sort(key=lambda window: window.begin_s)
        self._allowance_s = allowance_s

    def cover(self, symptom: Symptom) -> bool:
        return is_excused(symptom, self._windows, 0 if symptom.is_error else self._allowance_s)
