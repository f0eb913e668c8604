"""Snapshots show the data of one moment, at once or in the background."""

import os
from collections.abc import Callable
from typing import Any

import pytest
import trio

from contexts import make_context
from gossip.slots import key_slot
from node.dataset.changes import Changes
from node.dataset.database import Database, Policy
from node.formats.rdb.file import Aux, Key, RdbReader
from node.persistence.background import Snapshot, SnapshotError
from node.persistence.snapshot import Snapshots, StreamPosition
from rdb_files import rdb_of


@pytest.fixture
def databases() -> list[Database]:
    changes, policy = Changes(), Policy()
    return [Database(index, changes, policy) for index in range(3)]


@pytest.fixture
def put(databases: list[Database]) -> Callable[..., None]:
    def put(key: bytes, value: Any, index: int = 0) -> None:
        databases[index].put(key, key_slot(key), value)

    return put


@pytest.fixture
def snapshots(databases: list[Database]) -> Snapshots:
    return Snapshots(make_context(databases=databases), functions=list, usage=lambda: None)


def contents(file: bytes) -> dict[tuple[int, bytes], tuple[Any, int | None]]:
    reader = RdbReader()
    items = [*reader.feed(file), *reader.close()]
    return {(item.db, item.key): (item.value, item.expire_at_ms) for item in items if type(item) is Key}


async def whole(snapshot: Snapshot) -> bytes:
    pieces = []
    while piece := await snapshot.read():
        pieces.append(piece)
    snapshot.close()
    return b"".join(pieces)


def test_at_once(databases: list[Database], put: Callable[..., None], snapshots: Snapshots) -> None:
    put(b"k", b"v")
    put(b"n", 5, 2)
    databases[2].set_expiry(b"n", 1234567890123)
    file = rdb_of(snapshots, StreamPosition(0, b"a" * 40, 77))
    assert contents(file) == {(0, b"k"): (b"v", None), (2, b"n"): (5, 1234567890123)}
    aux = {item.name: item.value for item in RdbReader().feed(file) if type(item) is Aux}
    assert (aux[b"repl-id"], aux[b"repl-offset"]) == (b"a" * 40, b"77")


async def test_a_snapshot_shows_the_moment_of_its_start(
    put: Callable[..., None], snapshots: Snapshots, nursery: trio.Nursery
) -> None:
    nursery.start_soon(snapshots.run)
    for n in range(10_000):
        put(b"%d" % n, b"before" * 20)
    snapshot = snapshots.start("rdb", snapshots.rdb())
    for n in range(10_000):
        put(b"%d" % n, b"after")
    found = contents(await whole(snapshot))
    assert len(found) == 10_000
    assert {value for value, _ in found.values()} == {b"before" * 20}


async def test_a_failure_reaches_the_reader(snapshots: Snapshots, nursery: trio.Nursery) -> None:
    nursery.start_soon(snapshots.run)
    snapshot = snapshots.start("rdb", snapshots.rdb()._replace(tail=(os.read(-1, size) for size in [1])))
    with pytest.raises(SnapshotError, match="Bad file descriptor"):
        await whole(snapshot)


async def test_a_closed_snapshot_does_not_look_complete(snapshots: Snapshots, nursery: trio.Nursery) -> None:
    """Closing it twice does nothing."""
    nursery.start_soon(snapshots.run)
    snapshot = snapshots.start("rdb", snapshots.rdb())
    await snapshot.read()
    snapshot.close()
    snapshot.close()
    assert not snapshots.kind
    with pytest.raises(SnapshotError, match="cancelled"):
        await snapshot.read()
