"""Splits keys for DUMP. Redis and Valkey count unread replies towards maxmemory, and evict keys for them."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from ctl.plan.capacity import Capacity
from ctl.snapshot import Address, parse_info
from node.resp.client import Client, Reply

BATCH_BYTES = 8 << 20
_BATCH_BYTES_MIN = 128 << 10  # for a full cache, which evicts anyway
_UNKNOWN_BYTES = 128 << 10  # assumed of each key if MEMORY USAGE is refused
_ROOM_SHARE = 4  # a reply is built in one buffer, and copied to another


def reply_room(capacities: Iterable[Capacity]) -> int | None:
    """The bytes that a batch may have on all these nodes; None if none evicts for replies."""
    rooms = [each.limit_bytes - each.used_bytes for each in capacities if each.evicts and not each.is_shoal]
    return min(max(min(rooms) // _ROOM_SHARE, _BATCH_BYTES_MIN), BATCH_BYTES) if rooms else None


def split(keys: Sequence[bytes], usages: Sequence[Reply], room_bytes: int | None) -> list[list[bytes]]:
    """`usages` are the replies to MEMORY USAGE. Where room is limited, an unknown size counts eight times."""
    batches: list[list[bytes]] = []
    unknown_bytes, left = _UNKNOWN_BYTES * (8 if room_bytes else 1), -1
    for key, usage in zip(keys, usages, strict=True):
        size = usage if type(usage) is int else _UNKNOWN_BYTES if usage is None else unknown_bytes
        if size > left:
            batches.append([])
            left = room_bytes or BATCH_BYTES
        batches[-1].append(key)
        left -= size
    return batches


async def within_room(
    node: Address, client: Client, keys: Sequence[bytes], timeout_s: float
) -> list[list[bytes]]:
    """One batch, unless the node may evict for it. Raises LinkError."""
    if len(keys) > 1:
        texts = await client.pipeline([("INFO", "server"), ("INFO", "memory")], timeout_s=timeout_s)
        info = parse_info(
            b"".join(each for each in texts if isinstance(each, bytes)).decode(errors="replace")
        )
        if room_bytes := reply_room([Capacity.of(node, info)]):
            usages = await client.pipeline([("MEMORY", "USAGE", key) for key in keys], timeout_s=timeout_s)
            return split(keys, [each or 0 for each in usages], room_bytes)
    return [[*keys]]
