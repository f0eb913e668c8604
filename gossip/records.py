"""A durable shard's record, and the values that go with it. `gossip.durable` has the protocol.

    none ──▶ reserved ──▶ active ──▶ retired ──▶ reserved …
                └───────────────────────▲

An *active* record names the nodes that have every confirmed write. A *reserved* one names none yet, but
already bars elections by Redis's rule. A *retired* one means the same as none.
"""

import re
from collections.abc import Mapping
from enum import StrEnum
from functools import lru_cache
from typing import NamedTuple, Protocol

from gossip.node_lines import parse_slots
from gossip.slots import SlotSet

_ID = "[0-9a-f]{40}"
_NUMBER = "[0-9]{1,19}"
_HEX = "[0-9a-f]{1,16}"
_SLOTS = "[0-9,-]*"
_MOVE = f"{_HEX}:[a-z]+:{_ID}:{_NUMBER}:{_SLOTS}"
_record = re.compile(
    f"({_ID}):({_NUMBER}):({_NUMBER}):({_ID}):({_HEX}):({_NUMBER}):({_NUMBER}):({_NUMBER}):({_NUMBER})"
    f"((?:,{_ID}={_HEX})*)(?:;({_SLOTS})((?:;{_MOVE})*))?"
).fullmatch
_register = re.compile(f"({_ID})/({_NUMBER})/(.*)").fullmatch


class DataPosition(NamedTuple):
    """How far a node's data goes. It includes every confirmed write that a lower position includes."""

    epoch: int = 0
    offset: int = 0


NO_DATA = DataPosition()


def _format_slots(slots: SlotSet) -> str:
    return str(slots).replace(" ", ",")


def _parse_slots(text: str) -> SlotSet:
    return parse_slots(text.replace(",", " "))[0]


class MoveState(StrEnum):
    EXPECTED = "expected"
    GIVEN = "given"
    TAKEN = "taken"


class Grant(NamedTuple):
    """A move's number, and the epoch of the leader that may give the slots."""

    number: int
    epoch: int


class Move(NamedTuple):
    """One side of a handover (`gossip.durable.moves`). The shard `peer` took part in `peer_epoch`."""

    number: int
    state: MoveState
    peer: str
    peer_epoch: int
    slots: SlotSet

    def __str__(self) -> str:
        return f"{self.number:x}:{self.state}:{self.peer}:{self.peer_epoch}:{_format_slots(self.slots)}"

    @classmethod
    def parse(cls, text: str) -> Move:
        number, state, peer, epoch, slots = text.split(":")
        return cls(int(number, 16), MoveState(state), peer, int(epoch), _parse_slots(slots))


class ShardRecord(NamedTuple):
    """Who leads a shard, and who has its confirmed writes.

    `version` is the ballot that wrote this value. `primary` was elected in `epoch`. Its stream has the id
    `history` (0: not started yet), and by `start_offset` it has all that earlier epochs confirmed. A write
    needs `minimum` copies, the primary's included. Readers may have seen unconfirmed data up to `floor`.

    `copies` lists the *in-sync* nodes, each with the id of its copy of the data. A node draws a new copy id
    whenever it may have lost data: when it starts, and when it changes shards.

    The shard does not serve its `barred` slots. `moves` are its unfinished handovers.
    """

    shard: str
    version: int
    epoch: int
    primary: str
    history: int = 0
    start_offset: int = 0
    minimum: int = 0
    floor: DataPosition = NO_DATA
    copies: tuple[tuple[str, int], ...] = ()
    barred: SlotSet = SlotSet()
    moves: tuple[Move, ...] = ()

    @property
    def moving(self) -> SlotSet:
        return SlotSet.joined(move.slots for move in self.moves)

    def move(self, number: int) -> Move | None:
        return next((move for move in self.moves if move.number == number), None)

    @property
    def in_sync(self) -> frozenset[str]:
        return frozenset(node for node, _ in self.copies)

    @property
    def is_active(self) -> bool:
        return bool(self.copies)

    @property
    def is_retired(self) -> bool:
        return not self.minimum

    def copy_of(self, node: str) -> int | None:
        return dict(self.copies).get(node)

    def retired(self) -> ShardRecord:
        return ShardRecord(self.shard, self.version, self.epoch, self.primary)

    def with_copies(self, copies: Mapping[str, int]) -> ShardRecord:
        return self._replace(copies=tuple(sorted(copies.items())))

    def has_same_leader(self, other: ShardRecord) -> bool:
        return (self.shard, self.epoch, self.primary) == (other.shard, other.epoch, other.primary)

    def has_same_content(self, other: ShardRecord) -> bool:
        return self.shard == other.shard and self[2:] == other[2:]

    def __str__(self) -> str:
        """The form in nodes.conf and on the bus: the fields in their order, then `,node=copy id` for each.

        If slots are barred or moving, `;barred slots` follows, and `;move` for each.
        """
        text = (
            f"{self.shard}:{self.version}:{self.epoch}:{self.primary}:{self.history:x}:{self.start_offset}:"
            f"{self.minimum}:{self.floor.epoch}:{self.floor.offset}"
        ) + "".join(f",{node}={copy_id:x}" for node, copy_id in self.copies)
        if not (self.barred or self.moves):
            return text
        return ";".join([text, _format_slots(self.barred), *map(str, self.moves)])

    @classmethod
    @lru_cache(maxsize=256)  # every request for a lease repeats the record
    def parse(cls, text: str) -> ShardRecord:
        """The reverse of `str`. Raises ValueError."""
        found = _record(text)
        if found is None:
            raise ValueError(f"{text[:100]!r} is not a shard's record")
        version, epoch, start_offset, minimum, *floor = map(int, found.group(2, 3, 6, 7, 8, 9))
        record = cls(
            found[1], version, epoch, found[4], int(found[5], 16), start_offset, minimum, DataPosition(*floor)
        )
        if found[11] is not None:
            moves = tuple(map(Move.parse, found[12].split(";")[1:]))
            moving = [bounds for move in moves for bounds in move.slots.ranges()]
            if len(SlotSet.from_ranges(moving)) != sum(len(move.slots) for move in moves):
                raise ValueError("a slot is in two moves of a shard's record")
            record = record._replace(barred=_parse_slots(found[11]), moves=moves)
        return record.with_copies({each[:40]: int(each[41:], 16) for each in found[10].split(",")[1:]})


def latest(*records: ShardRecord | None) -> ShardRecord | None:
    return max(filter(None, records), key=lambda record: record.version, default=None)


class Register(NamedTuple):
    """What a voter keeps for one shard: the highest ballot that it has seen, and the last value accepted."""

    shard: str
    promised: int = 0
    accepted: ShardRecord | None = None

    def merged(self, other: Register) -> Register:
        return Register(self.shard, max(self.promised, other.promised), latest(self.accepted, other.accepted))

    def __str__(self) -> str:
        return f"{self.shard}/{self.promised}/{self.accepted or ''}"

    @classmethod
    def parse(cls, text: str) -> Register:
        """The reverse of `str`. Raises ValueError."""
        found = _register(text)
        if found is None:
            raise ValueError(f"{text[:100]!r} is not a voter's copy of a record")
        return cls(found[1], int(found[2]), ShardRecord.parse(found[3]) if found[3] else None)


class CommitRule(NamedTuple):
    """When a primary may send a reply.

    An offset is confirmed once all the `awaited` replicas have acknowledged it, and at least `needed` of the
    `in_sync` ones. Reads may also show data up to `floor_offset` (-1: none). Any reply must stem from a
    command that ran before `lease_until_ms`. A reply after `renew_from_ms` calls for `Core.renew_lease`.
    With `awaits_acks`, each acknowledgement calls for `Core.count_acks`. With `has_live_replicas`, enough of
    the shard's nodes answer on the bus, so a lack of replicas should end soon.

    `in_sync` is None until the record is active. The directives then apply, with no lease, and `awaited`
    adds to them.
    """

    awaited: frozenset[str] = frozenset()
    in_sync: frozenset[str] | None = None
    needed: int = 0
    floor_offset: int = -1
    lease_until_ms: int = 0
    renew_from_ms: int = 0
    awaits_acks: bool = False
    has_live_replicas: bool = False

    def without_lease(self) -> CommitRule:
        return self._replace(lease_until_ms=0, renew_from_ms=0, awaits_acks=False)


class SavedPosition(NamedTuple):
    """A position as a node's files state it. An older RDB file has no `shard` ("") and no `epoch` (0)."""

    shard: str
    epoch: int
    history: int
    offset: int


class DurableHost(Protocol):
    """What the records' protocol needs to know beyond `gossip.settings.Host`."""

    def has_held_reads(self) -> bool:
        """On a primary, whether a read waits for unconfirmed data, or was refused for it a moment ago."""

    def awaits_files(self) -> bool:
        """Whether the append-only file is on, but does not have the data yet."""

    def stream_mark(self) -> int:
        """On a primary, a number that grows with the stream, also with each request for acknowledgements."""

    def acknowledged_marks(self) -> Mapping[str, int]:
        """On a primary, how far each replica that grants leases has acknowledged the stream, as a mark."""

    def stream_silence_ms(self, now_ms: int) -> int:
        """How long ago this process last got a primary's stream, or else started."""

    def has_undecided_parts(self) -> bool:
        """On a primary, whether a transaction across shards waits for the other shards' answers."""

    def saved_position(self) -> SavedPosition | None:
        """The position of the files loaded at start; None if they had none, or the data was replaced."""

    def is_usable(self) -> bool:
        """False while the data is dropped for a full sync, or the stream could not be applied to it."""

    def is_stalled(self) -> bool:
        """Whether a long command keeps us from sending the stream and reading acknowledgements."""

    def has_bad_disk(self) -> bool:
        """Whether the disk refuses writes, or recent ones have each waited for it for a second or more."""
