"""Flushes that the counters hide, and events that only look like one."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from ctl.backup.execute.restore.load import KeyLoader
from live_imports import SYNC_AT_ONCE, Import, Side, started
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


def test_a_live_scan_stops_at_a_flush_in_a_full_sync(target: Side) -> None:
    with (
        replicated("shoal") as (primary, replica),
        Import(replica.address, target, "--live", "--scan") as job,
    ):
        wait_until(lambda: "the copy is complete" in job.output)
        flush_unseen(primary, replica)
        assert "the only copy" in job.result(1)["error"]
    assert target.call("GET", "a") == b"x"
