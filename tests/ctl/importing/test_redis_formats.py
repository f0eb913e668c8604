"""Imports of files that are composed from descriptions of Redis's formats: see `composed`."""

from pathlib import Path
from typing import Any

import pytest
import redis

from composed import CHINESE, indexes, rdb, series, templated
from node.resp.client import encode_command

pytestmark = pytest.mark.costly


def test_templates_series_and_indexes_arrive(target: Any, tmp_path: Path) -> None:
    path, node = tmp_path / "dump.rdb", target.cluster.nodes[0]
    path.write_bytes(rdb(indexes(27), templated(3), series(7)))
    assert target.json("import", str(path), "--yes")["indexes"] == 1
    with redis.Redis(port=node.port, protocol=2) as client:
        found = str(client.execute_command("FT.SEARCH", "a", "*"))
        client.execute_command("FT.DROPINDEX", "i")
        assert found.count("ada" * 30) == 2
        assert client.execute_command("TS.QUERYINDEX", "room=hall")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("data", "named"),
    [
        (rdb(indexes(28)), "version 28"),
        (rdb(indexes(23, CHINESE)), "Chinese"),
        (rdb(series(10)), "version 10"),
        (rdb(indexes(28)) + encode_command(["SET", "k", "v"]), "version 28"),
        (encode_command(["_FT._CREATEIFNX", "c", "LANGUAGE", "chinese", "SCHEMA", "t", "TEXT"]), "Chinese"),
    ],
    ids=range(5),
)
def test_what_cannot_be_read_fails_the_import(target: Any, tmp_path: Path, data: bytes, named: str) -> None:
    (tmp_path / "file").write_bytes(data)
    for option in ("--dry-run", "--yes"):
        assert named in " ".join(target("import", str(tmp_path / "file"), option, status=1).split())


def test_a_live_import_needs_the_same_defaults(target: Any, start: Any) -> None:
    source = start("shoal", "--ts-retention-policy", "1000")
    assert "ts-retention-policy" in target("import", source.address, "--cutover", "--dry-run", status=1)
