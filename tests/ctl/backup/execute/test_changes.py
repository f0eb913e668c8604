"""A stream as an AOF, in the cases that real clusters do not produce on demand."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from ctl.backup.execute.restore.changes import ChangeFile
from ctl.backup.execute.restore.replay import replay_node
from ctl.backup.plan.archive.lineage import Extent, ReplayPath
from ctl.backup.plan.archive.records import Chunk, Position
from ctl.backup.plan.backup import BackupError
from ctl.core.execute.keys.rdb import Catalog, Cutter, entries_in
from node.formats.batches.keys import KeyBatch
from node.resp.client import encode_command

IN_DATABASE_3 = b"REDIS0010\xfa\x0erepl-stream-db\x013\xff" + bytes(8)


def stream(*lines: str) -> bytes:
    return b"".join(encode_command(line.split()) for line in lines)


def change_file(folder: Path, *extents: Extent, server: str = "redis 8.8.0") -> ChangeFile:
    (base := folder / "base.rdb").write_bytes(IN_DATABASE_3)
    path = ReplayPath(SimpleNamespace(databases={}, server=server), extents)
    file = ChangeFile(folder / "changes.aof", base, path, {})
    file.begin()
    return file


def test_a_branch_may_begin_inside_a_command(tmp_path: Path) -> None:
    kept = stream("INCR a", "PING", "REPLCONF GETACK *", "INCR b")
    file = change_file(tmp_path, Extent("old", 4, 14), Extent("new", 14, 4 + len(kept)))
    file.add(Chunk(Position("old", 0), b"past" + kept[:10] + b"lost"))
    file.add(Chunk(Position("old", 18), b"lost too"))
    file.add(Chunk(Position("new", 14), kept[10:] + stream("INCR later")))
    assert file.aof.read_bytes() == stream("SELECT 3", "INCR a", "INCR b")


def test_a_path_must_end_between_commands(tmp_path: Path) -> None:
    with pytest.raises(BackupError, match="middle of a command"):
        change_file(tmp_path, Extent("id", 0, 10)).add(Chunk(Position("id", 0), stream("INCR a")))


@pytest.mark.trio
async def test_an_import_counts_before_its_end_is_reported(tmp_path: Path) -> None:
    data = stream(
        "SELECT 0",
        "FT.CREATE flushed SCHEMA t TAG",
        "FLUSHALL",
        "FT._CREATEIFNX kept SCHEMA t TAG",
        "SET {b}leftover 1",
        "CLUSTER SYNCSLOTS ESTABLISH SOURCE id NAME job SLOTSRANGE 0 5 3300 3300",
        "SET b imported",
        "MULTI",
        "SET b uncommitted",
    )
    file = change_file(tmp_path, Extent("id", 0, len(data)))
    file.add(Chunk(Position("id", 0), data))
    async with replay_node(4, is_clustered=True) as node:
        result = await node.replay("the stream", file.aof, {}, file.base)
        items = list(Cutter().read(result.snapshot))
    assert result.failures == {}
    entries = [each for item in items if type(item) is KeyBatch for each in entries_in(item)]
    assert [(each.key, each.string) for each in entries] == [(b"b", b"imported")]
    [catalog] = [each.data for each in items if type(each) is Catalog]
    assert (b"kept" in catalog, b"flushed" in catalog) == (True, False)


@pytest.mark.parametrize("line", ["SET k v PX 9", "expire k 9", "SETEX k 9 v", "RESTORE k 9 v"])
def test_a_relative_ttl_of_old_redis_is_noticed(line: str, tmp_path: Path) -> None:
    data = stream(line, "SET a ex", "PEXPIREAT a 9", "RESTORE a 0 v", "RESTORE a 9 v ABSTTL")
    file = change_file(tmp_path, Extent("id", 0, len(data)), server="redis 6.2.14")
    file.add(Chunk(Position("id", 0), data))
    assert file.restarted_ttl == b"k"
