"""Splits keys for DUMP. Redis and Valkey count unread replies towards maxmemory, and evict keys for them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from ctl.plan.capacity import Capacity, exempts_buffers
from ctl.snapshot import Address, keys_by_database, parse_info
from node.resp.client import Client, Reply

BATCH_BYTES = 8 << 20
_BATCH_BYTES_MIN = 128 << 10  # for a full cache, which evicts anyway
_ROOM_SHARE = 4  # a reply is built in one buffer, and copied to another


class ReplyRoom(NamedTuple):
    batch_bytes: int = BATCH_BYTES
    unknown_bytes: int = BATCH_BYTES // 64  # assumed of each key if MEMORY USAGE is refused

    def split(self, keys: Sequence[bytes], *usages: Sequence[Reply]) -> list[list[bytes]]:
        """`usages` are the replies to MEMORY USAGE, from each server that will be read."""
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


def exact_usages(keys: Iterable[bytes]) -> list[tuple[str | bytes | int, ...]]:
    """A sample would miss the one long field of a hash."""
    return [("MEMORY", "USAGE", key, "SAMPLES", 0) for key in keys]


async def within_room(
    node: Address, client: Client, db: int, keys: Sequence[bytes], timeout_s: float
) -> list[list[bytes]]:
    """One batch, unless the node may evict for it. Raises LinkError."""
    if len(keys) > 1:
        [text] = await client.pipeline([("INFO",)], timeout_s=timeout_s)
        info = parse_info(text.decode(errors="replace")) if isinstance(text, bytes) else {}
        if room := reply_room([(node, info, db)]):
            return room.split(keys, await client.pipeline(exact_usages(keys), timeout_s=timeout_s))
    return [[*keys]]
