"""Values whose DUMP would make a server evict keys. Only their type and length are read."""

from __future__ import annotations

from collections.abc import Sequence

from ctl.execute.dump_batches import exact_usages
from ctl.plan.read_room import reply_bytes, room_bytes
from ctl.snapshot import parse_info
from ctl.verify.execute.side import ServerReader
from ctl.verify.plan import ValueSummary

_LENGTHS = {
    b"string": "STRLEN",
    b"list": "LLEN",
    b"set": "SCARD",
    b"zset": "ZCARD",
    b"hash": "HLEN",
    b"stream": "XLEN",
}


async def read_outline(side: ServerReader, db: int, key: bytes) -> ValueSummary | None:
    """None if the key is absent. A part that the server refuses stays empty."""
    [kind] = await side.send(db, [key], [("TYPE", key)])
    if kind == b"none":
        return None
    [length] = await side.send(db, [key], [(_LENGTHS[kind], key)]) if kind in _LENGTHS else [None]
    name = kind.decode(errors="replace") if isinstance(kind, bytes) else ""
    return ValueSummary(name, (("value", length),), length) if type(length) is int else ValueSummary(name, ())


async def is_oversized(sides: Sequence[tuple[ServerReader, int]], key: bytes) -> bool:
    """A payload may be much smaller than its value, so a side that has room measures it for the other."""
    sides = [(side, db) for side, db in sides if await side.has_database(db)]
    rooms = {each: await _scarce_room(*each, key) for each in sides}
    safe, scarce = [each for each in sides if not rooms[each]], [each for each in sides if rooms[each]]
    if not (safe and scarce):
        return bool(scarce)
    [(model, model_db)], [(side, db)] = safe, scarce
    [setting] = await side.send(db, [key], [("CONFIG", "GET", "rdbcompression")])
    known, wanted = await read_outline(model, model_db, key), await read_outline(side, db, key)
    if setting == [b"rdbcompression", b"no"] or not (known and wanted) or known.type_name != wanted.type_name:
        return True
    [payload] = await model.send(model_db, [key], [("DUMP", key)])
    growth = max((wanted.length or 1) / (known.length or 1), 1)
    return not isinstance(payload, bytes) or reply_bytes(len(payload)) * growth > rooms[side, db]


async def _scarce_room(side: ServerReader, db: int, key: bytes) -> int:
    """The room of the key's node, if the value takes more; else 0."""
    if side.exempts_buffers:
        return 0
    text, size_bytes = await side.send(db, [key, key], [("INFO",), *exact_usages([key])])
    info = parse_info(text.decode(errors="replace")) if isinstance(text, bytes) else {}
    free_bytes = room_bytes(side.nodes[0], info) or 0
    return free_bytes if type(size_bytes) is int and reply_bytes(size_bytes) > free_bytes else 0
