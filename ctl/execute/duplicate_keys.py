"""Finds keys that more than one node holds, and compares their copies.

A node serves a key in a slot that it does not own only after ASKING, and only while it imports the slot.
Otherwise only the key's name is known (a `KeyVersion` without a digest).

A copy's digest is the hash of its DUMP payload without version and checksum. Sets, hashes and sorted sets
have no fixed order in a payload (each server has its own hash seed), so their sorted members are hashed.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence

from ctl.execute.databases import filled_databases
from ctl.execute.fleet import Fleet
from ctl.inspection import Inspection
from ctl.plan.fix import DuplicateKey, KeyVersion
from ctl.snapshot import Address, Member
from node.resp.client import Reply, ReplyError

DUMP_TRAILER_BYTES = 10
DIGEST_LENGTH = 12
UNORDERED = {b"set": ("SMEMBERS",), b"hash": ("HGETALL",), b"zset": ("ZRANGE", "0", "-1", "WITHSCORES")}


async def find_collisions(fleet: Fleet, inspection: Inspection, slots: Iterable[int]) -> list[DuplicateKey]:
    """Keys of `slots` that several answering primaries hold. Raises LinkError, ReplyError."""
    found = []
    for slot in slots:
        holders = inspection.holders(slot)
        if len(holders) < 2:
            continue
        by_key: dict[tuple[int, bytes], list[Member]] = {}
        for member, number in holders.items():
            assert member.view is not None
            address = member.view.address
            for db in await filled_databases(fleet, address):
                for key in await keys_of(fleet, address, slot, number, db=db):
                    by_key.setdefault((db, key), []).append(member)
        for (db, key), members in by_key.items():
            if len(members) > 1:
                found.append(await _collision(fleet, slot, key, members, db))
    return found


async def _collision(fleet: Fleet, slot: int, key: bytes, members: Sequence[Member], db: int) -> DuplicateKey:
    copies = []
    for member in members:
        assert member.view is not None
        copies.append(await read_copy(fleet, member.view.address, member.node_id, key, db=db))
    return DuplicateKey(slot, key, tuple(copies), db)


async def keys_of(fleet: Fleet, address: Address, slot: int, limit: int, *, db: int) -> list[bytes]:
    """Up to `limit` keys of `slot` that the node holds in a database. Raises LinkError, ReplyError."""
    reply = await fleet.call(address, "CLUSTER", "GETKEYSINSLOT", slot, limit, db=db)
    assert isinstance(reply, list), reply
    return [key for key in reply if isinstance(key, bytes)]


async def asking(
    fleet: Fleet, address: Address, commands: Sequence[Sequence[str | int | bytes]], *, db: int
) -> list[Reply]:
    """The replies to `commands`. Each gets its own ASKING, which covers one command. Raises LinkError."""
    interleaved: list[Sequence[str | int | bytes]] = []
    for command in commands:
        interleaved += [("ASKING",), command]
    return (await fleet.pipeline(address, interleaved, db=db))[1::2]


async def read_copy(fleet: Fleet, address: Address, node_id: str, key: bytes, *, db: int) -> KeyVersion:
    """Describes the node's copy of `key`. Raises LinkError."""
    kind, dump, ttl = await asking(fleet, address, [("TYPE", key), ("DUMP", key), ("PTTL", key)], db=db)
    if not isinstance(dump, bytes):
        return KeyVersion(node_id)
    # TYPE answers with a simple string, which arrives as bytes like any other.
    name = kind if isinstance(kind, bytes) else b""
    return KeyVersion(
        node=node_id,
        kind=name.decode(),
        digest=await _digest(fleet, address, key, name, dump, db),
        size_bytes=len(dump) - DUMP_TRAILER_BYTES,
        ttl_ms=ttl if isinstance(ttl, int) and ttl >= 0 else None,
    )


async def _digest(fleet: Fleet, address: Address, key: bytes, kind: bytes, dump: bytes, db: int) -> str:
    content = dump[:-DUMP_TRAILER_BYTES]
    if kind in UNORDERED:
        name, *rest = UNORDERED[kind]
        [reply] = await asking(fleet, address, [(name, key, *rest)], db=db)
        if not isinstance(reply, ReplyError):
            content = kind + b"".join(_members(kind, reply))
    return hashlib.sha256(content).hexdigest()[:DIGEST_LENGTH]


def _members(kind: bytes, reply: Reply) -> list[bytes]:
    """The members or pairs, length-prefixed and sorted."""
    assert isinstance(reply, list), reply
    items = [item for item in reply if isinstance(item, bytes)]
    framed = [b"%d:%b" % (len(item), item) for item in items]
    if kind == b"set":
        return sorted(framed)
    return sorted(a + b for a, b in zip(framed[::2], framed[1::2], strict=True))
