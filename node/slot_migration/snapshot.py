"""Keys as the commands that make them, for a node that imports their slots.

A collection is told in pieces of some elements, so neither end handles a request that takes long. What makes
them runs in a forked child, or in line for few keys. The commands are those of a rewritten append-only file
(`node.persistence.aof.commands`), which Valkey sends as well.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from hiredis import pack_command

from node.keyspace.database import Database
from node.persistence.aof.commands import slot_commands
from node.rdb.primitives import FieldExpiry

# Twice as fast as node.resp.encode.command. (Its stub knows one argument only.)
encode: Callable[[tuple[bytes, ...]], bytes] = pack_command  # type: ignore[assignment]


def select(db_index: int) -> bytes:
    """What makes a database that of the commands to come."""
    return encode((b"SELECT", b"%d" % db_index))


def snapshot(databases: Iterable[Database], slots: Iterable[int], reader: FieldExpiry) -> Iterator[bytes]:
    """The commands as `reader` knows them, encoded, in bounded pieces: they begin and end in database 0.
    Nothing may change before the last one is taken.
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
            for piece, _ in slot_commands(partition, database.deadlines, reader):
                yield piece
    if selected:
        yield select(0)
