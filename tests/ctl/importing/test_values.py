"""Values of every type come into clusters of every kind, in the form that each can read; `--dry-run` says
which cannot.
"""

import os
import signal
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from redis import Redis
from redis.cluster import RedisCluster

from every_type import contents, fill
from programs import program
from transcripts import RECORDINGS, payloads
from waiting import wait_until

pytestmark = pytest.mark.costly

REDIS, VALKEY = "redis-8/redis-server", "valkey-9/valkey-server"


def in_cluster(ctl: Any) -> dict[bytes, Any]:
    """What all its nodes hold."""
    found: dict[bytes, Any] = {}
    for node in ctl.cluster.nodes:
        with Redis(port=node.port) as client:
            found |= contents(client)
    return found


@pytest.fixture
def others(
    shared_target: Any, tmp_path: Path, free_run: Callable[[int], int]
) -> Iterator[Callable[[str], Any]]:
    """Clusters of other servers, of one node."""
    made = []

    def make(name: str) -> Any:
        ctl = type(shared_target)(tmp_path / name.replace("/", "-"))
        server = program(name)
        ctl("create", "--server", server, "--nodes", "1", "--replicas", "0", "--base-port", str(free_run(1)))
        made.append(ctl)
        return ctl

    yield make
    for ctl in made:
        ctl("destroy", "--yes", "--timeout", "0.5")


@pytest.mark.parametrize("way", [[], ["--scan"]])
@pytest.mark.parametrize("name", [REDIS, VALKEY, "shoal"])
def test_every_value_is_imported_from_the_newest_server(
    name: str, way: list[str], start: Any, target: Any
) -> None:
    source = start(name)
    fill(source, newest=name == REDIS)
    expected = contents(source)
    assert target.json("import", source.address, "--yes", *way)["keys"] == len(expected)
    assert in_cluster(target) == expected


@pytest.mark.slow
@pytest.mark.parametrize("name", [REDIS, VALKEY])
def test_every_value_is_imported_into_the_newest_server(name: str, start: Any, others: Any) -> None:
    """And from there into a backup, and back."""
    cluster = others(name)
    for source in (start("shoal"), start(VALKEY), start(REDIS)):
        fill(source)
        expected = contents(source)
        assert cluster.json("import", source.address, "--yes", "--replace")["keys"] == len(expected)
        assert in_cluster(cluster) == expected
    backup = cluster.directory / "backup"
    cluster("backup", str(backup))
    cluster("call", "--node", "primaries", "FLUSHALL")
    cluster("restore", str(backup), "--yes")
    assert in_cluster(cluster) == expected


@pytest.mark.slow
def test_backups_restore_across_servers(start: Any, others: Any, target: Any) -> None:
    source = start("shoal")
    fill(source)
    expected = contents(source)
    target("import", source.address, "--yes")
    clusters = [target, others(REDIS), others(VALKEY)]
    for origin, goal in zip(clusters, [*clusters[1:], target], strict=True):
        backup = origin.directory / f"backup-{len(list(origin.directory.iterdir()))}"
        origin("backup", str(backup))
        goal("call", "--node", "primaries", "FLUSHALL")
        goal("restore", str(backup), "--yes")
        assert in_cluster(goal) == expected


def test_a_dry_run_lists_what_cannot_be_imported(start: Any, target: Any, others: Any) -> None:
    source = start(REDIS)
    source.set("k", "v")
    source.execute_command("ARSET", "my array", 0, "a")
    source.execute_command("VADD", "vectors", "VALUES", 3, 1, 0, 0, "one")
    source.execute_command("VADD", "more vectors", "VALUES", 3, 1, 0, 0, "one")
    source.hset("h", "f", "v")
    source.hexpire("h", 1000, "f")
    source.save()
    newest, oldest = others(REDIS), others("redis-server")
    for origin in (source.address, str(source.directory / "dump.rdb")):
        said = target("import", origin, "--dry-run")
        assert "Left out" not in said
        assert "Left out" not in newest("import", origin, "--dry-run")
        said = oldest("import", origin, "--dry-run", status=1)
        assert "Left out: 1 value of type hash with fields that expire" in said
        assert "Left out: 1 value of type array, such as 'my array'. The cluster has no such type." in said
    document = target.json("import", source.address, "--yes")
    assert document["keys"] == 5
    with RedisCluster(host="127.0.0.1", port=target.cluster.nodes[0].port) as client:
        assert sorted(client.scan_iter()) == [b"h", b"k", b"more vectors", b"my array", b"vectors"]


@pytest.mark.slow
def test_values_of_modules_are_imported_backed_up_and_restored(
    target: Any, others: Any, tmp_path: Path
) -> None:
    def filters() -> dict[bytes, bytes]:
        with RedisCluster(host="127.0.0.1", port=target.cluster.nodes[0].port) as client:
            return {key: client.dump(key) for key in client.scan_iter()}

    source = str(RECORDINGS / "bloom.rdb")
    said = others(REDIS)("import", source, "--dry-run", status=1)
    assert "Left out: 1 value of type MBbloomCF, such as 'cf'. The cluster has no such type." in said
    assert "Left out" not in target("import", source, "--yes")
    imported = filters()
    assert imported.keys() == payloads("bloom").keys()
    target("backup", str(tmp_path / "backup"))
    target("call", "--node", "primaries", "FLUSHALL")
    target("restore", str(tmp_path / "backup"), "--yes")
    assert filters() == imported


def test_a_server_that_cannot_make_a_snapshot_is_asked_why(start: Any, target: Any) -> None:
    source = start(VALKEY, "--rdb-key-save-delay", "100000", "--enable-debug-command", "yes")
    source.mset({f"k:{number}": number for number in range(1000)})

    def child() -> int:
        children = Path(f"/proc/{source.info('server')['process_id']}/task").glob("*/children")
        return next((int(pid) for path in children for pid in path.read_text().split()), 0)

    killer = threading.Thread(target=lambda: os.kill(wait_until(child, "it saves"), signal.SIGKILL))
    killer.start()
    said = target("import", source.address, "--yes", status=1)
    killer.join()
    assert "refused to send a snapshot: it aborted the transfer; its log says why" in said
