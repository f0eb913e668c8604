"""A snapshot has the definitions and graphs of its first instant, whatever happens while it is read."""

import random
import struct
import tempfile
import threading
from collections.abc import Iterator
from itertools import chain, islice
from pathlib import Path
from typing import Any

import pytest
import trio

from node.config.table import DIR
from node.formats.rdb.file import RdbWriter
from node.formats.rdb.foreign import AFTER_KEYS, BEFORE_KEYS
from node.formats.rdb.primitives import RdbDialect
from node.persistence.background import GaveWayError, SnapshotError
from node.search.index import graph_snapshot

FIELD = "v VECTOR HNSW 10 TYPE FLOAT32 DIM 512 DISTANCE_METRIC L2 M 4 EF_CONSTRUCTION 10"


def write_documents(client: Any, seed: int, count: int = 700) -> None:
    rng = random.Random(seed)
    for number in range(count):
        vector = struct.pack("2f", rng.random(), rng.random()) * 256
        assert client.call("HSET", number, "v", vector) in (0, 1)


def records(client: Any) -> Iterator[bytes]:
    search, writer = client.node.search, RdbWriter(checksum=False)
    parts = [
        search.saved_records(writer, when, RdbDialect.REDIS, False) for when in (BEFORE_KEYS, AFTER_KEYS)
    ]
    return chain(*parts, search.saved_commands())


@pytest.fixture(autouse=True)
def index(client: Any, tmp_path: Path) -> None:
    client.node.config.store(DIR, str(tmp_path))
    client.call(*f"FT.CREATE i SCHEMA t TEXT {FIELD}".split())
    write_documents(client, 0)


def test_later_changes_are_not_in_the_records(client: Any) -> None:
    client.call("FT.DICTADD", "d", *range(1000))
    client.call("FT.SYNUPDATE", "i", "g", "a", "b")
    client.call("FT.ALIASADD", "alias", "i")
    expected, later = b"".join(records(client)), records(client)
    write_documents(client, 1)
    for change in (
        "FT.DICTDEL d 1 2", "FT.DICTADD e x", "FT.SYNUPDATE i g c", "FT.ALIASDEL alias",
        "FT.ALTER i SCHEMA ADD n NUMERIC", "FT.DROPINDEX i", f"FT.CREATE i SCHEMA {FIELD}", "FLUSHALL",
    ):  # fmt: skip
        client.call(*change.split())
    assert b"".join(later) == expected
    assert b"alias" in expected
    assert b"alias" not in b"".join(records(client))


@pytest.mark.parametrize("is_too_long", [False, True])
def test_nothing_waits_for_a_stalled_disk(
    client: Any, monkeypatch: pytest.MonkeyPatch, is_too_long: bool
) -> None:
    disk, open_file = threading.Event(), tempfile.TemporaryFile

    def open_late(**options: Any) -> Any:
        assert threading.current_thread() is not threading.main_thread()
        disk.wait()
        return open_file(**options)

    monkeypatch.setattr(tempfile, "TemporaryFile", open_late)
    monkeypatch.setattr(graph_snapshot, "FULL_BYTES", 0 if is_too_long else 1 << 30)
    write_documents(client, 0, 1200)
    expected, later = b"".join(records(client)), records(client)
    try:
        write_documents(client, 1, 1200)
        if is_too_long:
            with pytest.raises(GaveWayError):
                list(later)
            return
        start = b"".join(islice(later, 50))
    finally:
        disk.set()
    assert len(start) < len(expected)
    assert start + b"".join(later) == expected


def test_a_large_catalog_comes_in_short_pieces(client: Any) -> None:
    client.call("FT.DROPINDEX", "i")
    client.call("FT.DICTADD", "d", *range(5000))
    assert max(map(len, records(client))) < 10_000


async def test_a_snapshot_that_is_closed_releases_the_graph(client: Any, nursery: trio.Nursery) -> None:
    snapshots, vectors = client.node.snapshots, client.node.search.indexes[b"i"].vectors[b"v"]
    nursery.start_soon(snapshots.run)
    write_documents(client, 1, 1500)
    for read_bytes in (0, 3_300_000):  # before the keys, and within the graph
        snapshot, left = snapshots.start("test", snapshots.rdb()), read_bytes
        while left > 0:
            left -= len(await snapshot.read())
        assert vectors.is_being_saved
        snapshot.close()
        assert not vectors.is_being_saved


async def test_a_graph_that_cannot_be_buffered_fails_the_snapshot_and_no_write(
    client: Any, nursery: trio.Nursery, tmp_path: Path
) -> None:
    snapshots = client.node.snapshots
    nursery.start_soon(snapshots.run)
    client.node.config.store(DIR, str(tmp_path / "missing"))
    snapshot = snapshots.start("test", snapshots.rdb()._replace(slots=()))  # so that no write waits
    write_documents(client, 1)

    async def read_all() -> None:
        while await snapshot.read():
            pass

    with pytest.raises(SnapshotError, match=r"cannot buffer a vector graph in .*missing: No such file"):
        await read_all()
    snapshot.close()
