"""A JSON document, one level at a time. Values stay the node's own text, so numbers keep their digits."""

import json
from collections.abc import Sequence
from typing import Any

from ctl.core.execute.connect.call import checked
from ctl.dashboard.execute.keys.connection import optional, pairs
from ctl.dashboard.execute.keys.session import RoutedKey
from ctl.dashboard.plan.key_edits import require_one_place
from ctl.dashboard.plan.notation import NAME_BYTES, VALUE_BYTES, Truncated, escape, parse_number, unescape
from ctl.dashboard.plan.value_page import (
    PAGE_BYTES,
    PAGE_ROWS,
    PageRequest,
    Row,
    ValuePage,
    element_row,
    plain_row,
)
from ctl.errors import CtlError

LISTED_MEMBERS = 50_000
"""JSON.OBJKEYS has no pages, so the members of a larger object can only be looked up by name."""
WHOLE_BYTES = 8 * 1024
"""An object or array up to this size is also read whole, so that it can be edited as text."""
BATCH = 20
LENGTHS = {b"object": "JSON.OBJLEN", b"array": "JSON.ARRLEN", b"string": "JSON.STRLEN"}


async def read_document(key: RoutedKey, request: PageRequest) -> ValuePage:
    """The node at `request.path`, and a page of its children. `request.match` names a single child."""
    path = unescape(request.path) or b"$"
    require_one_place(path)
    if not (found := await _rows(key, [(b"$", path)])):
        raise CtlError("this part of the document no longer exists", "Refresh the key.")
    [parent] = found
    page = ValuePage(parent=parent)
    start, total = parse_number(request.at, "the position"), parent.children or 0
    names: Sequence[bytes | int] = range(total)
    if request.match:
        is_array = parent.json_type == "array"
        names = [parse_number(request.match, "the index") if is_array else unescape(request.match)]
    elif parent.json_type == "object" and total > LISTED_MEMBERS:
        names, page.note = [], "There are too many members to list. Look one up by name."
    elif parent.json_type == "object":
        names = _first(await key.call("JSON.OBJKEYS", path)) or []
    at, limit_bytes = start, key.session.received_bytes + PAGE_BYTES
    while at < min(len(names), start + PAGE_ROWS) and key.session.received_bytes < limit_bytes:
        places = []
        for name in names[at : at + BATCH]:
            if isinstance(name, int):
                places.append((b"%d" % name, b"%s[%d]" % (path, name)))
            elif len(name) <= NAME_BYTES:
                quoted = json.dumps(name.decode(errors="replace"), ensure_ascii=False)
                places.append((name, b"%s[%s]" % (path, quoted.encode())))
            else:
                page.rows.append(plain_row(name, Truncated.of(b"", 0)))
        rows = await _rows(key, places)
        if len(rows) < len(places) and not request.match:
            page.note = "Some children are missing: they were just removed, or no path can name them."
        page.rows += rows
        at += BATCH
    page.next = str(at) if at < len(names) else None
    return page


async def _rows(key: RoutedKey, places: Sequence[tuple[bytes, bytes]]) -> list[Row]:
    """A row for each name and path that exists. Asks for sizes first, and reads only what is small."""
    types = checked(await key.pipeline([("JSON.TYPE", key.name, path) for _, path in places]))
    kinds = {path: found[0] for (_, path), found in zip(places, types, strict=True) if found}
    sized = [path for path, kind in kinds.items() if kind in LENGTHS]
    commands = [
        (*command, key.name, path)
        for path in sized
        for command in ((LENGTHS[kinds[path]],), ("JSON.DEBUG", "MEMORY"))
    ]
    children: dict[bytes, int] = {}
    large: dict[bytes, int] = {}
    for path, (lengths, sizes) in zip(sized, pairs(await key.pipeline(commands)), strict=True):
        length = _first(*checked([lengths])) or 0
        if kinds[path] != b"string":
            children[path] = length
            size_bytes = _first(optional(sizes))
            if size_bytes is None or size_bytes > WHOLE_BYTES:
                large[path] = size_bytes or 0
        elif length > VALUE_BYTES:
            large[path] = length
    small = [path for path in kinds if path not in large]
    replies = checked(await key.pipeline([("JSON.GET", key.name, path) for path in small]))
    texts = dict(zip(small, replies, strict=True))
    rows = []
    for name, path in places:
        if path in kinds:
            reply = texts.get(path)
            value = Truncated.of(b"", large.get(path, 0)) if reply is None else _only_match(reply)
            row = element_row(path, (name, value), reply)
            row.element, row.json_type, row.children = escape(path), kinds[path].decode(), children.get(path)
            rows.append(row)
    return rows


def _first(matches: list[Any] | None) -> Any:
    """None if the path or the key has just been deleted."""
    return matches[0] if matches else None


def _only_match(reply: bytes) -> bytes:
    """Removes the brackets around the matches of a path."""
    return Truncated.of(reply[1:], reply.size_bytes - 2) if isinstance(reply, Truncated) else reply[1:-1]
