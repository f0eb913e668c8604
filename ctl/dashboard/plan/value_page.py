"""One page of a value, as it is sent to the browser.

Numbers that come from users' data are text, because JavaScript would round those above 2 ** 53.
"""

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass, field

from ctl.dashboard.plan.notation import Truncated, escape, size_of
from ctl.text import shown

PAGE_ROWS = 100
PAGE_BYTES = 256 * 1024


@dataclass(frozen=True, slots=True)
class PageRequest:
    """Which part of a value is wanted.

    `at` is the `next` of an earlier page, or a position that the user typed. `match` is a pattern or an item
    to look up, and `path` a place in a JSON document. `force` allows a read that may delay the node.
    """

    at: str = ""
    match: str = ""
    path: str = ""
    force: bool = False


@dataclass(frozen=True, slots=True)
class Cell:
    """A string for display. If `escaped`, the text is in the notation of `ctl.dashboard.plan.notation`."""

    text: str
    escaped: bool
    size_bytes: int
    truncated: bool


def cell(value: bytes | str | int | None) -> Cell:
    data = value if isinstance(value, bytes) else b"" if value is None else str(value).encode()
    text = data.decode(errors="surrogateescape")
    escaped = any(shown(char) != char for char in set(text))
    written = escape(data, multiline=True) if escaped else text
    return Cell(written, escaped, size_of(data), isinstance(data, Truncated))


def version_of(*contents: object) -> str:
    """A digest of what the user saw. An edit is refused if it differs later."""
    return hashlib.sha256(repr(contents).encode()).hexdigest()[:32]


@dataclass(slots=True)
class Row:
    """An element. It can be edited if it has a `version`; `element` then names it, and its last cell is the
    value. `json_type` and `children` describe a node of a JSON document.
    """

    cells: list[Cell]
    element: str | None = None
    version: str | None = None
    ttl_ms: int | None = None
    json_type: str | None = None
    children: int | None = None


def plain_row(*values: bytes | str | int | None) -> Row:
    return Row([cell(value) for value in values])


def element_row(element: bytes, values: Sequence[bytes | str | None], *replies: object) -> Row:
    """`replies` are those to the `reads` of the type's `ElementCommands`."""
    row = plain_row(*values)
    if not any(each.truncated for each in row.cells):
        row.element, row.version = escape(element), version_of(*replies)
    return row


@dataclass(frozen=True, slots=True)
class Table:
    """A table beside the elements, such as a stream's groups."""

    title: str
    columns: Sequence[str]
    rows: list[Row]


@dataclass(slots=True)
class ValuePage:
    """Some elements of a value, and facts about all of it.

    `next` is the position of the next page, if there is one. `withheld` says that the rows were not read and
    need `force`. `hex` has the bytes of a string's page, and `parent` is the JSON node that has the rows.
    """

    columns: Sequence[str] = ()
    rows: list[Row] = field(default_factory=list)
    next: str | None = None
    facts: dict[str, str] = field(default_factory=dict)
    tables: list[Table] = field(default_factory=list)
    note: str = ""
    withheld: bool = False
    hex: str | None = None
    parent: Row | None = None


@dataclass(frozen=True, slots=True)
class KeyView:
    """A key and one page of its value. None stands for what does not apply, or the user may not ask."""

    type: str
    ttl_ms: int | None
    memory_bytes: int | None
    length: int | None
    slot: int
    node: str
    page: ValuePage
