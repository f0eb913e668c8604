"""Counts the keys of slots.

Counts come from CLUSTER COUNTKEYSINSLOT in each database. For many slots that the node owns, they come from
CLUSTER SLOT-STATS where available (Valkey 8 and Shoal).
"""

from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.databases import filled_databases
from ctl.core.execute.read.gather import refused
from ctl.errors import CtlError
from ctl.snapshot import Address
from gossip.slots import SLOT_COUNT, SlotSet
from node.resp.client import Reply, ReplyError

COUNT_AT_ONCE = 1000
SLOTS_AT_ONCE = 512  # a node reports on this many in under a millisecond, even on a slow machine
MANY_SLOTS = 32
"""From this many slots on, their key counts are fetched together."""
RANGES_MAX = 16

Loads = dict[int, dict[str, int]]


async def count_keys(fleet: Fleet, address: Address, slots: SlotSet) -> dict[int, int]:
    """The key count of each slot, over all databases. Raises CtlError, LinkError."""
    stats = await slot_stats(fleet, address, slots) if len(slots) >= MANY_SLOTS else None
    counts = {slot: stats[slot]["key-count"] for slot in slots if slot in stats} if stats else {}
    ordered = [slot for slot in slots if slot not in counts]
    for db in await filled_databases(fleet, address) if ordered else ():
        for start in range(0, len(ordered), COUNT_AT_ONCE):
            some = ordered[start : start + COUNT_AT_ONCE]
            questions = [("CLUSTER", "COUNTKEYSINSLOT", slot) for slot in some]
            for slot, reply in zip(some, await fleet.pipeline(address, questions, db=db), strict=True):
                if isinstance(reply, ReplyError):
                    raise refused(address, "CLUSTER COUNTKEYSINSLOT", reply)
                counts[slot] = counts.get(slot, 0) + (reply if isinstance(reply, int) else 0)
    return dict.fromkeys(slots, 0) | counts


async def count_keys_in(fleet: Fleet, address: Address, slots: SlotSet) -> dict[int, int] | None:
    """Key counts by slot; None if the node refuses to count. Raises LinkError."""
    try:
        return await count_keys(fleet, address, slots)
    except CtlError:
        return None


async def slot_stats(fleet: Fleet, address: Address, slots: SlotSet) -> Loads | None:
    """The metrics of CLUSTER SLOT-STATS by slot and name, for `slots` and perhaps others that the node owns.

    None if the node lacks the command. Raises LinkError.
    """
    ranges = slots.ranges()
    if len(ranges) > RANGES_MAX:
        ranges = [(0, SLOT_COUNT - 1)]
    entries: list[Reply] = []
    for first, last in ranges:
        for start in range(first, last + 1, SLOTS_AT_ONCE):
            stop = min(start + SLOTS_AT_ONCE - 1, last)
            [reply] = await fleet.pipeline(address, [("CLUSTER", "SLOT-STATS", "SLOTSRANGE", start, stop)])
            if isinstance(reply, ReplyError):
                return None
            assert isinstance(reply, list), reply
            entries += reply
    loads: Loads = {}
    for entry in entries:
        assert isinstance(entry, list), entry
        slot, metrics = entry
        assert isinstance(slot, int), slot
        assert isinstance(metrics, list), metrics
        loads[slot] = {
            name.decode(): value
            for name, value in zip(metrics[::2], metrics[1::2], strict=True)
            if isinstance(name, bytes) and isinstance(value, int)
        }
    return loads
