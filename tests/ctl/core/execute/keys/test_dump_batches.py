"""Reading a nearly full Redis must not make it evict unnoticed."""

import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from archiving import Archiver
from ctl.core.execute.keys.eviction_watch import EvictionWatch
from ctl.core.execute.keys.replication_link import open_link
from ctl.importing.execute.live import SyncSession
from programs import program
from shoal.testing import Cluster, Node, Server
from small_clusters import Create, send
from waiting import wait_until

pytestmark = pytest.mark.costly


@pytest.fixture
def full() -> Iterator[Server]:
    with Cluster(shards=1, replicas=0, server=program("redis-server")) as cluster:
        node = cluster.nodes[0]
        for number in range(100):
            node.call("HSET", number, *range(200), "body", os.urandom(100_000))
        limit_bytes = send(node.port, "INFO")["used_memory"] + (3 << 20)
        node.call("CONFIG", "SET", "maxmemory", limit_bytes, "maxmemory-policy", "allkeys-lru")
        yield node


@pytest.mark.slow
def test_a_scan_and_a_comparison_evict_nothing(ctl: Any, create: Create, full: Server) -> None:
    send(port := create(1, 0), "FLUSHALL")
    ctl("import", full.address, "--scan", "--yes")
    ctl("verify", full.address)
    assert full.call("DBSIZE") == send(port, "DBSIZE") == 100


@pytest.mark.slow
def test_a_comparison_evicts_no_extra_key_of_the_copy(ctl: Any, full: Server) -> None:
    full.call("FLUSHALL")
    for number in range(10):
        full.call("SET", number, os.urandom(1_000_000))
    with Node() as source:
        assert "10 extra" in ctl("verify", source.address, "--addr", full.address, status=1)
    assert full.call("DBSIZE") == 10


@pytest.fixture
def run(ctl: Any, create: Create, full: Server, tmp_path: Path) -> Callable[..., str]:
    """Runs a verb from `full` to an empty cluster."""
    send(create(1, 0), "FLUSHALL")
    full.call("CONFIG", "SET", "repl-diskless-sync-delay", 0, "notify-keyspace-events", "EA")

    def run(verb: str, *options: str, status: int = 0) -> str:
        return " ".join(
            ctl(verb, full.address, *options, status=status, XDG_STATE_HOME=str(tmp_path)).split()
        )

    return run


def add_large_value(node: Server) -> None:
    """It leaves less free memory than it takes."""
    node.call("CONFIG", "SET", "rdbcompression", "no", "maxmemory", 0)
    node.call("SETRANGE", "large", 8_000_000, "x")
    node.call("CONFIG", "SET", "maxmemory", send(node.port, "INFO")["used_memory"] + (3 << 20))


@pytest.mark.slow
@pytest.mark.parametrize(
    "options",
    [
        "--scan",
        pytest.param("--cutover", marks=pytest.mark.slow),
        pytest.param("--scan --cutover", marks=pytest.mark.slow),
    ],
)
def test_evictions_for_a_value_fail_an_import(run: Callable[..., str], full: Server, options: str) -> None:
    add_large_value(full)
    assert "evicted meanwhile" in run("import", *options.split(), "--yes", status=1)
    assert full.call("DEL", "absent") == 0  # it accepts writes


@pytest.mark.slow
def test_a_comparison_reports_its_evictions(run: Callable[..., str], full: Server) -> None:
    add_large_value(full)
    assert "evict" not in run("import", "--yes")
    assert "evicted meanwhile" in run("verify", "--ignore-extra", status=1)


@pytest.mark.slow
@pytest.mark.cache_mode
def test_an_import_notices_evictions_under_a_passing_limit(
    ctl: Any, create: Create, full: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    port, check_last = create(1, 0), EvictionWatch.check_last

    async def after_evictions(watch: EvictionWatch) -> None:
        send(port, "SET brief 1 EX 3600", "CONFIG SET maxmemory 8mb maxmemory-policy volatile-lru")
        wait_until(lambda: send(port, "INFO")["evicted_keys"])
        send(port, "CONFIG SET maxmemory 0")
        await check_last(watch)

    monkeypatch.setattr(EvictionWatch, "check_last", after_evictions)
    assert "evicted" in ctl("import", full.address, "--scan", "--yes", status=1)


@pytest.mark.slow
@pytest.mark.parametrize(
    "options",
    [
        "",
        pytest.param("--scan", marks=pytest.mark.slow),
        pytest.param("--cutover", marks=pytest.mark.slow),
        pytest.param("--scan --cutover", marks=pytest.mark.slow),
    ],
)
def test_a_full_cache_is_imported_verified_and_backed_up(
    ctl: Any, run: Callable[..., str], full: Server, tmp_path: Path, options: str
) -> None:
    send(full.port, "FLUSHALL", "CONFIG SET maxmemory 16mb")
    for tag in range(200):
        full.call("MSET", *(part for n in range(100) for part in (f"{{{tag}}}{n}", os.urandom(1000))))
    assert send(full.port, "INFO")["evicted_keys"]
    said = run("import", *options.split(), "--yes") + run("verify", "--ignore-extra")
    assert " evicted " in said
    ctl("backup", str(tmp_path / "b"), "--addr", full.address)
    send(ctl.cluster.nodes[0].port, "FLUSHALL", "SET extra 1")
    assert "use --ignore-extra" in run("verify", status=1)


@pytest.mark.slow
def test_evictions_for_notifications_fail_an_import(
    run: Callable[..., str], full: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    cut_over = SyncSession.cut_over

    async def after_a_stall(session: SyncSession) -> None:
        while not send(full.port, "INFO")["evicted_keys"]:
            full.call("SET", "long" * 10_000, 1)
        await cut_over(session)

    monkeypatch.setattr(SyncSession, "cut_over", after_a_stall)
    assert "evicted meanwhile" in run("import", "--scan", "--cutover", "--yes", status=1)


@pytest.mark.parametrize("verb", ["backup", pytest.param("archive", marks=pytest.mark.slow)])
def test_a_backup_accepts_a_backlog_above_the_free_memory(
    ctl: Any, full: Server, tmp_path: Path, verb: str
) -> None:
    send(full.port, "CONFIG SET repl-backlog-size 10mb repl-diskless-sync-delay 0")
    common = "--addr", full.address
    if verb == "archive":
        with Archiver(tmp_path / "b", *common) as archiver:
            assert archiver.stop() == 0
            assert "failed" not in archiver.output
    else:
        ctl("backup", str(tmp_path / "b"), *common)
    assert full.call("DBSIZE") == 100


@pytest.mark.slow
@pytest.mark.parametrize(
    "module", ["backup.execute.take", pytest.param("importing.execute.run", marks=pytest.mark.slow)]
)
def test_evictions_before_a_snapshot_are_a_failure(
    ctl: Any,
    run: Callable[..., str],
    full: Server,
    module: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def after_writes(*arguments: Any, **options: Any) -> Any:
        link = await open_link(*arguments, **options)
        full.call("CONFIG", "SET", "repl-backlog-size", "10mb")
        for _ in range(100):  # they fill only the backlog
            full.call("SET", "same", bytes(60_000))
        return link

    monkeypatch.setattr(f"ctl.{module}.open_link", after_writes)
    if module.startswith("backup"):
        assert "evicted" in ctl("backup", str(tmp_path / "b"), "--addr", full.address, status=1)
    else:
        assert "evicted meanwhile" in run("import", "--yes", status=1)
