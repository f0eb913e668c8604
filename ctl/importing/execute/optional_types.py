"""Checks the sources for values that the cluster will not accept, before anything is copied.

INFO counts hashes with expiring fields. Keys of other types are found by SCAN, for at most `LOOK_S` on each
node. That is enough, since the import itself lists every key that it skips, with the reason.
"""

from collections.abc import Iterable, Mapping, Sequence
from functools import partial

import trio

from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.core.execute.keys.scan import Scan
from ctl.core.plan.optional_types import EXPIRING_FIELDS, TYPES, TypeCount
from ctl.snapshot import Address
from node.resp.client import ReplyError

LOOK_S = 3.0
SCAN_KEYS = 5000
_COUNTS = ("subexpiry", "keys_with_volatile_items")
"""The names that Redis and Valkey use in INFO keyspace for hashes with expiring fields."""


async def rare_at(
    fleet: Fleet, node: Address, infos: Iterable[Mapping[str, str]], db: int
) -> dict[str, TypeCount]:
    """The rare types that may exist, by the INFO of all nodes and the commands of one. Raises LinkError."""
    hashes = sum(_expiring_hashes(info, db) for info in infos)
    found = {EXPIRING_FIELDS: TypeCount(hashes)} if hashes else {}
    try:
        reply = await fleet.call(node, "COMMAND", "INFO", *TYPES.values())
    except ReplyError:
        return found  # a user without that permission finds out after the import
    assert isinstance(reply, list), reply
    return found | {f"type {name}": TypeCount(0) for name, entry in zip(TYPES, reply, strict=True) if entry}


def _expiring_hashes(info: Mapping[str, str], db: int) -> int:
    keyspace = dict(pair.partition("=")[::2] for pair in info.get(f"db{db}", "").split(","))
    return next((int(keyspace[name]) for name in _COUNTS if keyspace.get(name, "").isdigit()), 0)


async def count_rare(
    fleet: Fleet, nodes: Sequence[Address], kinds: Iterable[str], db: int
) -> dict[str, TypeCount]:
    """Counts the values of these types. Raises LinkError."""
    found = dict.fromkeys(kinds, TypeCount(0))

    async def look(node: Address) -> None:
        async with await fleet.connect(node) as client:
            if db:
                await client.call("SELECT", db)
            for kind in found:
                end = trio.current_time() + LOOK_S
                async for names in (scan := Scan(client.call, SCAN_KEYS, ("TYPE", kind.rpartition(" ")[2]))):
                    if names:
                        found[kind] += TypeCount(len(names), names[0])
                    if trio.current_time() > end:
                        found[kind] += TypeCount(0, more=not scan.is_done)
                        break

    try:
        await concurrently(partial(look, node) for node in nodes)
    except ReplyError:
        return {}  # as above
    return found
