"""Finds keys that more than one node holds, and compares their copies.

A node serves a key in a slot that it does not own only after ASKING, and only while it imports the slot.
Otherwise only the key's name is known (a `KeyVersion` without a digest).

A copy's digest is the hash of its DUMP payload without version and checksum. Sets, hashes and sorted sets
have no fixed order in a payload (each server has its own hash seed), so their sorted members are hashed,
with the expiry times of a hash's fields.

Reading a value resets its idle time on a server without CLIENT NO-TOUCH. Then all copies are read or none, so
that ctl never makes one of them look newer.
"""

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

import trio

from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.databases import filled_databases
from ctl.inspection import Inspection
from ctl.repair.plan.fix import DuplicateKey, KeyVersion
from ctl.slots.execute.idle_times import IdleClock, doubt_about
from ctl.snapshot import Address
from node.resp.client import Reply, ReplyError

DUMP_TRAILER_BYTES = 10
DIGEST_LENGTH = 12
UNORDERED = {b"set": ("SMEMBERS",), b"hash": ("HGETALL",), b"zset": ("ZRANGE", "0", "-1", "WITHSCORES")}


async def find_collisions(
    fleet: Fleet, inspection: Inspection, slots: Iterable[int], *, spare_idle: bool
) -> list[DuplicateKey]:
    """Keys of `slots` that several answering primaries hold. Raises LinkError, ReplyError."""
    found = []
    for slot in slots:
        holders = inspection.holders(slot)
        if len(holders) < 2:
            continue
        by_key: dict[tuple[int, bytes], dict[str, Address]] = {}
        for member, number in holders.items():
            assert member.view is not None
            address = member.view.address
            for db in await filled_databases(fleet, address):
                for key in await keys_of(fleet, address, slot, number, db=db):
                    by_key.setdefault((db, key), {})[member.node_id] = address
        for (db, key), nodes in by_key.items():
            if len(nodes) > 1:
                found.append(await compare(fleet, slot, key, nodes, db=db, spare_idle=spare_idle))
    return found


async def compare(
    fleet: Fleet,
    slot: int,
    key: bytes,
    nodes: Mapping[str, Address],
    *,
    db: int,
    spare_idle: bool = False,
) -> DuplicateKey:
    """Describes the copies on `nodes`, which are by id. Raises LinkError.

    With `spare_idle`, idle times that show the last use are not reset.
    """
    clocks = [await IdleClock.of(fleet, address) for address in nodes.values()]
    started_s = trio.current_time()
    copies = [await _glance(fleet, clock, node, key, db) for node, clock in zip(nodes, clocks, strict=True)]
    pairs = zip(clocks, copies, strict=True)
    readings = [(clock, copy.idle_s) for clock, copy in pairs if copy.kind or not clock.is_running]
    doubt = await doubt_about(fleet, readings, trio.current_time() - started_s, db)
    if not await _no_touch(fleet, nodes.values(), "ON", db):
        await _no_touch(fleet, nodes.values(), "OFF", db)
        if not all(copy.kind for copy in copies) or (spare_idle and not doubt):
            return DuplicateKey(slot, key, tuple(copies), db, doubt)
    copies = [await _with_value(fleet, nodes[copy.node], copy, key, db) for copy in copies]
    return DuplicateKey(slot, key, tuple(copies), db, doubt)


async def _no_touch(fleet: Fleet, nodes: Iterable[Address], state: str, db: int) -> bool:
    """Sends CLIENT NO-TOUCH, and returns whether all nodes accept it."""
    replies = [await fleet.pipeline(node, [("CLIENT", "NO-TOUCH", state)], db=db) for node in nodes]
    return all(each == [b"OK"] for each in replies)


async def keys_of(fleet: Fleet, address: Address, slot: int, limit: int, *, db: int) -> list[bytes]:
    """Up to `limit` keys of `slot` that the node holds in a database. Raises LinkError, ReplyError."""
    reply = await fleet.call(address, "CLUSTER", "GETKEYSINSLOT", slot, limit, db=db)
    assert isinstance(reply, list), reply
    return [key for key in reply if isinstance(key, bytes)]


async def keys_on_both(fleet: Fleet, one: Address, other: Address, slot: int) -> list[tuple[int, bytes]]:
    """The keys of `slot` that both nodes hold, each after its database. Raises LinkError, ReplyError."""
    ours = await _all_keys(fleet, one, slot)
    return sorted(ours & await _all_keys(fleet, other, slot)) if ours else []


async def _all_keys(fleet: Fleet, address: Address, slot: int) -> set[tuple[int, bytes]]:
    found: set[tuple[int, bytes]] = set()
    for db in await filled_databases(fleet, address):
        counted = await fleet.call(address, "CLUSTER", "COUNTKEYSINSLOT", slot, db=db)
        assert isinstance(counted, int), counted
        if counted:
            found |= {(db, key) for key in await keys_of(fleet, address, slot, counted, db=db)}
    return found


async def asking(
    fleet: Fleet, address: Address, commands: Sequence[Sequence[str | int | bytes]], *, db: int
) -> list[Reply]:
    """The replies to `commands`. Each gets its own ASKING, which covers one command. Raises LinkError."""
    interleaved: list[Sequence[str | int | bytes]] = []
    for command in commands:
        interleaved += [("ASKING",), command]
    return (await fleet.pipeline(address, interleaved, db=db))[1::2]


async def _glance(fleet: Fleet, clock: IdleClock, node: str, key: bytes, db: int) -> KeyVersion:
    """What can be read without using the key. OBJECT IDLETIME would make Shoal record use from then on."""
    usage = [("OBJECT", "IDLETIME", key), ("OBJECT", "REFCOUNT", key)] if clock.is_running else []
    kind, ttl, *used = await asking(fleet, clock.address, [("TYPE", key), ("PTTL", key), *usage], db=db)
    if not isinstance(kind, bytes) or kind == b"none":
        return KeyVersion(node)
    copy = KeyVersion(node, kind.decode(), ttl_ms=ttl if isinstance(ttl, int) and ttl >= 0 else None)
    match used:
        case [int(idle_s), 1]:  # in Redis 7, all keys with the same small integer share one idle time
            return replace(copy, idle_s=idle_s)
    return copy


async def _with_value(fleet: Fleet, address: Address, copy: KeyVersion, key: bytes, db: int) -> KeyVersion:
    [dump] = await asking(fleet, address, [("DUMP", key)], db=db)
    if copy.kind is None or not isinstance(dump, bytes):
        return KeyVersion(copy.node)
    digest = await _digest(fleet, address, key, copy.kind.encode(), dump, db)
    return replace(copy, digest=digest, size_bytes=len(dump) - DUMP_TRAILER_BYTES)


async def _digest(fleet: Fleet, address: Address, key: bytes, kind: bytes, dump: bytes, db: int) -> str:
    content = dump[:-DUMP_TRAILER_BYTES]
    if kind in UNORDERED:
        name, *rest = UNORDERED[kind]
        [reply] = await asking(fleet, address, [(name, key, *rest)], db=db)
        if not isinstance(reply, ReplyError):
            content = kind + b"".join(_members(kind, reply))
            if kind == b"hash" and isinstance(reply, list):
                content += await _field_expiry(fleet, address, key, reply[::2], db)
    return hashlib.sha256(content).hexdigest()[:DIGEST_LENGTH]


async def _field_expiry(fleet: Fleet, address: Address, key: bytes, fields: list[Reply], db: int) -> bytes:
    """Encodes the fields' expiry times; empty if none expires, as on a server without HPEXPIRETIME."""
    names = sorted(field for field in fields if isinstance(field, bytes))
    [reply] = await asking(fleet, address, [("HPEXPIRETIME", key, "FIELDS", len(names), *names)], db=db)
    times_ms = reply if isinstance(reply, list) else []
    return b"".join(b" %d@%d" % (at, ms) for at, ms in enumerate(times_ms) if isinstance(ms, int) and ms >= 0)


def _members(kind: bytes, reply: Reply) -> list[bytes]:
    """The members or pairs, length-prefixed and sorted."""
    assert isinstance(reply, list), reply
    items = [item for item in reply if isinstance(item, bytes)]
    framed = [b"%d:%b" % (len(item), item) for item in items]
    if kind == b"set":
        return sorted(framed)
    return sorted(a + b for a, b in zip(framed[::2], framed[1::2], strict=True))
