"""Hashes, lists, sets, sorted sets, streams, arrays and vector sets as modules see them.

Each method is one or two of the engine's commands: see collection.py. The signatures are stable. `limits` is
`call.limits`. A method that takes `now_ms` ignores fields that have expired by then. The engine makes random
choices and sizes collections itself, so `rng` and size hints have no effect.
"""

# ruff: noqa: ARG002, ARG003  arguments that the engine does not need stay in the signatures

import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain
from random import Random
from types import MappingProxyType
from typing import Any, NamedTuple, Self

from node.base.errors import CommandError
from node.base.size_limits import Limits
from node.engine.streams.object import Group, StreamEntry, format_id
from node.modules.collection import Collection

Pair = tuple[bytes, bytes]
Entry = tuple[float, bytes]
"""Score and member."""
Span = tuple[int, int]
"""The ranks from the first up to but not including the second."""

SAME, ADDED, CHANGED = range(3)
"""The results of `Zset.set`."""

MIN_ID, MAX_ID = 0, (1 << 128) - 1
"""A stream ID is the integer `milliseconds << 64 | sequence`."""


def _pairs(flat: Sequence[bytes]) -> list[Pair]:
    return list(zip(flat[::2], flat[1::2], strict=True))


def _entries(flat: Sequence[bytes]) -> list[Entry]:
    return [(float(score), member) for member, score in _pairs(flat)]


class Hash(Collection):
    """Fields with values, and perhaps with expiry times in Unix milliseconds."""

    __slots__ = ()
    type_name = b"hash"

    @classmethod
    def from_pairs(cls, pairs: Iterable[Pair], limits: Limits) -> Self:
        made = cls()
        made.set_many(list(pairs), limits)
        return made

    def __iter__(self) -> Iterator[bytes]:
        return iter(self.fields())

    def get(self, field: bytes, now_ms: int = 0) -> bytes | None:
        value = self.value
        found: bytes | None = None if value is None else value.get(field, now_ms)
        return found

    def get_many(self, fields: Sequence[bytes], now_ms: int = 0) -> list[bytes | None]:
        return [self.get(field, now_ms) for field in fields]

    def has(self, field: bytes, now_ms: int = 0) -> bool:
        return self.get(field, now_ms) is not None

    def live_count(self, now_ms: int) -> int:
        """The number of fields that have not expired; `len` counts all."""
        return len(self.pairs(now_ms)) if 0 < (self.next_deadline() or 0) <= now_ms else len(self)

    def pairs(self, now_ms: int = 0) -> list[Pair]:
        value = self.value
        return [] if value is None else list(value.pairs(now_ms))

    def steps(self, now_ms: int = 0) -> Iterator[list[tuple[bytes, bytes, int]]]:
        """Lists of fields, each with its value and its expiry time or 0."""
        value = self.value
        return iter([] if value is None else list(value.steps(now_ms)))

    def flat(self, now_ms: int = 0) -> list[bytes]:
        return list(chain.from_iterable(self.pairs(now_ms)))

    def fields(self, now_ms: int = 0) -> list[bytes]:
        return [field for field, _ in self.pairs(now_ms)]

    def values(self, now_ms: int = 0) -> list[bytes]:
        return [text for _, text in self.pairs(now_ms)]

    def scan(self, cursor: int, count: int, now_ms: int = 0) -> tuple[int, list[Pair]]:
        following, flat = self._scan(b"HSCAN", cursor, count, now_ms=now_ms)
        return int(following), _pairs(flat)

    def random_pair(self, rng: Random, now_ms: int = 0) -> Pair | None:
        return next(iter(self.sample(rng, 1, now_ms)), None)

    def random_pairs(self, rng: Random, count: int, now_ms: int = 0) -> list[Pair]:
        """Returns `count` random pairs, which may repeat."""
        return self.sample(rng, -count, now_ms)

    def sample(self, rng: Random, count: int, now_ms: int = 0) -> list[Pair]:
        """Up to `count` distinct pairs."""
        return _pairs(self._ask(b"HRANDFIELD", count, b"WITHVALUES", now_ms=now_ms))

    def set(self, field: bytes, value: bytes, limits: Limits, *, keep_deadline: bool = False) -> bool:
        """Returns whether the field is new."""
        if keep_deadline and self.deadline(field) is not None:
            self._change(limits, b"HSETEX", b"KEEPTTL", b"FIELDS", 1, field, value)
            return False
        return bool(self._change(limits, b"HSET", field, value))

    def set_many(self, words: Sequence[bytes] | Sequence[Pair], limits: Limits) -> int:
        """Takes pairs, or fields and values in turn. Returns how many fields are new."""
        flat = [part for word in words for part in (word if isinstance(word, tuple | list) else [word])]
        return int(self._change(limits, b"HSET", *flat)) if flat else 0

    def delete(self, field: bytes) -> bool:
        return bool(self._change(None, b"HDEL", field))

    @property
    def has_deadlines(self) -> bool:
        return self.next_deadline() is not None

    def deadline(self, field: bytes) -> int | None:
        value = self.value
        at_ms: int | None = None if value is None else value.expiry(field)
        return at_ms

    def next_deadline(self) -> int | None:
        value = self.value
        at_ms: int | None = None if value is None else value.next_expiry()
        return at_ms

    def set_deadline(self, field: bytes, deadline_ms: int) -> None:
        self._change(None, b"HPEXPIREAT", deadline_ms, b"FIELDS", 1, field)

    def clear_deadline(self, field: bytes) -> bool:
        return bool(self._change(None, b"HPERSIST", b"FIELDS", 1, field) == [1])

    def expire_due(self, now_ms: int, limit: int = sys.maxsize) -> list[bytes]:
        """Removes up to `limit` expired fields, the oldest first, and returns them."""
        due = sorted((at, field) for step in self.steps() for field, _, at in step if 0 < at <= now_ms)
        return [field for _, field in due[:limit] if self.delete(field)]


class List(Collection):
    """A sequence of strings. Indexes may be negative, and ranges include both ends, as in the commands."""

    __slots__ = ()
    type_name = b"list"

    @classmethod
    def from_items(cls, items: Iterable[bytes], limits: Limits) -> Self:
        made = cls()
        made.push_right(list(items), limits)
        return made

    def __iter__(self) -> Iterator[bytes]:
        return iter(self.items())

    def items(self) -> list[bytes]:
        return self.range(0, -1)

    def get(self, index: int) -> bytes | None:
        found: bytes | None = self._ask(b"LINDEX", index)
        return found

    def range(self, first: int, last: int) -> list[bytes]:
        return list(self._ask(b"LRANGE", first, last))

    def slice(self, start: int, stop: int) -> list[bytes]:
        """The elements from `start` up to but not including `stop`."""
        return self.range(start, stop - 1) if 0 <= start < stop else []

    def positions(self, item: bytes, rank: int = 1, count: int = 1, maxlen: int = 0) -> list[int]:
        return list(self._ask(b"LPOS", item, b"RANK", rank, b"COUNT", count, b"MAXLEN", maxlen))

    def push_left(self, items: Iterable[bytes], limits: Limits) -> int:
        """Returns the new length."""
        return self._push(b"LPUSH", list(items), limits)

    def push_right(self, items: Iterable[bytes], limits: Limits) -> int:
        """Returns the new length."""
        return self._push(b"RPUSH", list(items), limits)

    def _push(self, name: bytes, items: list[bytes], limits: Limits) -> int:
        return int(self._change(limits, name, *items)) if items else len(self)

    def pop_left(self, limits: Limits) -> bytes:
        """Removes and returns the first element. Raises IndexError if the list is empty."""
        return self.pop_left_many(1, limits)[0]

    def pop_right(self, limits: Limits) -> bytes:
        """Removes and returns the last element. Raises IndexError if the list is empty."""
        return self.pop_right_many(1, limits)[0]

    def pop_left_many(self, count: int, limits: Limits) -> list[bytes]:
        return self._change(limits, b"LPOP", count) or []

    def pop_right_many(self, count: int, limits: Limits) -> list[bytes]:
        return self._change(limits, b"RPOP", count) or []

    def set(self, index: int, item: bytes, limits: Limits) -> bool:
        """Returns whether the index exists."""
        return -len(self) <= index < len(self) and bool(self._change(limits, b"LSET", index, item))

    def insert(self, pivot: bytes, item: bytes, limits: Limits, *, after: bool = False) -> bool:
        """Returns whether the pivot exists."""
        return bool(self._change(limits, b"LINSERT", b"AFTER" if after else b"BEFORE", pivot, item) > 0)

    def remove(self, item: bytes, count: int, limits: Limits) -> int:
        return int(self._change(limits, b"LREM", count, item))

    def trim(self, first: int, last: int, limits: Limits) -> int:
        """Keeps this range; returns how many elements were removed."""
        before = len(self)
        self._change(limits, b"LTRIM", first, last)
        return before - len(self)


class Set(Collection):
    """Distinct strings."""

    __slots__ = ()
    type_name = b"set"

    @classmethod
    def create(cls, first: bytes, size_hint: int, limits: Limits) -> Self:
        return cls()

    @classmethod
    def from_members(cls, members: Iterable[bytes], limits: Limits) -> Self:
        made = cls()
        made.add_all(list(members), limits)
        return made

    def reserve(self, size_hint: int, limits: Limits) -> None:
        """A size hint."""

    def __iter__(self) -> Iterator[bytes]:
        return iter(self.members())

    def __contains__(self, member: bytes) -> bool:
        value = self.value
        return value is not None and member in value

    def members(self) -> list[bytes]:
        return list(self._ask(b"SMEMBERS"))

    def scan(self, cursor: int, count: int) -> tuple[int, list[bytes]]:
        following, members = self._scan(b"SSCAN", cursor, count)
        return int(following), members

    @classmethod
    def from_ints(cls, ints: Iterable[int], limits: Limits) -> Self:
        return cls.from_members([b"%d" % each for each in ints], limits)

    @property
    def ints(self) -> list[int] | None:
        """The members of an intset, in order; None for another encoding."""
        return sorted(map(int, self.members())) if self.encoding() == b"intset" else None

    def random_member(self, rng: Random) -> bytes:
        """Returns a random member. Raises IndexError if the set is empty."""
        return self.sample(rng, 1)[0]

    def random_members(self, rng: Random, count: int) -> list[bytes]:
        """Returns `count` random members, which may repeat."""
        return self.sample(rng, -count)

    def sample(self, rng: Random, count: int) -> list[bytes]:
        """Up to `count` distinct members."""
        return list(self._ask(b"SRANDMEMBER", count))

    def add(self, member: bytes, limits: Limits) -> bool:
        """Returns whether the member is new."""
        return bool(self._change(limits, b"SADD", member))

    def add_all(self, members: Sequence[bytes], limits: Limits) -> int:
        """Returns how many members are new."""
        return int(self._change(limits, b"SADD", *members)) if members else 0

    def remove(self, member: bytes) -> bool:
        return bool(self._change(None, b"SREM", member))

    def pop(self, rng: Random) -> bytes:
        """Removes and returns a random member. Raises IndexError if the set is empty."""
        return self.pop_many(rng, 1)[0]

    def pop_many(self, rng: Random, count: int) -> list[bytes]:
        return list(self._change(None, b"SPOP", count))


class ScoreRange(NamedTuple):
    """A range of scores. An open end is excluded."""

    low: float
    high: float
    low_open: bool = False
    high_open: bool = False


class LexRange(NamedTuple):
    """A lexicographical range of members. None means no bound. An open end is excluded."""

    low: bytes | None
    high: bytes | None
    low_open: bool = False
    high_open: bool = False


class Zset(Collection):
    """Members with scores, ordered by (score, member)."""

    __slots__ = ()
    type_name = b"zset"

    @classmethod
    def create(cls, size_hint: int, member_bytes: int, limits: Limits) -> Self:
        return cls()

    @classmethod
    def from_entries(cls, entries: Iterable[Entry], limits: Limits) -> Self:
        made = cls()
        if flat := [part for entry in entries for part in entry]:
            made._change(limits, b"ZADD", *flat)
        return made

    def reserve(self, size_hint: int, limits: Limits) -> None:
        """A size hint."""

    def __iter__(self) -> Iterator[Entry]:
        return iter(self.entries())

    def score(self, member: bytes) -> float | None:
        value = self.value
        found: float | None = None if value is None else value.score(member)
        return found

    def rank(self, member: bytes) -> int | None:
        found: int | None = self._ask(b"ZRANK", member)
        return found

    def entries(self) -> list[Entry]:
        return self.slice(0, len(self))

    def slice(self, start: int, stop: int, *, reverse: bool = False) -> list[Entry]:
        """The entries of a span; with `reverse`, the last one first."""
        found = _entries(self._ask(b"ZRANGE", start, stop - 1, b"WITHSCORES")) if 0 <= start < stop else []
        return found[::-1] if reverse else found

    def rank_span(self, first: int, last: int, *, reverse: bool = False) -> Span:
        """The span of ZRANGE's indexes; with `reverse`, of ZREVRANGE's."""
        size = len(self)
        start = max(first + size, 0) if first < 0 else first
        stop = (last + size if last < 0 else min(last, size - 1)) + 1
        if start >= stop:
            return 0, 0
        return (size - stop, size - start) if reverse else (start, stop)

    def score_span(self, scores: ScoreRange) -> Span:
        def below(score: float, *, inclusive: bool) -> int:
            return int(self._ask(b"ZCOUNT", b"-inf", b"%b%r" % (b"" if inclusive else b"(", float(score))))

        low, high, low_open, high_open = scores
        start = below(low, inclusive=low_open)
        return start, max(start, below(high, inclusive=not high_open))

    def lex_span(self, members: LexRange) -> Span:
        def below(member: bytes, *, inclusive: bool) -> int:
            return int(self._ask(b"ZLEXCOUNT", b"-", (b"[" if inclusive else b"(") + member))

        low, high, low_open, high_open = members
        start = 0 if low is None else below(low, inclusive=low_open)
        return start, max(start, len(self) if high is None else below(high, inclusive=not high_open))

    def scan(self, cursor: int, count: int) -> tuple[int, list[Entry]]:
        following, flat = self._scan(b"ZSCAN", cursor, count)
        return int(following), _entries(flat)

    def random_entry(self, rng: Random) -> Entry:
        """Returns a random entry. Raises IndexError if the set is empty."""
        return self.sample(rng, 1)[0]

    def random_entries(self, rng: Random, count: int) -> list[Entry]:
        """Returns `count` random entries, which may repeat."""
        return self.sample(rng, -count)

    def sample(self, rng: Random, count: int) -> list[Entry]:
        """Up to `count` distinct entries."""
        return _entries(self._ask(b"ZRANDMEMBER", count, b"WITHSCORES"))

    def set(self, member: bytes, score: float, limits: Limits) -> int:
        """Returns ADDED, CHANGED or SAME."""
        is_new = self.score(member) is None
        changed = self._change(limits, b"ZADD", b"CH", score, member)
        return ADDED if is_new else CHANGED if changed else SAME

    def remove(self, member: bytes) -> bool:
        return bool(self._change(None, b"ZREM", member))

    def pop(self, *, least: bool) -> Entry:
        """Removes and returns the entry with the lowest or highest score.

        Raises IndexError if the set is empty.
        """
        return _entries(self._change(None, b"ZPOPMIN" if least else b"ZPOPMAX"))[0]

    def remove_slice(self, start: int, stop: int, *, reverse: bool = False) -> list[Entry]:
        """Removes the entries of `slice` and returns them."""
        if found := self.slice(start, stop, reverse=reverse):
            self._change(None, b"ZREMRANGEBYRANK", start, stop - 1)
        return found


def _stream_attribute(name: str) -> Any:
    return property(lambda stream: getattr(stream.value, name))


class Stream(Collection):
    """Entries ordered by ID. Unlike other collections, an empty stream is a value of its key."""

    __slots__ = ()
    type_name = b"stream"

    first_id = _stream_attribute("first_id")
    last_id = _stream_attribute("last_id")
    max_deleted_id = _stream_attribute("max_deleted_id")
    entries_added = _stream_attribute("entries_added")
    producers = _stream_attribute("producers")

    def __init__(self) -> None:
        super().__init__()
        self._change(None, b"XGROUP|CREATE", b"group", b"$", b"MKSTREAM")
        self._change(None, b"XGROUP|DESTROY", b"group")

    @property
    def length(self) -> int:
        return len(self)

    @property
    def groups(self) -> Mapping[bytes, Any]:
        """A read-only snapshot of the consumer groups, by name."""
        return MappingProxyType(self.value.groups)

    def groups_by_name(self) -> list[tuple[bytes, Group]]:
        return sorted(self.groups.items())

    def lag(self, group: Group) -> int | None:
        """The entries that the group had yet to read at its snapshot; None if that is unknown."""
        return group.lag

    def __contains__(self, id: int) -> bool:
        return id in self.value

    def entries(
        self, low: int = MIN_ID, high: int | None = None, count: int | None = None, *, reverse: bool = False
    ) -> list[StreamEntry]:
        """Up to `count` entries with IDs from `low` to `high`; with `reverse`, from the last one."""
        if not reverse:
            return list(self.value.entries(low, high, count))
        ends = format_id(MAX_ID if high is None else high), format_id(low)
        found = self._ask(b"XREVRANGE", *ends, b"COUNT", len(self) if count is None else count) or []
        return [StreamEntry(_parsed_id(id), items) for id, items in found]

    def get(self, id: int) -> StreamEntry | None:
        return next(iter(self.entries(id, id)), None)

    def last_entry_id(self) -> int:
        """The ID of the last entry; 0 if the stream is empty."""
        return next((entry.id for entry in self.entries(count=1, reverse=True)), MIN_ID)

    def append(self, id: int, items: list[bytes], text_bytes: int, limits: Limits) -> None:
        """Appends an entry. `items` are fields and values in turn. `text_bytes` is a size hint."""
        self._change(limits, b"XADD", format_id(id), *items)

    def remove(self, id: int) -> bool:
        return bool(self._change(None, b"XDEL", format_id(id)))

    def trim_to_length(self, length: int, *, limit: int = 0, whole_nodes: bool = False) -> int:
        """Trims like XTRIM MAXLEN; `whole_nodes` is its `~`, which `limit` needs."""
        return self._trim(b"MAXLEN", length, limit, whole_nodes)

    def trim_below(self, id: int, *, limit: int = 0, whole_nodes: bool = False) -> int:
        """Trims like XTRIM MINID."""
        return self._trim(b"MINID", format_id(id), limit, whole_nodes)

    def _trim(self, strategy: bytes, threshold: bytes | int, limit: int, whole_nodes: bool) -> int:
        options = (b"LIMIT", limit) if whole_nodes or limit else ()
        return int(self._change(None, b"XTRIM", strategy, b"~" if whole_nodes else b"=", threshold, *options))

    def add_group(self, name: bytes, last_id: int, entries_read: int | None) -> Any:
        """Returns a snapshot of the new group; None if the name is taken."""
        read = -1 if entries_read is None else entries_read
        try:
            self._change(None, b"XGROUP|CREATE", name, format_id(last_id), b"ENTRIESREAD", read)
        except CommandError:
            if name in self.groups:
                return None
            raise
        return self.groups[name]


def _parsed_id(text: bytes) -> int:
    milliseconds, sequence = map(int, text.split(b"-"))
    return milliseconds << 64 | sequence


class Array(Collection):
    """Strings at indexes, with gaps."""

    __slots__ = ()
    type_name = b"array"
    _EMPTY_ENCODING = b"sliced-array"

    @classmethod
    def from_items(
        cls, items: Iterable[tuple[int, bytes]], limits: Limits, cursor: int | None = None
    ) -> Self:
        made = cls()
        for index, text in items:
            made.set(index, text, limits)
        made.cursor = cursor
        return made

    def __iter__(self) -> Iterator[tuple[int, bytes]]:
        return iter(self.items(0, len(self)))

    def items(self, start: int, count: int) -> list[tuple[int, bytes]]:
        """The first `count` (index, string) pairs at or after `start`."""
        value = self.value
        return [] if value is None else list(value.items(start, count))

    @property
    def cursor(self) -> int | None:
        """The index of the last insert; None if there was none."""
        value = self.value
        index: int | None = None if value is None else value.cursor
        return index

    @cursor.setter
    def cursor(self, index: int | None) -> None:
        self._change(None, b"ARSEEK", 0 if index is None else index + 1)

    def set(self, index: int, text: bytes, limits: Limits) -> None:
        self._change(limits, b"ARSET", index, text)

    def remove(self, low: int, high: int, limits: Limits) -> int:
        """Removes the strings from `low` to `high`; returns how many."""
        return int(self._change(limits, b"ARDELRANGE", low, high))


class Vectors(Collection):
    """A vector set, for reading."""

    __slots__ = ()
    type_name = b"vectorset"

    @property
    def dimensions(self) -> int:
        return int(self.value.dimensions)

    def entries(self) -> Iterator[tuple[bytes, bytes, bytes]]:
        """Each member with its stored vector and its attributes."""
        return iter(list(self.value.entries()))

    def links(self, place: int, layer: int) -> list[int]:
        """The neighbours of a member in one of its layers. Members are numbered as in `entries`."""
        return list(self.value.links(range(len(self))[place], layer))


class Opaque(Collection):
    """A value of any other type, such as a JSON document or a filter. It can be copied, stored and removed;
    its content is reached with its commands.
    """

    __slots__ = ()

    @property
    def type_name(self) -> bytes:  # type: ignore[override]
        return bytes(self._value.type_name)

    def check(self) -> None:
        """Does nothing, since the value's invariants are not visible from here."""


BY_TYPE_NAME = {kind.type_name: kind for kind in (Hash, List, Set, Zset, Stream, Array, Vectors)}
