"""Where and for how long an event excuses errors and delays. `effects` says which kinds it may cause.

Events record their *outages*, and clients the *symptoms* that they see. After the round each outage becomes a
few *windows*: some slots or nodes, from one time to another. An error must fall into a window of its slot or
of the node that the client talks to. A request must end within PROMPT_S, or else with such a window.

All times are those of an idle machine. `symptoms_outside` adds an allowance for the load.
"""

import math
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import NamedTuple

from gossip.slots import SlotSet

PROMPT_S = 1.0
"""The longest that a request may take, or a durable shard to get around a failure once it is noticed."""
REJOIN_S = 2.0
"""A replica may pause for a second before it connects again, and then has another to catch up."""
CACHE_FACTOR = 2
"""A cache follows Redis's rules, which are slower: a verdict of failure may stand for two node timeouts."""

_NO_SLOTS, _ALL_SLOTS = SlotSet(), SlotSet.all()


class Cause(Enum):
    EXIT = auto()
    """The nodes refuse connections, so their peers notice at once."""
    SILENCE = auto()
    """The nodes hang or are cut off, which takes the node timeout to notice."""
    IMPAIRMENT = auto()
    """Any other fault. The cluster need not get around it while it lasts."""
    CHANGE = auto()
    """Planned work that pauses requests, replaces a primary or stops a node."""


@dataclass
class Outage:
    """`nodes` are ports. It concerns the slots of the `shard` with that number, if any, and `slots`."""

    cause: Cause
    nodes: frozenset[int] = frozenset()
    shard: int | None = None
    slots: SlotSet = _NO_SLOTS
    begin_s: float = field(default_factory=time.monotonic)
    struck_s: float = math.inf  # by then the fault was certainly in effect
    end_s: float = math.inf
    has_successor: bool = False  # the event has kept a primary down until it was replaced


@dataclass
class ShardLayout:
    """`slots` include those that move to it during the round."""

    primary: int
    members: frozenset[int]
    slots: SlotSet
    minimum_copies: int = 0  # the highest during the round; 0 in a cache


@dataclass
class Layout:
    """The cluster at the start of a round, and what events add. `electorates` are all its sets of voters."""

    nodes: frozenset[int]
    shards: list[ShardLayout]
    electorates: list[frozenset[int]]
    node_timeout_s: float
    is_cache: bool = False
    needs_full_coverage: bool = False
    full_sync_s: float = 0  # for which snapshots are slowed down


class Symptom(NamedTuple):
    """An error, or else a request that took long. Without a `slot` it may depend on any shard or node."""

    text: str
    is_error: bool
    slot: int | None
    nodes: frozenset[int]
    begin_s: float
    end_s: float


class Window(NamedTuple):
    begin_s: float
    end_s: float
    slots: SlotSet = _NO_SLOTS
    nodes: frozenset[int] = frozenset()

    def concerns(self, symptom: Symptom) -> bool:
        return symptom.slot is None or symptom.slot in self.slots or bool(symptom.nodes & self.nodes)


class Outages:
    """Those of one round."""

    def __init__(self, layout: Layout) -> None:
        self.layout = layout
        self.all: list[Outage] = []
        self.symptoms: list[Symptom] = []

    def since_last_s(self) -> float:
        """For how long there has been none."""
        return max(time.monotonic() - max((each.end_s for each in self.all), default=0), 0)

    def symptoms_outside(self, allowance_s: float) -> list[Symptom]:
        """Those without an excuse. Nodes that have joined in a round with a fault may not serve yet."""
        windows = sorted(self.windows(), key=lambda window: window.begin_s)
        return [
            symptom
            for symptom in self.symptoms
            if not (self._faults() and symptom.nodes - self.layout.nodes)
            and not is_excused(symptom, windows, allowance_s)
        ]

    def windows(self) -> Iterator[Window]:
        for outage in self.all:
            if outage.cause is Cause.CHANGE and not self._may_lose_majority():
                end_s = outage.end_s + REJOIN_S + self.layout.full_sync_s
                yield Window(outage.begin_s, end_s, self._slots(outage), outage.nodes)
            else:
                yield from self._windows_of_fault(outage)

    def _windows_of_fault(self, outage: Outage) -> Iterator[Window]:
        layout, begin_s = self.layout, outage.begin_s
        hits_primary, loses_majority = self._may_hit_primary(outage), self._may_lose_majority()
        return_s = self._bound_s(layout.node_timeout_s) if hits_primary or loses_majority else REJOIN_S
        back_s = outage.end_s + return_s + layout.full_sync_s
        yield Window(begin_s, back_s, _ALL_SLOTS if loses_majority else _NO_SLOTS, outage.nodes)
        if outage.shard is None:
            return
        shard = layout.shards[outage.shard]
        survivors = len(shard.members - self._down())
        bypassed_s = min(self._bypassed_s(outage), back_s) if survivors else back_s
        if hits_primary and layout.needs_full_coverage:
            yield Window(begin_s, bypassed_s, _ALL_SLOTS)
        if hits_primary or shard.minimum_copies:
            yield Window(
                begin_s, bypassed_s if survivors >= shard.minimum_copies else back_s, self._slots(outage)
            )

    def _bypassed_s(self, outage: Outage) -> float:
        """When the shard has a primary that does without these nodes. Only a single fault has a bound."""
        if (
            outage.cause not in (Cause.EXIT, Cause.SILENCE)
            or len(self._faults()) > 1
            or self._overlaps(outage)
        ):
            return math.inf
        if self._may_hit_primary(outage) and self.layout.is_cache and not outage.has_successor:
            return math.inf
        return outage.struck_s + self._bound_s(self.layout.node_timeout_s * (outage.cause is Cause.SILENCE))

    def _bound_s(self, wait_s: float) -> float:
        return (wait_s + PROMPT_S) * (CACHE_FACTOR if self.layout.is_cache else 1)

    def _faults(self) -> list[Outage]:
        return [each for each in self.all if each.cause is not Cause.CHANGE]

    def _down(self) -> set[int]:
        return {node for each in self.all for node in each.nodes}

    def _slots(self, outage: Outage) -> SlotSet:
        return outage.slots if outage.shard is None else outage.slots | self.layout.shards[outage.shard].slots

    def _overlaps(self, outage: Outage) -> bool:
        """Whether the round has another outage of its shard, which may change the roles."""
        return any(each is not outage and each.shard == outage.shard for each in self.all)

    def _may_hit_primary(self, outage: Outage) -> bool:
        if outage.shard is None:
            return False
        return self.layout.shards[outage.shard].primary in outage.nodes or self._overlaps(outage)

    def _may_lose_majority(self) -> bool:
        """Under Redis's rule a vote passes to the successor, so it counts as the first primary's."""
        down = self._down() | {
            self.layout.shards[each.shard].primary for each in self._faults() if self._may_hit_primary(each)
        }
        return bool(self._faults()) and any(
            2 * len(each & down) >= len(each) for each in self.layout.electorates
        )


def is_excused(symptom: Symptom, windows: list[Window], allowance_s: float) -> bool:
    """`windows` are in the order of their beginnings."""
    windows = [window for window in windows if window.concerns(symptom)]
    if symptom.is_error:
        return any(
            each.begin_s <= symptom.end_s and symptom.begin_s <= each.end_s + allowance_s for each in windows
        )
    due_s = symptom.begin_s + PROMPT_S
    for window in windows:
        if window.begin_s <= due_s + allowance_s:
            due_s = max(due_s, window.end_s)
    return symptom.end_s <= due_s + allowance_s
