"""Serialises keys as the commands that recreate them, for a node that imports their slots.

A collection is sent a few elements per command, so neither end handles a long request. This code runs in a
forked child, or inline for few keys. The commands are those of a rewritten append-only file
(`node.persistence.aof.commands`), which Valkey sends as well.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from hiredis import pack_command

from node.dataset.database import Database
from node.formats.rdb.primitives import RdbDialect
from node.persistence.aof.commands import slot_commands

# Twice as fast as node.resp.encode.command. (Its type stub declares only one argument.)
encode: Callable[[tuple[bytes, ...]], bytes] = pack_command  # type: ignore[assignment]


def select(db_index: int) -> bytes:
    """An encoded SELECT command."""
    return encode((b"SELECT", b"%d" % db_index))


def snapshot(databases: Iterable[Database], slots: Iterable[int], dialect: RdbDialect) -> Iterator[bytes]:
    """Yields the encoded commands in bounded pieces, in a form that `dialect` knows. They start and end in
    database 0. The data must not change until the last piece is read.
    """
    selected = 0
    for database in databases:
        for slot in slots if database.count else ():
            partition = database.slots[slot]
            if not partition:
                continue
            if database.index != selected:
                selected = database.index
                yield select(selected)
            for piece, _ in slot_commands(partition, database.expiries, dialect):
                yield piece
    if selected:
        yield select(0)
