"""Flushes that the counters hide, and events that only look like one."""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from ctl.backup.execute.restore.load import KeyLoader
from ctl.importing.execute import notifications
from ctl.sources.plan.origin import counters_in, has_freed_database
from live_imports import SYNC_AT_ONCE, Import, Side, started
from node.resp.client import encode_command
from programs import program
from shoal import testing
from waiting import wait_until

pytestmark = pytest.mark.extended

BACKLOG_BYTES = 16_384
SMALL_BACKLOG = {**SYNC_AT_ONCE, "repl-backlog-size": BACKLOG_BYTES}


@pytest.fixture(scope="module")
def sides() -> Iterator[tuple[Side, Side]]:
    cluster = testing.Cluster(shards=1, replicas=0, config={"cluster-databases": 2})
    with started(testing.Node(config=SYNC_AT_ONCE)) as source, started(cluster) as target:
        yield source, target


@pytest.fixture
def source(sides: tuple[Side, Side]) -> Side:
    sides[0].clear()
    return sides[0]


@pytest.fixture
def target(sides: tuple[Side, Side], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Side:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    sides[1].clear()
    return sides[1]


def run(side: Side, *lines: str) -> None:
    side.nodes[0].ask([line.split() for line in lines])


def after_the_copy(monkeypatch: pytest.MonkeyPatch, event: Callable[[], object]) -> None:
    load = KeyLoader.run

    async def followed(*arguments: Any) -> None:
        await load(*arguments)
        event()

    monkeypatch.setattr(KeyLoader, "run", followed)


def test_skipped_keys_excuse_no_other_difference(
    source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    run(source, "SET skipped 1")
    run(target, "SET skipped 1")
    after_the_copy(monkeypatch, lambda: run(source, "FLUSHDB"))
    options = ("--scan", "--skip-existing", "--db", "0", "--yes")
    assert "FLUSHDB" in ctl("import", source.address, "--addr", target.address, *options, status=1)


@pytest.mark.parametrize("reset_at", ["cluster", "source"])
@pytest.mark.parametrize("is_flushed", [False, True])
def test_recreated_names_hide_no_flush_behind_reset_statistics(
    reset_at: str, is_flushed: bool, source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    lines = [*["FLUSHALL", "MSET {k}a 2 {k}b 2"] * is_flushed, "CONFIG RESETSTAT"]
    run(source, "MSET {k}a 1 {k}b 1")
    after_the_copy(monkeypatch, lambda: run(source if reset_at == "source" else target, *lines))
    options = ["--yes", *["--scan"] * (reset_at == "source")]
    said = ctl("import", source.address, "--addr", target.address, *options, status=int(is_flushed))
    assert "RESETSTAT" in said


@contextmanager
def replicated(server: str) -> Iterator[tuple[Side, Side]]:
    """A primary with the key `a`, and its replica."""
    path = None if server == "shoal" else program(server)
    with (
        started(testing.Node(config=SMALL_BACKLOG, server=path)) as primary,
        started(testing.Node(config=SMALL_BACKLOG, server=path)) as replica,
    ):
        run(replica, "CONFIG SET notify-keyspace-events EA", f"REPLICAOF {primary.address.replace(':', ' ')}")
        write(primary, replica, "a", 1)
        yield primary, replica


def write(primary: Side, replica: Side, key: str, size_bytes: int) -> None:
    primary.nodes[0].call("SET", key, "x" * size_bytes)
    wait_until(lambda: replica.nodes[0].ask_unchecked([["STRLEN", key]]) == [size_bytes])


def flush_unseen(primary: Side, replica: Side) -> None:
    """The replica misses FLUSHALL, and gets a full sync under the same replication ID."""
    run(replica, "CONFIG SET masteruser nobody masterauth wrong")
    run(primary, "CLIENT KILL TYPE replica", "FLUSHALL", *[f"SET gap {'x' * BACKLOG_BYTES}"] * 40)
    replica.nodes[0].call("CONFIG", "SET", "masteruser", "", "masterauth", "")
    write(primary, replica, "gap", 1)


@pytest.mark.parametrize("server", ["shoal", "redis-server"])
@pytest.mark.parametrize(("is_flushed", "is_busy"), [(True, False), (True, True), (False, True)])
def test_a_scan_notices_a_flush_in_a_full_sync(
    server: str, is_flushed: bool, is_busy: bool, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    def event() -> None:
        if is_flushed:
            flush_unseen(primary, replica)
        for number in range(40 * is_busy):
            write(primary, replica, f"later{number}", BACKLOG_BYTES)

    after_the_copy(monkeypatch, event)
    with replicated(server) as (primary, replica):
        said = ctl("import", replica.address, "--addr", target.address, "--scan", "--yes", status=is_flushed)
    assert ("full sync" in said) == is_flushed


@pytest.mark.parametrize("server", ["shoal", "redis-server"])
def test_a_scan_notices_that_its_primary_has_been_a_replica(
    server: str, source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    def event() -> None:
        run(scanned, f"REPLICAOF {source.address.replace(':', ' ')}")
        write(source, scanned, "other", 1)
        run(scanned, "REPLICAOF NO ONE")

    after_the_copy(monkeypatch, event)
    with started(testing.Node(server=None if server == "shoal" else program(server))) as scanned:
        run(scanned, "SET a 1")
        assert "full sync" in ctl(
            "import", scanned.address, "--addr", target.address, "--scan", "--yes", status=1
        )


def test_a_live_scan_stops_at_a_flush_in_a_full_sync(target: Side) -> None:
    with (
        replicated("shoal") as (primary, replica),
        Import(replica.address, target, "--live", "--scan") as job,
    ):
        wait_until(lambda: "the copy is complete" in job.output)
        flush_unseen(primary, replica)
        assert "the only copy" in job.result(1)["error"]
    assert target.call("GET", "a") == b"x"


@pytest.fixture
def redis_8() -> Iterator[Side]:
    """It has the key `a`, and enough keys in database 1 that a flush takes a while."""
    config = {**SYNC_AT_ONCE, "notify-keyspace-events": "EA"}
    with started(testing.Node(config=config, server=program("redis-8/redis-server"))) as side:
        run(side, "SELECT 1", "DEBUG POPULATE 500000", "SELECT 0", "SET a 1")
        yield side


def flush_uncounted(side: Side) -> None:
    """Redis counts the command once it has freed the keys, if the client is still there."""
    with socket.create_connection(("127.0.0.1", int(side.address.rpartition(":")[2]))) as client:
        client.sendall(encode_command(["FLUSHALL"]))
    wait_until(lambda: side.nodes[0].call("DBSIZE") == 0)


def test_a_scan_notices_an_uncounted_flush(
    redis_8: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    after_the_copy(monkeypatch, lambda: flush_uncounted(redis_8))
    ctl("import", redis_8.address, "--addr", target.address, "--scan", "--db", "0", "--yes", status=1)


@pytest.mark.parametrize("is_running", [False, True])
def test_an_uncounted_flush_removes_no_imported_key(
    is_running: bool, redis_8: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    copy, options = notifications.copy_by_scan, ("--scan", "--db", "0", "--replace")

    def flush() -> None:
        flush_uncounted(redis_8)
        run(redis_8, "SET new 1")

    async def after_a_flush(*arguments: Any, **more: Any) -> None:
        monkeypatch.setattr(notifications, "copy_by_scan", copy)
        flush()
        await copy(*arguments, **more)

    with Import(redis_8.address, target, "--live", *options) as job:
        wait_until(lambda: "the copy is complete" in job.output)
        job.stop()
    monkeypatch.setattr(notifications, "copy_by_scan", after_a_flush) if is_running else flush()
    command = ("import", redis_8.address, "--addr", target.address, "--cutover", "--yes", *options)
    assert "the only copy" in ctl(*command, status=1, XDG_STATE_HOME=str(tmp_path))
    assert target.call("GET", "a") == b"1"


@pytest.mark.parametrize(
    ("server", "had", "has", "freed", "may_be_flushed"),
    [
        ("redis 8.0.0", 1, 0, 1, True),
        ("redis 8.0.0", 5000, 6000, 5000, True),
        ("redis 8.0.0", 1, 0, 0, False),
        ("redis 8.0.0", 2, 2, 50, False),
        ("redis 8.0.0", 5000, 4000, 1000, False),
        ("redis 7.2.0", 1, 0, 1, False),
        ("valkey 9.0.0", 1, 0, 1, False),
    ],
)
def test_what_may_be_an_uncounted_flush(
    server: str, had: int, has: int, freed: int, may_be_flushed: bool
) -> None:
    name, version = server.split()
    before, now = (
        counters_in(
            {"server_name": name, "redis_version": version, "db0": f"keys={keys}", "lazyfreed_objects": total}
        )
        for keys, total in ((had, "7"), (has, str(7 + freed)))
    )
    assert has_freed_database(before, now) == may_be_flushed


def test_freed_values_that_outnumber_a_smaller_database_are_no_flush() -> None:
    before = {"redis_version": "8.8.0", "db0": "keys=30000,expires=0", "db1": "keys=1000,expires=0"}
    now = before | {"lazyfreed_objects": "1000"}
    assert not has_freed_database(before, now)
    assert has_freed_database(before, now | {"db1": "keys=1,expires=0"})
