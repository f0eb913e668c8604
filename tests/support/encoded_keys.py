"""Keys as the commands that a snapshot makes of them."""

from collections.abc import Iterator, Sequence

from node.dataset.changes import Changes
from node.dataset.database import Database, Policy, Value
from node.engine.keyspace.snapshot import KeySnapshot
from node.formats.rdb.primitives import RdbDialect
from node.persistence.aof.key_commands import CommandEncoder
from node.resp.request import RequestParser


def command_steps(databases: Sequence[Database], dialect: RdbDialect = RdbDialect.REDIS) -> Iterator[bytes]:
    """Yields the output of each of the encoder's steps."""
    keys = KeySnapshot(databases, CommandEncoder(dialect), is_frozen=True)
    while keys.goes_on:
        keys.step(0, 1)
        yield keys.take()[0]


def value_commands(key: bytes, value: Value) -> list[list[bytes]]:
    database = Database(0, Changes(), Policy())
    database.put(key, database.key_slot(key), value)
    return RequestParser().feed(b"".join(command_steps([database])))[1:]
