"""Pages of hashes, lists, sets, sorted sets, streams, arrays and vector sets.

Only a hash tells an element's size before sending it. So a page is read in batches that start at one
element and stay small, and it ends early once it has enough bytes.
"""

import re
from collections.abc import Awaitable, Callable
from typing import Any

from ctl.core.execute.connect.call import checked
from ctl.core.execute.read.inspection import LINKS
from ctl.dashboard.execute.keys.connection import optional, pairs
from ctl.dashboard.execute.keys.session import RoutedKey
from ctl.dashboard.execute.keys.summaries import facts_of
from ctl.dashboard.execute.keys.without_info import run_id_from
from ctl.dashboard.plan.notation import (
    VALUE_BYTES,
    Truncated,
    escape,
    parse_number,
    parse_search,
    unescape,
)
from ctl.dashboard.plan.value_page import (
    PAGE_BYTES,
    PAGE_ROWS,
    PageRequest,
    Row,
    Table,
    ValuePage,
    element_row,
    plain_row,
)
from ctl.errors import CtlError, UsageError
from ctl.snapshot import parse_info
from node.resp.client import ReplyError

BATCH_MAX = 16
MATCH_COUNT = 500
BATCHES_MAX = 100
FETCHED_BYTES = 16 * VALUE_BYTES
"""A longer value of a hash is not read at all."""
ARRAY_INDEXES = 2**64 - 1
COMPONENTS_SHOWN = 8
ENTRY_FIELDS = 1000
PAGE_CELLS = 4000

type Batch = tuple[list[Row], str | None]
type ReadBatch = Callable[[str, int], Awaitable[Batch]]
"""Reads about so many rows from a position. Also returns the next position, or None at the end."""


async def _fill(key: RoutedKey, request: PageRequest, read: ReadBatch) -> Batch:
    rows: list[Row] = []
    at: str | None = request.at
    count, limit_bytes = 1, key.session.received_bytes + PAGE_BYTES
    for _ in range(BATCHES_MAX):
        if at is None or len(rows) >= PAGE_ROWS or key.session.received_bytes >= limit_bytes:
            break
        found, at = await read(at, min(count, PAGE_ROWS - len(rows)))
        rows += found
        if sum(len(row.cells) for row in rows) >= PAGE_CELLS:
            break
        count = min(2 * count, BATCH_MAX)
    return rows, at


async def _process(key: RoutedKey) -> str:
    """Identifies the process that has the key."""
    [info] = await key.pipeline([("INFO", "server")])
    if isinstance(info, bytes):
        return parse_info(info.decode(errors="replace")).get("run_id", "")[:8]
    [links] = await key.pipeline([LINKS])
    return f"{key.node}/{run_id_from(links)}"


async def _scan(
    key: RoutedKey,
    request: PageRequest,
    rows_of: Callable[[list[bytes]], Awaitable[list[Row]]],
    command: str,
    *options: str,
) -> Batch:
    """Pages with HSCAN or SSCAN. A position names its process, since a cursor means nothing to another."""
    (names, pattern), is_rare = parse_search(request.match), False
    if not pattern:
        return [], None
    process, connection = await _process(key), key.connection

    async def read(at: str, count: int) -> Batch:
        nonlocal is_rare
        position, _, issuer = at.partition("@")
        start = parse_number(position, "the cursor", 2**64)
        cursor, found = await key.call(
            command, start, "MATCH", pattern, "COUNT", MATCH_COUNT if is_rare else count, *options
        )
        if (at and issuer != process) or key.connection is not connection:
            raise CtlError("the key has moved since the previous page", "Start again from the first page.")
        is_rare = bool(request.match) and not found and count == BATCH_MAX
        listed = set(map(escape, names))  # the first page has them
        rows = [row for row in (await rows_of(found) if found else []) if row.element not in listed]
        return rows, f"{int(cursor)}@{process}" if int(cursor) else None

    return await _fill(key, request, read)


async def read_hash(key: RoutedKey, request: PageRequest) -> ValuePage:
    async def with_values(flat: list[bytes]) -> list[Row]:
        rows = [element_row(name, (name, value), value) for name, value in pairs(flat)]
        if rows:
            [ttls] = await key.pipeline([("HPTTL", key.name, "FIELDS", len(rows), *flat[::2])])
            for row, ttl_ms in zip(rows, optional(ttls) or (), strict=False):
                row.ttl_ms = ttl_ms if ttl_ms >= 0 else None
        return rows

    async def without_values(names: list[bytes]) -> list[Row]:
        sizes = checked(await key.pipeline([("HSTRLEN", key.name, name) for name in names]))
        values = {name: Truncated.of(b"", size) for name, size in zip(names, sizes, strict=True)}
        if small := [
            n for n in names if values[n].size_bytes <= FETCHED_BYTES and not isinstance(n, Truncated)
        ]:
            values.update(zip(small, await key.call("HMGET", *small), strict=True))
        return await with_values([each for pair in values.items() if pair[1] is not None for each in pair])

    names = [] if request.at else parse_search(request.match).names
    named = await without_values(names) if names else []
    try:
        rows, at = await _scan(key, request, without_values, "HSCAN", "NOVALUES")
    except ReplyError as error:
        if "syntax" not in error.text:  # NOVALUES came with Redis 7.4 and Valkey 8
            raise
        rows, at = await _scan(key, request, with_values, "HSCAN")
    return ValuePage(("Field", "Value"), named + rows, at)


async def read_set(key: RoutedKey, request: PageRequest) -> ValuePage:
    async def rows_of(members: list[bytes]) -> list[Row]:
        return [element_row(member, (member,), 1) for member in members]

    names = [] if request.at else parse_search(request.match).names
    named = await rows_of([name for name in names if await key.call("SISMEMBER", name)])
    rows, at = await _scan(key, request, rows_of, "SSCAN")
    return ValuePage(("Member",), named + rows, at)


async def read_list(key: RoutedKey, request: PageRequest) -> ValuePage:
    length = await key.call("LLEN")

    async def read(at: str, count: int) -> Batch:
        start = parse_number(at, "the index", 2**62)
        found = enumerate(await key.call("LRANGE", start, start + count - 1), start)
        rows = [element_row(b"%d" % index, (str(index), value), value) for index, value in found]
        return rows, str(start + count) if rows and start + count < length else None

    return ValuePage(("Index", "Value"), *await _fill(key, request, read))


async def read_sorted_set(key: RoutedKey, request: PageRequest) -> ValuePage:
    length = await key.call("ZCARD")

    async def read(at: str, count: int) -> Batch:
        start = parse_number(at, "the rank", 2**62)
        found = enumerate(pairs(await key.call("ZRANGE", start, start + count - 1, "WITHSCORES")), start)
        rows = [element_row(member, (str(rank), member, score), score) for rank, (member, score) in found]
        return rows, str(start + count) if rows and start + count < length else None

    return ValuePage(("Rank", "Member", "Score"), *await _fill(key, request, read))


async def read_array(key: RoutedKey, request: PageRequest) -> ValuePage:
    end = int(await key.call("ARLEN"))

    async def read(at: str, count: int) -> Batch:
        start = parse_number(at, "the index", ARRAY_INDEXES)
        found = await key.call("ARSCAN", start, ARRAY_INDEXES - 1, "LIMIT", count)
        rows = [element_row(b"%d" % int(index), (index, value), value) for index, value in found]
        following = int(found[-1][0]) + 1 if found else end
        return rows, str(following) if following < end else None

    return ValuePage(("Index", "Value"), *await _fill(key, request, read))


async def read_vector_set(key: RoutedKey, request: PageRequest) -> ValuePage:
    async def read(at: str, count: int) -> Batch:
        names = await key.call("VRANGE", b"[" + unescape(at) if at else "-", "+", count)
        commands = [(each, key.name, name) for name in names for each in ("VEMB", "VGETATTR")]
        rows = [
            element_row(name, (name, _components(vector or []), attributes), vector, attributes)
            for name, (vector, attributes) in zip(
                names, pairs(checked(await key.pipeline(commands))), strict=True
            )
        ]
        if len(names) < count:
            return rows, None
        return rows, escape(names[-1] + (b"\xff" if isinstance(names[-1], Truncated) else b"\0"))

    page = ValuePage(("Element", "Vector", "Attributes"), facts=facts_of(await key.call("VINFO")))
    try:
        page.rows, page.next = await _fill(key, request, read)
    except ReplyError as error:
        if "unknown command" not in error.text:
            raise
        page.columns, page.note = (), "This server cannot list the elements: it has no VRANGE."
    return page


def _components(vector: list[bytes]) -> str:
    more = ", …" if len(vector) > COMPONENTS_SHOWN else ""
    return ", ".join(f"{float(each):.4g}" for each in vector[:COMPONENTS_SHOWN]) + more


async def read_stream(key: RoutedKey, request: PageRequest) -> ValuePage:
    """The newest entries come first. The cells of a row are the ID, then names and values in turn."""

    async def read(at: str, count: int) -> Batch:
        found = await key.call("XREVRANGE", at or "+", "-", "COUNT", count)
        return list(map(_entry_row, found)), f"({found[-1][0].decode()}" if len(found) == count else None

    if not re.fullmatch(r"(\(?[0-9]+(-[0-9]+)?)?", request.at):
        raise UsageError("invalid stream ID", "Write it like 1700000000000-0.")
    page = ValuePage(("ID", "Fields"), *await _fill(key, request, read))
    try:
        page.tables = await _groups(key)
    except ReplyError as error:
        page.note = f"The consumer groups cannot be read: {error.text}"
    return page


def _entry_row(entry: list[Any]) -> Row:
    entry_id, fields = entry
    if (omitted := len(fields) // 2 - ENTRY_FIELDS) > 0:
        return plain_row(entry_id, *fields[: 2 * ENTRY_FIELDS], "…", f"{omitted:,} more fields")
    return element_row(entry_id, (entry_id, *fields), [entry])


async def _groups(key: RoutedKey) -> list[Table]:
    groups = [dict(pairs(each)) for each in await key.call("XINFO GROUPS")]
    fields = (b"name", b"consumers", b"pending", b"last-delivered-id", b"lag")
    rows = [plain_row(*map(group.get, fields)) for group in groups[:PAGE_ROWS]]
    consumers: list[Row] = []
    for group in groups[:PAGE_ROWS]:
        if 0 < group[b"consumers"] <= PAGE_ROWS - len(consumers) and not isinstance(
            group[b"name"], Truncated
        ):
            found = [dict(pairs(each)) for each in await key.call("XINFO CONSUMERS", group[b"name"])]
            consumers += [plain_row(group[b"name"], c[b"name"], c[b"pending"], c[b"idle"]) for c in found]
    tables = (
        ("Consumer groups", ("Group", "Consumers", "Pending", "Last delivered", "Lag"), rows, len(groups)),
        (
            "Consumers",
            ("Group", "Consumer", "Pending", "Idle (ms)"),
            consumers,
            sum(g[b"consumers"] for g in groups),
        ),
    )
    return [
        Table(title if len(some) >= total else f"{title}: {len(some)} of {total:,}", columns, some)
        for title, columns, some, total in tables
        if total
    ]
