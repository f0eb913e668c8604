"""Flushes that the counters hide, and events that only look like one."""

import os
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from ctl.backup.execute.restore.load import KeyLoader
from ctl.core.plan import loss_signs
from ctl.importing.execute import live
from ctl.verify.execute import comparison
from live_imports import SYNC_AT_ONCE, Import, Side, started
from programs import program
from shoal import testing
from waiting import wait_until

pytestmark = pytest.mark.costly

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


@pytest.mark.slow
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


@pytest.mark.slow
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
def small_redis(monkeypatch: pytest.MonkeyPatch) -> Iterator[Side]:
    """It has the key `a`. Whether Redis counts a short flush is a race, so ctl is shown none."""
    for module in ("core.execute.keys.losses", "importing.execute.source", "importing.execute.target"):
        monkeypatch.setattr(f"ctl.{module}.FLUSHES", loss_signs.FLUSHES - {"flushall"})
    config = {**SYNC_AT_ONCE, "notify-keyspace-events": "EA"}
    with started(testing.Node(config=config, server=program("redis-8/redis-server"))) as side:
        run(side, "SET a 1")
        yield side


def flush_and_refill(side: Side) -> None:
    run(side, "MULTI", "FLUSHALL ASYNC", "MSET {k}b 1 {k}c 1", "EXEC")


def test_a_resume_remembers_an_uncounted_flush(
    small_redis: Side, target: Side, ctl: Any, tmp_path: Path
) -> None:
    command = ("import", small_redis.address, "--addr", target.address, "--cutover", "--yes")
    with pytest.MonkeyPatch.context() as patch:
        before_the_pause(patch, lambda: flush_and_refill(small_redis))
        assert "the only copy" in ctl(*command, status=1, XDG_STATE_HOME=str(tmp_path))
    assert "the only copy" in ctl(*command, "--replace", status=1, XDG_STATE_HOME=str(tmp_path))
    assert target.call("GET", "a") == b"1"


def test_an_uncounted_flush_fails_the_last_comparison_of_a_scan(
    small_redis: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    before_the_pause(monkeypatch, lambda: flush_and_refill(small_redis))
    said = ctl(
        "import", small_redis.address, "--addr", target.address, "--scan", "--cutover", "--yes", status=1
    )
    assert "'a': not in the source" in " ".join(said.split())
    assert target.call("GET", "a") == b"1"


def before_the_pause(monkeypatch: pytest.MonkeyPatch, event: Callable[[], object]) -> None:
    close = live.SyncSession._close_source

    async def later(*arguments: Any) -> Any:
        event()
        return await close(*arguments)

    monkeypatch.setattr(live.SyncSession, "_close_source", later)


@pytest.mark.slow
def test_leftovers_are_saved_before_they_are_removed(
    small_redis: Side, target: Side, ctl: Any, tmp_path: Path
) -> None:
    with Import(small_redis.address, target, "--live") as job:
        job.catch_up(small_redis)
        job.stop()
    flush_and_refill(small_redis)
    options = ("--addr", target.address, "--replace", "--yes")
    said = ctl("import", small_redis.address, "--cutover", *options, XDG_STATE_HOME=str(tmp_path))
    [saved] = tmp_path.glob("shoal/*.resp")
    assert saved.name in said
    assert target.call("GET", "a") is None
    ctl("import", str(saved), *options)
    assert target.call("GET", "a") == b"1"


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["--live", "--cutover"])
def test_a_vector_that_redis_replaces_without_propagation_arrives(
    mode: str, small_redis: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    def replace() -> None:
        run(small_redis, "VADD v VALUES 2 0 1 member")

    run(small_redis, "VADD v VALUES 2 1 0 member")
    if mode == "--cutover":
        before_the_pause(monkeypatch, replace)
        ctl("import", small_redis.address, "--addr", target.address, mode, "--yes")
    else:
        with Import(small_redis.address, target, mode) as job:
            job.catch_up(small_redis)
            replace()
            job.stop()
    ctl("verify", small_redis.address, "--addr", target.address)


def test_a_key_that_keeps_changing_hides_no_flush_from_a_live_import(
    source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    follow, read = live.SyncSession._follow_until_stopped, comparison.read_states

    async def flushed_and_stopped(*arguments: Any) -> None:
        run(target, "SELECT 1", "MULTI", "FLUSHDB", "SET count 0", "EXEC", "SELECT 0")
        os.kill(os.getpid(), signal.SIGINT)
        await follow(*arguments)

    async def after_a_write(*arguments: Any, **options: Any) -> Any:
        run(source, "INCR count")
        return await read(*arguments, **options)

    run(source, "SET count 1000")
    monkeypatch.setattr(live.SyncSession, "_follow_until_stopped", flushed_and_stopped)
    monkeypatch.setattr(comparison, "read_states", after_a_write)
    options = ("--addr", target.address, "--live", "--db", "0:1", "--yes")
    assert "not verified" in ctl("import", source.address, *options, status=1)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("filters", "status", "text"),
    [((), 1, "VADD"), (("--db", "0"), 1, "'v'"), (("--match", "v"), 1, "'v'"), (("--match", "a"), 0, "")],
)
def test_a_write_without_a_notification_fails_the_last_verification(
    filters: tuple[str, ...],
    status: int,
    text: str,
    small_redis: Side,
    target: Side,
    ctl: Any,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    follow, settle = live.SyncSession._follow_until_stopped, comparison.Comparison.settle

    async def stopped(*arguments: Any) -> None:
        os.kill(os.getpid(), signal.SIGINT)
        await follow(*arguments)

    async def after_a_write(*arguments: Any) -> Any:
        run(small_redis, "VADD v VALUES 2 0 1 second")
        return await settle(*arguments)

    run(small_redis, "VADD v VALUES 2 1 0 first")
    monkeypatch.setattr(live.SyncSession, "_follow_until_stopped", stopped)
    monkeypatch.setattr(comparison.Comparison, "settle", after_a_write)
    options = ("--addr", target.address, "--live", "--scan", "--yes", *filters)
    assert text in ctl("import", small_redis.address, *options, status=status)


def test_an_own_key_hides_no_key_that_the_source_gets_without_a_notification(
    small_redis: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    run(target, "SET v own")
    before_the_pause(monkeypatch, lambda: run(small_redis, "VADD v VALUES 2 0 1 member"))
    options = ("--addr", target.address, "--cutover", "--scan", "--replace", "--yes")
    ctl("import", small_redis.address, *options)
    assert target.call("TYPE", "v") == b"vectorset"


@pytest.mark.slow
@pytest.mark.parametrize(("key", "status"), [("imported", 1), ("new", 0)])
def test_a_cutover_beside_own_keys_looks_for_extra_imported_ones(
    key: str, status: int, source: Side, target: Side, ctl: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    def event() -> None:
        run(target, f"SADD {key} b")
        run(source, "SREM imported a")

    run(source, "SADD imported a", "SET other 1")
    run(target, "SET own 1")
    after_the_copy(monkeypatch, event)
    said = ctl("import", source.address, "--addr", target.address, "--cutover", "--yes", status=status)
    assert ("'imported': not in the source" if status else "verified") in " ".join(said.split())


@pytest.mark.slow
def test_a_nearly_full_source_evicts_nothing_for_stale_keys_and_its_evictions_are_reported(
    target: Side,
) -> None:
    with started(testing.Node(config=SYNC_AT_ONCE, server=program("redis-server"))) as source:
        for number in range(200):
            source.call("SET", f"old{number}", os.urandom(100_000))
        run(source, "CONFIG SET maxmemory 28mb maxmemory-policy volatile-lru")
        run(source, *(f"EXPIRE old{number} 86400" for number in range(200)))
        with Import(source.address, target, "--live") as job:
            job.catch_up(source)
            run(source, *(f"RENAME old{number} new{number}" for number in range(200)))
            wait_until(lambda: {*source.call("KEYS", "new*")} == {*target.call("KEYS", "new*")})
            assert len(source.call("KEYS", "new*")) == 200
            run(source, "CONFIG SET maxmemory 16mb")
            job.catch_up(source)
            assert "The source evicted" in str(job.stop())


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["--live", "--cutover"])
def test_the_last_check_finds_a_cluster_above_a_new_limit(
    mode: str, source: Side, ctl: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    follow = live.SyncSession._follow_until_stopped

    def overfill() -> None:
        run(cache, "CONFIG SET maxmemory 10mb maxmemory-policy volatile-lru")
        run(source, f"SETBIT long {100 << 20} 1")

    async def stopped(*arguments: Any) -> None:
        os.kill(os.getpid(), signal.SIGINT)
        await follow(*arguments)

    after_the_copy(monkeypatch, overfill)
    monkeypatch.setattr(live.SyncSession, "_follow_until_stopped", stopped)
    with started(testing.Cluster(shards=1, replicas=0)) as cache:
        options = ("--addr", cache.address, mode, "--yes")
        said = ctl("import", source.address, *options, status=1, XDG_STATE_HOME=str(tmp_path))
    assert "about to evict" in " ".join(said.split())
    run(source, "SET open 1")
