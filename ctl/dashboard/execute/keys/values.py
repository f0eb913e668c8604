"""Reads a key of any type: its TTL and size, and one page of its value."""

import codecs
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial

from ctl.core.execute.connect.call import checked
from ctl.dashboard.execute.keys import elements, summaries
from ctl.dashboard.execute.keys.connection import optional
from ctl.dashboard.execute.keys.documents import read_document
from ctl.dashboard.execute.keys.series import read_series
from ctl.dashboard.execute.keys.session import RoutedKey
from ctl.dashboard.plan.key_edits import JSON, SERIES
from ctl.dashboard.plan.notation import VALUE_BYTES, escape, parse_number
from ctl.dashboard.plan.value_page import KeyView, PageRequest, ValuePage, element_row, plain_row

HUGE_BYTES = 16 * 1024 * 1024
SMALL_ELEMENT_BYTES = 256
MEASURED_ELEMENTS = 100_000
"""Takes a node a few milliseconds. The default of 5 would miss a huge element in all but tiny collections."""


async def _read_string(key: RoutedKey, request: PageRequest) -> ValuePage:
    start = parse_number(request.at, "the offset", 2**62)
    commands = [("GETRANGE", key.name, start, start + VALUE_BYTES - 1), ("STRLEN", key.name)]
    data, length = checked(await key.pipeline(commands))
    if has_more := start + VALUE_BYTES < length:
        with suppress(UnicodeDecodeError):  # a page of text ends between two characters
            data = codecs.getincrementaldecoder("utf-8")().decode(data).encode()
    row = plain_row(data) if start or has_more else element_row(b"", (data,), data)
    page = ValuePage(rows=[row], next=str(start + len(data)) if has_more else None, hex=data.hex())
    if not start and data[:8] in (b"HYLL\0\0\0\0", b"HYLL\1\0\0\0"):
        page.note = "This is a HyperLogLog. The page does not run PFCOUNT, which may write to it."
    return page


READERS: Mapping[str, tuple[Callable[[RoutedKey, PageRequest], Awaitable[ValuePage]], str | None]] = {
    "string": (_read_string, "STRLEN"),
    "hash": (elements.read_hash, "HLEN"),
    "list": (elements.read_list, "LLEN"),
    "set": (elements.read_set, "SCARD"),
    "zset": (elements.read_sorted_set, "ZCARD"),
    "stream": (elements.read_stream, "XLEN"),
    "array": (elements.read_array, "ARCOUNT"),
    "vectorset": (elements.read_vector_set, "VCARD"),
    JSON: (read_document, None),
    SERIES: (read_series, None),
    "MBbloom--": (partial(summaries.read_filter, "BF"), None),
    "MBbloomCF": (partial(summaries.read_filter, "CF"), None),
    "CMSk-TYPE": (summaries.read_count_min, None),
    "TopK-TYPE": (summaries.read_top_k, None),
    "TDIS-TYPE": (summaries.read_t_digest, None),
    "trietype0": (summaries.read_suggestions, "FT.SUGLEN"),
}
"""For each reply of TYPE, its reader and the command that returns its length."""


async def read_key(key: RoutedKey, request: PageRequest) -> KeyView:
    """A missing key has the type `none`. Raises CtlError, LinkError, ReplyError."""
    usage = ("MEMORY", "USAGE", key.name, "SAMPLES", MEASURED_ELEMENTS)
    replies = await key.pipeline([("TYPE", key.name), ("PTTL", key.name), usage])
    kind = escape(checked(replies[:1])[0])
    ttl_ms, memory_bytes = map(optional, replies[1:])
    read, counter = READERS.get(kind, (None, None))
    length = int(await key.call(counter)) if counter else None
    if kind == "none":
        page = ValuePage()
    elif read is None:
        page = ValuePage(note=f"The page cannot show the module type {kind}. Use its commands in ctl shell.")
    elif kind != "string" and _may_have_huge_elements(length, memory_bytes) and not request.force:
        note = "This key may have a huge element. Reading one would delay the node's other clients."
        page = ValuePage(note=note, withheld=True)
    else:
        page = await read(key, request)
    return KeyView(kind, ttl_ms, memory_bytes, length, key.slot, str(key.node), page)


def _may_have_huge_elements(length: int | None, memory_bytes: int | None) -> bool:
    """Only the total is known. Whatever small elements do not account for may be in a single one."""
    return bool(length and memory_bytes and memory_bytes > HUGE_BYTES + length * SMALL_ELEMENT_BYTES)
