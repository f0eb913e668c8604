"""Reads a value in pieces if its DUMP may make a server evict keys.

No command says how long an element is, so the side that has room tries the pieces first.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from ctl.execute.definitions import pairs_of
from ctl.execute.dump_batches import LENGTH_COMMANDS, plan_dumps
from ctl.plan.read_room import room_bytes
from ctl.sources.execute.clocks import FIELD_TIME_MAX_MS, shifted_time
from ctl.verify.execute.content import digest
from ctl.verify.execute.side import ServerReader
from ctl.verify.plan import Kind, ValueSummary
from node.resp.client import ReplyError

_PIECE_SHARE = 16  # of the room, for elements of average size
_ELEMENTS_MAX = 1000


class UnreadableError(Exception):
    """The value cannot be read in pieces."""


class _LargePieceError(UnreadableError):
    def __init__(self, element_bytes: int) -> None:
        self.element_bytes = element_bytes  # of its largest one


class Pieces(NamedTuple):
    """`length` counts elements, or a string's bytes. With 0, only the value's type and length are read."""

    length: int
    most_bytes: int
    shift_ms: int = 0  # of the expiry times of fields


OUTLINE = Pieces(0, 0)


async def plan_pieces(sides: Sequence[tuple[ServerReader, int]], key: bytes) -> Pieces | None:
    """None if a DUMP fits, and OUTLINE while types or lengths differ. Raises UnreadableError."""
    present = [(side, db) for side, db in sides if await side.has_database(db)]
    shortages = {each: found for each in present if (found := await _shortage(*each, key))}
    if not shortages:
        return None
    outline, *others = [await _read_outline(*each, key) for each in present]
    if outline is None or others != [outline]:
        return OUTLINE
    free_bytes, size_bytes = min(shortages.values())
    if outline.type_name == "string":
        return Pieces(free_bytes // _PIECE_SHARE, free_bytes)
    if len(shortages) == len(sides):
        raise UnreadableError
    length = (outline.length or 0) * free_bytes // (_PIECE_SHARE * size_bytes)
    pieces = Pieces(min(length or 1, _ELEMENTS_MAX), free_bytes // 2)
    while pieces.length:
        try:
            await read_pieces(*next(each for each in sides if each not in shortages), key, pieces)
        except _LargePieceError as error:  # the other side may scan the large elements in another order
            pieces = pieces._replace(length=min(pieces.length // 2, pieces.most_bytes // error.element_bytes))
        else:
            return pieces
    raise UnreadableError


async def fits_whole(sides: Sequence[tuple[ServerReader, int]], key: bytes) -> bool:
    return not any([await _shortage(side, db, key) for side, db in sides])


async def read_pieces(side: ServerReader, db: int, key: bytes, pieces: Pieces) -> ValueSummary | None:
    """None if the key is absent. Its parts begin with those of the outline. Raises UnreadableError."""
    outline = await _read_outline(side, db, key)
    if outline is None or not pieces.length:
        return outline
    if outline.length is None:
        raise UnreadableError
    parts = await _PieceReader(side, db, key, pieces).parts(outline.type_name, outline.length)
    return outline._replace(parts=(*outline.parts, *parts.items()))


async def _read_outline(side: ServerReader, db: int, key: bytes) -> ValueSummary | None:
    """None if the key is absent. A part that the server refuses stays empty."""
    [kind] = await side.send(db, [key], [("TYPE", key)])
    if kind == b"none":
        return None
    [length] = (
        await side.send(db, [key], [(LENGTH_COMMANDS[kind], key)]) if kind in LENGTH_COMMANDS else [None]
    )
    name = kind.decode(errors="replace") if isinstance(kind, bytes) else ""
    return ValueSummary(name, (("value", length),), length) if type(length) is int else ValueSummary(name, ())


async def _shortage(side: ServerReader, db: int, key: bytes) -> tuple[int, int] | None:
    """The room of the key's node and the size of the value, if that is larger."""
    if side.exempts_buffers:
        return None
    plan = await plan_dumps(side.nodes[0], lambda some: side.send(db, [key] * len(some), some), db, [key])
    free_bytes = room_bytes(side.nodes[0], plan.info)
    return (free_bytes, plan.oversized[key]) if free_bytes and plan.oversized else None


def _size_bytes(reply: object) -> int:
    if not isinstance(reply, list):
        return len(reply) if isinstance(reply, bytes) else 0
    kinds = {*map(type, reply)}  # a call for each element would double the time of a comparison
    return 0 if kinds == {int} else sum(map(len if kinds == {bytes} else _size_bytes, reply))


def _largest_bytes(reply: object) -> int:
    return max(map(_largest_bytes, reply), default=0) if isinstance(reply, list) else _size_bytes(reply)


@dataclass(frozen=True, slots=True)
class _PieceReader:
    """Digests what `content_of` does, apart from the inexact parts."""

    side: ServerReader
    db: int
    key: bytes
    pieces: Pieces

    async def parts(self, type_name: str, length: int) -> dict[Kind, int]:
        if type_name == "stream":
            return await self._stream()
        if type_name in ("set", "hash"):
            return await self._scanned(is_hash=type_name == "hash")
        total = 0
        for first in range(0, length, self.pieces.length):
            last = first + self.pieces.length - 1
            if type_name == "string":
                piece = hash(await self._ask("GETRANGE", first, last))
            elif type_name == "list":
                piece = hash(tuple(await self._ask("LRANGE", first, last)))
            else:
                page = await self._ask("ZRANGE", first, last, "WITHSCORES")
                piece = digest([(page[::2], [float(score) + 0.0 for score in page[1::2]])])
            total += digest([(first, piece)])
        return {"value": total}

    async def _scanned(self, *, is_hash: bool) -> dict[Kind, int]:
        values, expiries, cursor = set[int](), set[int](), b"0"  # a scan may repeat elements
        while True:
            cursor, page = await self._ask(
                "HSCAN" if is_hash else "SSCAN", cursor, "COUNT", self.pieces.length
            )
            values.update(map(hash, zip(page[::2], page[1::2], strict=True) if is_hash else page))
            if is_hash and (fields := page[::2]):
                times = await self._ask("HPEXPIRETIME", "FIELDS", len(fields), *fields, is_optional=True)
                expiries.update(
                    digest([(field, shifted_time(at_ms, self.pieces.shift_ms, FIELD_TIME_MAX_MS))])
                    for field, at_ms in zip(fields, times, strict=False)
                    if at_ms > 0
                )
            if cursor == b"0":
                return {"value": digest(values), "field-ttl": sum(expiries)}

    async def _stream(self) -> dict[Kind, int]:
        last = pairs_of(await self._ask("XINFO STREAM"))[b"last-generated-id"]
        ids, entries, groups, start = set[bytes](), hash(last), 0, b"-"
        while page := await self._ask("XRANGE", start, last, "COUNT", self.pieces.length):
            entries, start = entries + digest(page), b"(" + page[-1][0]
            ids.update(each[0] for each in page)
        for group in map(pairs_of, await self._ask("XINFO GROUPS")):
            name, start = group[b"name"], b"-"
            groups += digest([(name, group[b"last-delivered-id"])])
            while page := await self._ask("XPENDING", name, start, last, _ELEMENTS_MAX):
                groups += digest((name, *each[:2]) for each in page if each[0] in ids)
                start = b"(" + page[-1][0]
        return {"value": entries, "groups": groups}

    async def _ask(self, name: str, *arguments: bytes | str | int, is_optional: bool = False) -> Any:
        [reply] = await self.side.send(self.db, [self.key], [(*name.split(), self.key, *arguments)])
        if is_optional and isinstance(reply, ReplyError) and "unknown command" in reply.text:
            return []
        if isinstance(reply, ReplyError):
            raise UnreadableError
        if _size_bytes(reply) > self.pieces.most_bytes:
            raise _LargePieceError(_largest_bytes(reply))
        return reply
