"""The cells of the table, what is measured in each, and the rules that give its bounds."""

from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum
from itertools import product
from typing import NamedTuple

FAULT_S = 5.0
"""How long a fault lasts, unless the shard's replica needs longer to take over."""

UNNOTICED_S = 0.3
"""A gap between writes that counts as no outage."""
REFUSED_S = 1.0
SILENT_S = 3.0
RETURN_S = 3.0
IN_FLIGHT_S = 0.1
NODE_TIMEOUT_S = 15.0

CLUSTER_CLIENT, PROXY_CLIENT = "RedisCluster", "Redis at the proxy port"


class Setup(StrEnum):
    """All but the cache have the default mode."""

    SIX = "six nodes"
    CACHE = "cache"  # also six nodes
    BARE = "no replicas"
    ONE = "one shard"

    @property
    def shards(self) -> int:
        return 1 if self is Setup.ONE else 3

    @property
    def replicas(self) -> int:
        return {Setup.BARE: 0, Setup.ONE: 2}.get(self, 1)

    @property
    def cache(self) -> bool:
        return self is Setup.CACHE


class Target(StrEnum):
    PRIMARY = "primary"
    REPLICA = "replica"
    SHARD = "shard"
    ALL = "all"


class Event(StrEnum):
    KILL = "kill"  # SIGKILL, for good
    STOP = "stop and start"  # SIGTERM
    RESTART = "quick restart"  # SIGKILL, and a start at once
    DARK = "dark machine"  # its packets vanish, and it returns with its files only
    PARTITION = "partition"  # from the other nodes, but not from clients; a shard stays together


class Cell(NamedTuple):
    setup: Setup
    target: Target
    event: Event

    def __str__(self) -> str:
        return ", ".join(self)

    @property
    def takes_whole_shard(self) -> bool:
        return self.target in (Target.SHARD, Target.ALL) or not self.setup.replicas

    @property
    def has_successor(self) -> bool:
        return self.target is Target.PRIMARY and not self.takes_whole_shard

    @property
    def is_distinct(self) -> bool:
        """Whether it can happen, and shows something that no other cell does."""
        if self.target is Target.REPLICA:
            return self.setup.replicas > 0
        if self.target is Target.SHARD and self.setup in (Setup.BARE, Setup.ONE):
            return False  # that is its primary, or all nodes
        if self.event is Event.KILL:
            return self.has_successor  # else nothing would ever serve again
        return (self.target, self.event) != (Target.ALL, Event.DARK)  # to the nodes, a restart

    @property
    def outage_bound_s(self) -> float:
        """It counts from the nodes' return if the fault takes the whole shard."""
        if self.takes_whole_shard:
            return RETURN_S
        if self.target is Target.REPLICA:  # a durable write waits until the replica has left the record
            return UNNOTICED_S if self.setup.cache else REFUSED_S
        return SILENT_S if self.event in (Event.DARK, Event.PARTITION) else REFUSED_S

    @property
    def loss_bound_s(self) -> float | None:
        """None if no copy survives, so that the shard is back at its last snapshot."""
        if not self.setup.cache or self.target is Target.REPLICA or self.event is Event.STOP:
            return 0
        if self.event is Event.PARTITION:  # only a primary that loses its replicas can be replaced
            return 0 if self.target is Target.SHARD else SILENT_S
        return IN_FLIGHT_S if self.has_successor else None

    def allows(self, error: str) -> bool:
        """Whether a client of the struck shard may raise it. A write in flight has no known outcome."""
        return self.takes_whole_shard or (self.has_successor and error == "UNCONFIRMED")


CELLS = [cell for cell in map(Cell._make, product(Setup, Target, Event)) if cell.is_distinct]


class ProxyOutcome(NamedTuple):
    """What a client of the struck shard sees at a proxy port, if it has no timeout."""

    after_return_s: float
    unconfirmed_s: float
    """How long a write in flight waited for UNCONFIRMED; infinite if none got it."""


@dataclass(frozen=True)
class Outcome:
    """An outage is the longest time without a write that is acknowledged, and is still there at the end."""

    outage_s: float
    """Infinite if the shard never served again."""
    after_return_s: float
    """The same, counted from the nodes' return."""
    start_s: float
    """How much of that the processes took to start."""
    awaited_return: bool
    """Whether the outage lasted until the return."""
    others_s: float
    """The longest outage of a shard that was not struck."""
    lost_s: float
    """From the first acknowledged write that is lost to the last one."""
    lost_replicated: bool
    """Whether a write is lost that every replica had before the fault."""
    had_two_primaries: bool
    """Whether a node acknowledged a write that was sent after its successor's first."""
    errors: dict[str, set[str]]
    """What redis-py raised for the struck shard, by the client's name."""
    others_errors: set[str]
    """What it raised for the others, and their primaries' refusals."""
    longest_call_s: dict[str, float]
    """With the client's own timeouts and back-off."""
    proxy: ProxyOutcome | None = None
    """Measured only in Shoal, and for silent faults."""


def misses(cell: Cell, outcome: Outcome, allowance_s: float = 0) -> Iterator[str]:
    """The bounds that the outcome exceeds. The allowance extends the times."""
    outage_s = outcome.after_return_s if cell.takes_whole_shard else outcome.outage_s
    if outage_s > cell.outage_bound_s + allowance_s:
        yield f"an outage of {outage_s:.1f} s, above {cell.outage_bound_s:g}"
    if outage_s <= cell.outage_bound_s:  # else clients may give up
        for client, errors in outcome.errors.items():
            yield from (f"{client} raises {error}" for error in sorted(errors) if not cell.allows(error))
    if outcome.outage_s < NODE_TIMEOUT_S - UNNOTICED_S:  # else full coverage stops all shards
        if outcome.others_s > UNNOTICED_S + allowance_s:
            yield f"other shards stop for {outcome.others_s:.1f} s"
        yield from (f"other shards give {error}" for error in sorted(outcome.others_errors))
    if (bound_s := cell.loss_bound_s) is not None:
        if outcome.lost_replicated:
            yield "replicated writes are lost"
        elif outcome.lost_s > (bound_s + allowance_s if bound_s else 0):
            yield f"{outcome.lost_s:.2f} s of writes are lost, above {bound_s:g}"
    if outcome.had_two_primaries:
        yield "two primaries acknowledge writes"
