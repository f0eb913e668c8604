"""Moving in from the files of other tools and servers, and back to one Redis server."""

import re
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from redis import Redis

from every_type import FAR_MS
from node.persistence import check_rdb
from programs import program
from rdb_files import of_keydb
from seeded import slow_after
from shoal.testing import Cluster
from waiting import TIMEOUT_S

pytestmark = pytest.mark.costly


@pytest.mark.slow
@pytest.mark.parametrize("cli", ["redis-cli", "valkey-9/valkey-cli"])
def test_a_snapshot_from_standard_output_is_imported(
    cli: str, start: Any, target: Any, tmp_path: Path
) -> None:
    source = start("redis-server")
    source.set("key", "value")
    with (path := tmp_path / "piped.rdb").open("wb") as file:
        command = [program(cli), "-p", str(source.port), "--rdb", "-"]
        subprocess.run(command, stdout=file, check=True, timeout=TIMEOUT_S)
    target("import", str(path), "--yes")
    assert target("verify", str(path)) == "1 key compared: equal\n"
    path.write_bytes(path.read_bytes() + b"x")
    assert "is damaged" in target("import", str(path), "--dry-run", status=1)


@pytest.mark.slow
def test_a_file_of_keydb_is_imported_and_its_ttls_of_members_are_reported(
    target: Any, tmp_path: Path
) -> None:
    (path := tmp_path / "keydb.rdb").write_bytes(of_keydb(FAR_MS))
    lost = "KeyDB's TTLs of members: those members never expire, as in the key 'fields'"
    target("import", str(path), "--exclude", "fields", "--yes")
    assert str(FAR_MS) in target("call", "--node", "primaries", "PEXPIRETIME", "expiring", status=None)
    target("verify", str(path), "--exclude", "fields")
    for option in ("--dry-run", "--yes"):
        assert lost in " ".join(target("import", str(path), "--replace", option, status=1).split())
    said = target("verify", str(path), status=1)
    assert f"not compared: {lost}" in said
    assert "4 keys compared" in said


def test_a_node_loads_a_file_of_keydb_and_warns(start: Any, tmp_path: Path) -> None:
    (path := tmp_path / "dump.rdb").write_bytes(of_keydb(FAR_MS))
    node = start("shoal", "--dir", str(tmp_path))
    assert (node.dbsize(), node.pexpiretime("expiring"), node.ttl("last")) == (4, FAR_MS, -1)
    assert "KeyDB's TTLs of members" in (node.directory / "log").read_text()
    lines: list[str] = []
    assert check_rdb.check_file(str(path), lines.append) == 0
    assert "[info] 1 member with a TTL of KeyDB, which a node ignores" in lines


@pytest.mark.parametrize(
    "server", slow_after(1, ["redis-server", "redis-8/redis-server", "valkey-9/valkey-server"])
)
def test_the_manual_moves_every_database_back_to_one_server(
    ctl: Any, start: Any, free_run: Callable[[int], int], tmp_path: Path, server: str
) -> None:
    manual = (Path(__file__).parents[3] / "docs" / "migrating.md").read_text()
    [options] = re.findall(r"ctl cluster create ([^`\n]*?) --dir back", manual)
    port = free_run(1)
    ctl("create", *options.split(), "--base-port", str(port))
    with Cluster(shards=2, replicas=0, proxy=True) as cluster:
        for db in (0, 1, 15):
            with Redis(port=cluster.proxy_port, db=db) as client:
                client.mset({"a": db, "b": db})
        ctl("import", cluster.nodes[0].address, "--cutover", "--yes")
    ctl("call", "SAVE")
    shutil.copy(ctl.directory / str(port) / "dump.rdb", tmp_path)
    back = start(server, "--dir", str(tmp_path))
    assert {db: each["keys"] for db, each in back.info("keyspace").items()} == {"db0": 2, "db1": 2, "db15": 2}
    ctl("verify", back.address)
