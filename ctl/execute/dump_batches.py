"""Plans reads of whole values. Redis and Valkey count unread replies towards maxmemory, and evict for them.

`plan_dumps` splits keys into batches that fit a node's room, and finds the values that do not fit even alone.
Without MEMORY USAGE it knows only the sizes of strings, so a reader must then look for evictions afterwards.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import NamedTuple, TypeAlias

from ctl.errors import CtlError
from ctl.plan.capacity import Capacity, exempts_buffers
from ctl.plan.read_room import (
    Evictions,
    dump_risks,
    element_overheads,
    has_evictable_keys,
    may_lack_room,
    reply_bytes,
    room_bytes,
)
from ctl.snapshot import Address, keys_by_database, parse_info
from node.resp.client import Reply, ReplyError

Ask: TypeAlias = Callable[[Sequence[tuple[str | bytes | int, ...]]], Awaitable[list[Reply]]]

LENGTH_COMMANDS = {
    b"string": "STRLEN",
    b"list": "LLEN",
    b"set": "SCARD",
    b"zset": "ZCARD",
    b"hash": "HLEN",
    b"stream": "XLEN",
}
BATCH_BYTES = 8 << 20
_BATCH_BYTES_MIN = 128 << 10  # for a full cache, which evicts anyway
_ROOM_SHARE = 4  # a reply is built in one buffer, and copied to another


class ReplyRoom(NamedTuple):
    batch_bytes: int = BATCH_BYTES
    unknown_bytes: int = BATCH_BYTES // 64  # assumed of each key if MEMORY USAGE is refused

    def split(self, keys: Sequence[bytes], *usages: Sequence[Reply]) -> list[list[bytes]]:
        """`usages` are the results of `read_sizes`, from each server that will be read."""
        batches: list[list[bytes]] = []
        sizes = [[each if type(each) is int else self.unknown_bytes for each in some] for some in usages]
        left = -1
        for key, size in zip(keys, map(max, zip(*sizes, strict=True)), strict=True):
            if size > left:
                batches.append([])
                left = self.batch_bytes
            batches[-1].append(key)
            left -= size
        return batches


def reply_room(reads: Iterable[tuple[Address, Mapping[str, str], int]]) -> ReplyRoom | None:
    """What suits all these nodes; None if none would evict even for a copy of all its data.

    Each comes with its INFO and the database that is read, which may hold all of its data.
    """
    rooms, means = [], []
    for node, info, db in reads:
        capacity, key_count = Capacity.of(node, info), keys_by_database(info).get(db)
        room_bytes = (capacity.limit_bytes - capacity.used_bytes) // _ROOM_SHARE
        if capacity.evicts and not exempts_buffers(info) and key_count and room_bytes < capacity.used_bytes:
            rooms.append(min(max(room_bytes, _BATCH_BYTES_MIN), BATCH_BYTES))
            means.append(capacity.used_bytes // key_count)
    return ReplyRoom(min(rooms), 2 * max(means)) if rooms else None


async def read_sizes(ask: Ask, keys: Sequence[bytes]) -> list[list[Reply]]:
    """The replies to MEMORY USAGE and, if that is refused, those to STRLEN.

    A sample would miss the one long field of a hash.
    """
    usages = await ask([("MEMORY", "USAGE", key, "SAMPLES", 0) for key in keys])
    if all(isinstance(each, ReplyError) and each.code in ("ERR", "NOPERM") for each in usages):
        return [usages, await ask([("STRLEN", key) for key in keys])]
    return [usages]


def sizes_above(free_bytes: int | None, keys: Sequence[bytes], sizes: Sequence[Reply]) -> dict[bytes, int]:
    if not free_bytes:
        return {}
    pairs = zip(keys, sizes, strict=True)
    return {key: size for key, size in pairs if type(size) is int and reply_bytes(size) > free_bytes}


class DumpPlan(NamedTuple):
    """`risks` has the warnings and the memory usage of each value above the room, by its key."""

    info: Mapping[str, str]
    batches: list[list[bytes]]
    risks: dict[bytes, tuple[list[str], int]]
    lacks_usages: bool = False

    @property
    def worst_risk(self) -> tuple[list[str], int]:
        return max(self.risks.values(), key=lambda each: each[1])

    @property
    def oversized(self) -> dict[bytes, int]:
        """The memory usage of the values for which the node may evict. Each is alone in its batch."""
        return {key: size for key, (_, size) in self.risks.items() if has_evictable_keys(self.info)}


async def plan_dumps(
    node: Address, ask: Ask, db: int, keys: Sequence[bytes], *, lists_elements: bool = False
) -> DumpPlan:
    """A reader that `lists_elements`, as with HGETALL, gets longer replies than those to DUMP."""
    info = await _read_info(ask)
    room = reply_room([(node, info, db)])
    if not (room and keys) or (len(keys) == 1 and not may_lack_room(node, info)):
        return DumpPlan(info, [[*keys]], {})
    sizes = await read_sizes(ask, keys)
    plan = DumpPlan(info, room.split(keys, *sizes), {}, lacks_usages=len(sizes) > 1)
    for key, size_bytes in sizes_above(room_bytes(node, info), keys, sizes[-1]).items():
        most_bytes = None if lists_elements else await _dump_bytes(ask, info, key)
        if risks := dump_risks(node, info, key, most_bytes or size_bytes):
            plan.risks[key] = risks, size_bytes
    return plan


async def _dump_bytes(ask: Ask, info: Mapping[str, str], key: bytes) -> int | None:
    """A bound below the value's memory usage, if one is known. The value may change meanwhile."""
    match await ask([("TYPE", key), ("OBJECT", "ENCODING", key)]):
        case [bytes(kind), bytes(encoding)] if overhead := element_overheads(info).get((kind, encoding)):
            length = LENGTH_COMMANDS[kind], key
            match await ask([length, ("MEMORY", "USAGE", key, "SAMPLES", 0), length]):
                case [int(before), int(usage), int(after)] if usage > overhead * min(before, after):
                    return usage - overhead * min(before, after)
    return None


async def _read_info(ask: Ask) -> Mapping[str, str]:
    [text] = await ask([("INFO",)])
    return parse_info(text.decode(errors="replace")) if isinstance(text, bytes) else {}


@asynccontextmanager
async def watched_dumps(
    node: Address, ask: Ask, db: int, keys: Sequence[bytes], *, lists_elements: bool = False
) -> AsyncIterator[DumpPlan]:
    """Like `plan_dumps`. Raises CtlError at the end if the node has evicted for values of unknown size."""
    plan = await plan_dumps(node, ask, db, keys, lists_elements=lists_elements)
    yield plan
    if plan.lacks_usages and (losses := Evictions(node, plan.info, await _read_info(ask)).losses):
        raise CtlError(
            f"reading values of unknown size has cost {', '.join(losses)}",
            "Allow MEMORY USAGE there, or raise maxmemory.",
        )
