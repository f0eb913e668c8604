"""What the nodes share, and how two copies of it merge. There is no I/O here, and time is an argument.

The state maps `user NAME` or `directive NAME` to an *entry* with the whole value, never a difference. Of two
entries for one name the greater wins, so copies may be merged in any order and any number of times.

Entries are ordered by these fields:

    deleted_ns   the time of the user's latest deletion that the author knew. So a deletion beats every change
                 of the user that it has deleted, even a later one from the other side of a partition.
    time_ns      the author's clock, but later than the entries that it replaces
    node_id      breaks ties

An entry is never removed, since a node that is down may still have an earlier one.
"""

from collections.abc import Mapping
from hashlib import sha256
from itertools import chain
from typing import NamedTuple

USER, DIRECTIVE, KEY = "user", "directive", "key"
DELETED = ""
"""The value of a deleted user. Rules are never empty."""


class Entry(NamedTuple):
    """`value` is None once the cluster has forgotten the name. Texts hold bytes, as Latin-1."""

    deleted_ns: int
    time_ns: int
    node_id: str
    author: str
    value: str | None

    @property
    def version(self) -> tuple[int, int, str]:
        return self.deleted_ns, self.time_ns, self.node_id


Entries = dict[str, Entry]


def name_of(kind: str, subject: bytes) -> str:
    return f"{kind} {subject.decode('latin-1')}"


def parts_of(name: str) -> tuple[str, bytes]:
    """The reverse of `name_of`."""
    kind, _, subject = name.partition(" ")
    return kind, subject.encode("latin-1")


def is_deletion(name: str, value: str | None) -> bool:
    return value == DELETED and parts_of(name)[0] == USER


def changed(
    known: Entries, values: Mapping[str, str | None], *, now_ns: int, node_id: str, author: str
) -> Entries:
    """Returns entries for the `values` that beat the `known` ones."""
    time_ns = max(now_ns, 1 + max((known[name].time_ns for name in values if name in known), default=0))

    def deleted_ns(name: str) -> int:
        return time_ns if is_deletion(name, values[name]) else known[name].deleted_ns if name in known else 0

    return {name: Entry(deleted_ns(name), time_ns, node_id, author, values[name]) for name in values}


def news(known: Entries, offered: Entries) -> Entries:
    """Returns the `offered` entries that win. `known | news(known, offered)` is the merged state."""
    return {
        name: entry
        for name, entry in offered.items()
        if name not in known or entry.version > known[name].version
    }


def digest(entries: Entries) -> str:
    """Equal for equal states. It covers no values, so it may be shown to anybody."""
    return digest_after("0", {}, entries)


def digest_after(before: str, known: Entries, won: Entries) -> str:
    """The digest of `known | won`, given that of `known`, in time that depends only on `won`."""
    number = int(before, 16)
    for name, entry in chain(won.items(), [(name, known[name]) for name in won if name in known]):
        number ^= int.from_bytes(sha256(repr((name, entry.version)).encode()).digest())
    return f"{number:064x}"


def from_json(document: object) -> Entries:
    """Checks what `json` has made of entries. Raises ValueError."""
    if not isinstance(document, dict):
        raise ValueError("the entries are no object")
    entries = {}
    for name, fields in document.items():
        match fields:
            case [int(deleted_ns), int(time_ns), str(node_id), str(author), str() | None as value]:
                f"{name}{author}{value}".encode("latin-1")
                entries[name] = Entry(deleted_ns, time_ns, node_id, author, value)
            case _:
                raise ValueError(f"the entry of {name!r} is malformed")
    return entries
