"""Compares the clocks of a source and a cluster, since expiry times are absolute.

Where they disagree, expiry times are *shifted* by the difference, so that each key keeps its remaining TTL. A
shift is whole seconds, and 0 for clocks that agree within a second: times then stay exactly as they are.
"""

from array import array
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.core.execute.connect.steady_time import steady_ms, steady_us
from ctl.core.execute.keys.rdb import KEY_TIME_MAX_MS, kind_in, of_kind, revised
from ctl.core.plan.optional_types import EXPIRING_FIELDS
from ctl.errors import CtlError
from ctl.snapshot import Address, parse_info
from ctl.sources.plan.origin import DataSource
from ctl.text import span
from gossip.slots import SLOT_COUNT
from node.engine.hashes.object import Hash
from node.formats.batches.keys import KeyBatch
from node.formats.rdb.errors import RdbError
from node.formats.rdb.value import dump_payload, load_payload

AGREEING_MS = 1000
SAMPLES_MAX = 5
PRECISE_MS = 50
FIELD_TIME_MAX_MS = (1 << 48) - 1


class Reading(NamedTuple):
    """How far a server's clock is ahead of ours, give or take `error_ms`."""

    offset_ms: int
    error_ms: int = 0

    def ahead_of(self, other: Reading, by_ms: int = 0) -> int:
        """The difference beyond `by_ms`, rounded to whole seconds; 0 unless it certainly exceeds one."""
        difference_ms = self.offset_ms - other.offset_ms - by_ms
        is_certain = abs(difference_ms) > AGREEING_MS + self.error_ms + other.error_ms
        return round(difference_ms, -3) if is_certain else 0


class Shift(NamedTuple):
    """How far the cluster's clock is ahead of one source's (`by_ms`), and of ours (`offset_ms`)."""

    by_ms: int
    offset_ms: int

    def applied(self, keys: KeyBatch) -> KeyBatch:
        """Puts the expiry times of the source's keys on the cluster's clock. It may change `keys`."""
        if not self.by_ms:
            return keys
        keys.shift_expiries(self.by_ms)
        return revised(keys, of_kind(keys, EXPIRING_FIELDS), partial(shifted_payload, by_ms=self.by_ms))

    def now_ms(self) -> int:
        """The time by the source's clock, as `applied` assumes it."""
        return steady_ms() + self.offset_ms - self.by_ms


@dataclass(frozen=True, slots=True)
class Clocks:
    """The clocks of the source's primaries, in their order, and the latest clock of the cluster."""

    sources: tuple[Reading, ...]
    cluster: Reading

    @property
    def offset_ms(self) -> int:
        """How far the cluster's clock is ahead of ours."""
        return self.cluster.ahead_of(Reading(0))

    def shift(self, shard: int) -> Shift:
        return Shift(self.cluster.ahead_of(self.sources[shard]), self.offset_ms)

    def by_key(self, origin: DataSource) -> Callable[[KeyBatch], bytearray] | None:
        """Gives the shifts for keys of the source, as an array of type "q"; None if all clocks agree."""
        shifts: dict[Address | None, int] = {
            node: self.shift(shard).by_ms for shard, node in enumerate(origin.nodes)
        }
        if not any(shifts.values()):
            return None
        by_slot = array("q", [self.shift(0).by_ms]) * SLOT_COUNT
        for member in origin.snapshot.primaries if origin.snapshot else ():
            for slot in member.line.slots:
                by_slot[slot] = shifts.get(member.address, 0)
        table, has_unsharded = by_slot.tobytes(), bool(origin.snapshot and origin.snapshot.unsharded)
        return lambda keys: keys.by_slot(table, has_unsharded)

    def has_stepped(self, later: Clocks) -> bool:
        """Whether a shift is wrong by the `later` readings, by more than its rounding explains."""
        return any(
            abs(later.cluster.ahead_of(source, self.shift(shard).by_ms)) > AGREEING_MS
            for shard, source in enumerate(later.sources)
        )

    def notes(self, nodes: Sequence[Address]) -> list[str]:
        return [
            f"The clock of {node} is {span(abs(by_ms) / 1000)} {'behind' if by_ms > 0 else 'ahead of'} the "
            "cluster's. Expiry times are shifted by that, so that the remaining TTLs are equal."
            for shard, node in enumerate(nodes)
            if (by_ms := self.shift(shard).by_ms)
        ]


async def read_clocks(
    theirs: Fleet, sources: Sequence[Address], ours: Fleet, primaries: Sequence[Address]
) -> Clocks:
    """Raises LinkError, and CtlError if the cluster's primaries disagree: no shift suits them all."""
    cluster = dict(zip(primaries, await _read_each(ours, primaries), strict=True))
    earliest, latest = min(cluster, key=cluster.__getitem__), max(cluster, key=cluster.__getitem__)
    if (by_ms := cluster[latest].ahead_of(cluster[earliest])) > AGREEING_MS:
        raise CtlError(
            f"the clock of {latest} is {span(by_ms / 1000)} ahead of {earliest}'s, so TTLs would be wrong",
            "Set the clocks of the cluster's nodes.",
        )
    return Clocks(await _read_each(theirs, sources), cluster[latest])


async def _read_each(fleet: Fleet, nodes: Sequence[Address]) -> tuple[Reading, ...]:
    samples: dict[Address, list[Reading]] = {node: [] for node in nodes}

    async def one(node: Address) -> None:
        for _ in range(SAMPLES_MAX):
            samples[node].append(await _read(fleet, node))
            if samples[node][-1].error_ms <= PRECISE_MS:
                return

    await concurrently(partial(one, node) for node in samples)
    return tuple(min(samples[node], key=lambda each: each.error_ms) for node in nodes)


async def _read(fleet: Fleet, node: Address) -> Reading:
    """Redis before 6.2 has no time in INFO, and a restricted user may lack TIME."""
    before_us = steady_us()
    [info] = await fleet.pipeline(node, [("INFO", "server")])
    fields = parse_info(info.decode(errors="replace")) if isinstance(info, bytes) else {}
    if not (time_us := int(fields.get("server_time_usec", 0))):
        match await fleet.pipeline(node, [("TIME",)]):
            case [[bytes(seconds), bytes(microseconds)]]:
                time_us = int(seconds) * 1_000_000 + int(microseconds)
            case _:
                raise CtlError(f"{node} does not tell its time", "The user needs INFO and TIME.")
    error_us = abs(steady_us() - before_us) // 2
    return Reading((time_us - before_us - error_us) // 1000, error_us // 1000)


def shifted_time(at_ms: int, by_ms: int, max_ms: int = KEY_TIME_MAX_MS) -> int:
    return min(max(at_ms + by_ms, 1), max_ms)


def shifted_payload(payload: bytes, by_ms: int) -> bytes:
    """Shifts the expiry times of a hash's fields. RESTORE judges a payload that cannot be decoded."""
    if not by_ms or not payload or kind_in(payload) != EXPIRING_FIELDS:
        return payload
    try:
        value = load_payload(payload, relaxed=True)
    except RdbError:
        return payload
    assert isinstance(value, Hash), value
    for field, _, at_ms in value.fields():
        if at_ms:
            value.set_expiry(field, shifted_time(at_ms, by_ms, FIELD_TIME_MAX_MS))
    return dump_payload(value)
