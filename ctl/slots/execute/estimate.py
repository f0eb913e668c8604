"""Estimates the cost of a move: counts its keys, and takes its bytes from node statistics or from a sample.

Bytes come from CLUSTER SLOT-STATS if it reports `memory-bytes`. Otherwise they come from a sample of keys:
MEMORY USAGE, or the length of DUMP if the node lacks that command.
"""

import random
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial

from ctl.changes.plan.change import Move
from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.core.execute.read.databases import filled_databases
from ctl.core.execute.read.key_counts import count_keys, slot_stats
from ctl.errors import UnreachableError
from ctl.slots.execute.atomic_import import mover_class
from ctl.snapshot import Address, ClusterSnapshot, keys_by_database, parse_info
from gossip.slots import SlotSet
from node.resp.client import LinkError

SAMPLE_SLOTS = 200
SAMPLE_KEYS = 5


@dataclass(frozen=True, slots=True)
class MoveCosts:
    """An estimate: `moves` with their costs; `atomic` if every pair of nodes supports atomic migration."""

    moves: tuple[Move, ...]
    atomic: bool


async def costs_of(fleet: Fleet, snapshot: ClusterSnapshot, moves: Sequence[Move]) -> MoveCosts:
    """Estimates the keys and bytes of moves. Raises CtlError when a source does not answer."""
    found: dict[int, Move] = {}

    async def one(index: int, move: Move) -> None:
        address = _address(snapshot, move.source)
        counts = await count_keys(fleet, address, move.slots)
        keys = sum(counts.values())
        size_bytes = await _bytes_of(fleet, address, move.slots, counts)
        if size_bytes:
            size_bytes += await _index_bytes(fleet, address, keys)
        found[index] = replace(move, keys=keys, size_bytes=size_bytes)

    try:
        await concurrently(partial(one, index, move) for index, move in enumerate(moves))
        ends = {_address(snapshot, node) for move in moves for node in (move.source, move.target)}
        atomic = bool(moves) and await mover_class(fleet, sorted(ends)) is not None
    except LinkError as error:
        raise UnreachableError(str(error)) from error
    return MoveCosts(tuple(found[index] for index in range(len(moves))), atomic)


def _address(snapshot: ClusterSnapshot, node: str) -> Address:
    member = snapshot.member(node)
    assert member is not None
    if member.view is None:
        raise UnreachableError(f"{member.name} does not answer: {member.reason}")
    return member.view.address


async def _bytes_of(fleet: Fleet, address: Address, slots: SlotSet, counts: dict[int, int]) -> int | None:
    total = sum(counts.values())
    if not total:
        return 0
    stats = await slot_stats(fleet, address, slots)
    if stats and all("memory-bytes" in stats.get(slot, {}) for slot in slots):
        return sum(stats[slot]["memory-bytes"] for slot in slots)
    mean = await mean_key_bytes(fleet, address, [slot for slot, count in counts.items() if count])
    return round(mean * total) if mean is not None else None


async def _index_bytes(fleet: Fleet, address: Address, keys: int) -> int:
    """The share of the node's search indexes that so many of its keys have on average."""
    replies = await fleet.pipeline(address, [("INFO", "search"), ("INFO", "keyspace")])
    info = parse_info(b"".join(each for each in replies if isinstance(each, bytes)).decode(errors="replace"))
    total = max(keys, sum(keys_by_database(info).values()))
    return int(float(info.get("search_used_memory_indexes", 0))) * keys // total


async def mean_key_bytes(fleet: Fleet, address: Address, slots: Sequence[int]) -> float | None:
    """The mean size of a sample of keys from `slots`, the same sample each time. None if unknown."""
    chosen = random.Random(0).sample(list(slots), min(len(slots), SAMPLE_SLOTS))
    filled = await filled_databases(fleet, address)
    if not filled:
        return None
    db = max(filled, key=lambda db: filled[db])  # assumes that the other databases resemble the largest
    listed = await fleet.pipeline(
        address, [("CLUSTER", "GETKEYSINSLOT", slot, SAMPLE_KEYS) for slot in chosen], db=db
    )
    keys = [key for reply in listed if isinstance(reply, list) for key in reply if isinstance(key, bytes)]
    usages = await fleet.pipeline(address, [("MEMORY", "USAGE", key) for key in keys], db=db)
    if not (sizes := [each for each in usages if isinstance(each, int)]):
        for key in keys:  # one at a time, since their sizes are unknown
            payloads = await fleet.pipeline(address, [("DUMP", key)], db=db)
            sizes += [len(each) for each in payloads if isinstance(each, bytes)]
    return sum(sizes) / len(sizes) if sizes else None
