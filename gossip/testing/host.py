"""The data of a simulated node, with replication reduced to an offset.

A running primary produces one byte a millisecond, unless its writes are paused. A replica that reaches its
primary has a full copy after SYNC_MS, and from then on its primary's offset; otherwise its offset stands
still. Offsets are computed lazily, so `Cluster` updates all hosts (`catch_up`) before connectivity changes.

A new primary starts a new history at its current offset in the previous one; `past` lists all histories.

A host may also have keys (`gossip.testing.keys`): numbers, by slot. A replica in sync has its source's keys.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from gossip.settings import StreamState
from gossip.slots import SlotSet
from gossip.testing.agenda import Agenda

SYNC_MS = 100


@dataclass
class SimHost:
    """Implements `gossip.settings.Host` in virtual time.

    `reach` returns the host that this one's replication stream comes from, or None when there is none.
    `has_copy`: it has data of its shard. `in_step`: it has synced with its current primary.
    `past` lists the histories as (id, start offset). `keys` is only ever replaced as a whole.
    """

    agenda: Agenda
    reach: Callable[[], SimHost | None]
    new_history: Callable[[], int]
    past: list[tuple[int, int]] = field(default_factory=list)
    produced: int = 0
    produced_ms: int = 0
    held_until_ms: int = 0
    following_since_ms: int | None = None
    has_copy: bool = False
    in_step: bool = False
    heard_ms: int = 0
    keys: Mapping[int, frozenset[int]] = field(default_factory=dict)
    count_replicas: Callable[[], int] = lambda: 0
    count_attached: Callable[[], int] = lambda: 0
    replica_offsets: Callable[[], Mapping[str, int]] = dict

    def __post_init__(self) -> None:
        self.produced_ms = self.agenda.now_ms
        if not self.past:
            self.past.append((self.new_history(), self.produced))

    # --- gossip.settings.Host ------------------------------------------------------------------------------

    def offset(self) -> int:
        self.catch_up()
        return self.produced

    def history(self) -> int:
        self.catch_up()
        return self.past[-1][0]

    def data_age_ms(self, now_ms: int) -> int | None:  # noqa: ARG002  (its clock may be off; ours is not)
        self.catch_up()
        return self.agenda.now_ms - self.heard_ms if self.has_copy else None

    def has_data(self) -> bool:
        self.catch_up()
        return self.produced > 0

    def whole(self) -> str:
        return ""

    def is_whole(self, whole: str) -> bool:  # noqa: ARG002
        return False

    def stream(self) -> StreamState:
        self.catch_up()
        if not self.in_step:
            return StreamState.AWAITED
        return StreamState.LOST if self.reach() is None else StreamState.UP

    def has_keys(self) -> bool:
        self.catch_up()
        return bool(self.keys)

    def count_keys_in_slot(self, slot: int) -> int:
        return len(self.keys_of(slot))

    def has_waiting_clients(self) -> bool:
        return True

    def has_pending_writes(self) -> bool:
        return False

    def data_offset(self) -> int:
        return self.offset()

    def acknowledged(self) -> Mapping[str, int]:
        return self.replica_offsets()

    def replicas_attached(self) -> int:
        return self.count_attached()

    def replicas_in_step(self) -> int:
        return self.count_replicas()

    # --- what happens to it --------------------------------------------------------------------------------

    def follow(self, data_age_ms: int | None = None) -> None:
        self.catch_up()
        self.following_since_ms, self.has_copy = self.agenda.now_ms, data_age_ms is not None
        self.in_step = False
        self.heard_ms = self.agenda.now_ms - (data_age_ms or 0)

    def lead(self) -> None:
        self.catch_up()
        self.following_since_ms, self.has_copy = None, True
        self.produced_ms = self.agenda.now_ms
        self.past.append((self.new_history(), self.produced))

    def hold_writes(self, until_ms: int) -> None:
        self.catch_up()
        self.held_until_ms = until_ms

    @property
    def holds_writes(self) -> bool:
        return self.agenda.now_ms < self.held_until_ms

    def release_writes(self) -> None:
        self.catch_up()
        self.held_until_ms = 0
        self.produced_ms = self.agenda.now_ms

    def has(self, history: int, offset: int) -> bool:
        """Whether that point of a history is in the data."""
        self.catch_up()
        return self._has(history, offset)

    def _has(self, history: int, offset: int) -> bool:
        ends = [start for _, start in self.past[1:]] + [self.produced]
        return any(name == history and offset <= end for (name, _), end in zip(self.past, ends, strict=True))

    def is_ahead_of(self, history: int, offset: int) -> bool:
        """Whether the data went beyond that point of a history at the last `catch_up`."""
        return self._has(history, offset) and offset < self.produced

    def keys_of(self, slot: int) -> frozenset[int]:
        self.catch_up()
        return self.keys.get(slot, frozenset())

    def put(self, slot: int, keys: frozenset[int]) -> None:
        """Replace the keys of a slot."""
        self.catch_up()
        others = {each: there for each, there in self.keys.items() if each != slot}
        self.keys = {**others, slot: keys} if keys else others

    def drop(self, slots: SlotSet) -> None:
        for slot in slots & SlotSet(self.keys):
            self.put(slot, frozenset())

    def catch_up(self) -> None:
        """Bring the offset up to now."""
        now_ms = self.agenda.now_ms
        if self.following_since_ms is not None:
            source = self.reach()
            if source is not None and now_ms - self.following_since_ms >= SYNC_MS:
                self.has_copy, self.heard_ms, self.in_step = True, now_ms, True
                self.produced = source.offset()
                self.past = source.past.copy()
                self.keys = source.keys
        elif now_ms >= self.held_until_ms:
            self.produced += now_ms - max(self.produced_ms, self.held_until_ms)
            self.produced_ms = now_ms
