"""Backups and restores after a loss, on a full disk, with a wrong clock, and with values above all limits."""

import errno
import os
import random
import shutil
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
import trio
from redis import Redis

from archiving import ArchiveFolder, Archiver, as_argument, now_ms
from connections import raw_client, redis_client
from ctl.backup.execute import series
from ctl.backup.execute.archive import archiver
from ctl.backup.execute.archive.writer import ArchiveSettings
from ctl.backup.execute.schedule import Schedule
from ctl.backup.execute.store import ObjectStore
from ctl.backup.execute.take import BackupRequest
from ctl.backup.plan.archive.events import Archiving, Event
from ctl.backup.plan.series import Retention, ScheduleResult
from ctl.changes.execute.journal.lock import locked
from ctl.core.execute.connect.fleet import Credentials
from ctl.snapshot import Address
from programs import server_program
from shoal.testing import Cluster, Server
from waiting import TIMEOUT_S, wait_until, wait_until_async
from whole_cluster.load import LoadMeter

pytestmark = pytest.mark.costly

LIMITS = {"proto-max-bulk-len": "1048576", "client-query-buffer-limit": "1048576"}


@pytest.fixture(scope="module")
def shared() -> Iterator[tuple[Cluster, Cluster]]:
    with Cluster(shards=1, replicas=0) as first, Cluster(shards=1, replicas=0) as second:
        yield first, second


@pytest.fixture
def source(shared: tuple[Cluster, Cluster]) -> Server:
    shared[0].reset()
    return shared[0].nodes[0]


@pytest.fixture
def target(shared: tuple[Cluster, Cluster]) -> Server:
    shared[1].reset()
    return shared[1].nodes[0]


def back_up(ctl: Any, node: Server, folder: Path, *options: str) -> str:
    return str(ctl.json("backup", str(folder), "--addr", node.address, *options)["name"])


def restore(ctl: Any, node: Server, folder: Path, *options: str, status: int = 0) -> str:
    return " ".join(
        ctl("restore", str(folder), "--addr", node.address, "--yes", *options, status=status).split()
    )


def names(folder: Path) -> list[str]:
    return [each.name for each in series.read_all(folder)[0]]


@pytest.mark.slow
def test_a_flush_on_the_first_day_can_be_undone(
    ctl: Any, source: Server, target: Server, tmp_path: Path
) -> None:
    source.call("SET", "key", "value")
    options = ("--addr", source.address, "--keep-daily", 7, "--keep-changes", "2d", "--every", "1s")
    with Archiver(tmp_path / "backups", *options) as running:
        source.call("FLUSHALL")
        source.call("SET", "other", "refilled")
        flushed_ms = running.moment()
        wait_until(lambda: sum(each.time_ms > flushed_ms for each in running.index().starting_points) > 1)
    restore(ctl, target, running.folder, "--before-flush")
    assert target.call("GET", "key") == b"value"


def test_an_empty_backup_neither_replaces_nor_hides_the_good_one(
    ctl: Any, source: Server, target: Server, tmp_path: Path
) -> None:
    folder = tmp_path / "backups"
    source.call("SET", "key", "value")
    good = back_up(ctl, source, folder, "--keep-last", "1")
    source.call("FLUSHALL")
    for _ in range(2):
        empty = back_up(ctl, source, folder, "--keep-last", "1")
        assert set(names(folder)) == {good, empty}
    assert f"but {good} has 1" in restore(ctl, target, folder, status=1)
    restore(ctl, target, folder / empty)
    back_up(ctl, target, folder, "--keep-last", "1")
    for options in ((), ("--dry-run",)):
        assert f"{good} has 1 of another cluster" in restore(ctl, target, folder, *options, status=1)


def test_a_renamed_backup_is_kept_beside_the_retained_ones(ctl: Any, source: Server, tmp_path: Path) -> None:
    folder = tmp_path / "backups"
    first = back_up(ctl, source, folder, "--keep-last", "2")
    shutil.copytree(folder / first, folder / "before-the-upgrade")
    second = back_up(ctl, source, folder, "--keep-last", "2")
    assert set(names(folder)) == {"before-the-upgrade", first, second}
    assert {back_up(ctl, source, folder, "--keep-last", "1"), "before-the-upgrade"} == set(names(folder))


def test_the_copy_of_a_stored_backup_keeps_its_original(ctl: Any, source: Server, tmp_path: Path) -> None:
    folder, stored = tmp_path / "backups", f"{tmp_path}/store/$BACKUP_NAME"
    options = (
        "--keep-last=1",
        f"--store-with=install -D $BACKUP_FILE {stored}",
        f"--remove-with=rm {stored}",
    )
    first = back_up(ctl, source, folder, *options)
    shutil.copytree(folder / first, folder / "before-the-upgrade")
    back_up(ctl, source, folder, *options)
    assert (tmp_path / "store" / first / "shard-00.rdb").exists()


def limit_disk(monkeypatch: pytest.MonkeyPatch, folder: Path, spare_bytes: int) -> None:
    """Writes fail once the folder has grown by `spare_bytes`."""

    def size_bytes() -> int:
        return sum(path.stat().st_size for path in folder.rglob("*") if path.is_file())

    def fsync(_descriptor: int) -> None:
        if size_bytes() > limit_bytes:
            raise OSError(errno.ENOSPC, "No space left on device")

    limit_bytes = size_bytes() + spare_bytes
    monkeypatch.setattr(os, "fsync", fsync)


@pytest.mark.parametrize("has_store", [False, True])
def test_a_series_makes_room_on_a_full_disk(
    ctl: Any, source: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_store: bool
) -> None:
    folder = tmp_path / "backups"
    source.call("SET", "key", random.randbytes(100_000))
    old = [back_up(ctl, source, folder, "--keep-last", "9") for _ in range(3)]
    limit_disk(monkeypatch, folder, 10_000)
    assert "no space" in ctl("backup", str(folder), "--addr", source.address, "--keep-last", "3", status=1)
    assert names(folder) == old
    store = ("--store-with", f'install -D "$BACKUP_FILE" "{tmp_path}/store/$BACKUP_NAME"')
    back_up(ctl, source, folder, *(store if has_store else ("--keep-last", "2")))
    assert len(names(folder)) == (4 if has_store else 2)


def test_a_disk_without_room_to_record_an_upload_is_pruned(
    ctl: Any, source: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = tmp_path / "backups"
    for _ in range(4):
        back_up(ctl, source, folder, "--keep-last", "9")
    limit_disk(monkeypatch, folder, 0)
    assert [back_up(ctl, source, folder, "--keep-last", "1", "--store-with", "true")] == names(folder)


def test_a_full_disk_hides_no_damage(
    ctl: Any, source: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    name = back_up(ctl, source, folder := tmp_path / "backups", "--keep-last", "9")
    with (folder / name / "shard-00.rdb").open("r+b") as file:
        file.write(b"damage")
    limit_disk(monkeypatch, folder, 0)
    for where in (folder, folder / name):
        assert f"{name} is damaged" in ctl("backup", "--verify", str(where), status=1)


@pytest.mark.slow
def test_stored_changes_are_restored_from_a_full_disk(
    ctl: Any, source: Server, target: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder, stored, usage = (
        tmp_path / "backups",
        f"{tmp_path}/store/$BACKUP_NAME",
        shutil.disk_usage(tmp_path),
    )
    source.call("SET", "key", "value")
    fetch = f"cp {stored} $BACKUP_FILE"
    store = (f"--store-with=install -D $BACKUP_FILE {stored}", f"--fetch-with={fetch}")
    with Archiver(folder, "--addr", source.address, *store) as running:
        wait_until(lambda: any(each.record.stored for each in series.read_all(folder)[0]))
        assert running.stop() == 0
    full = usage._replace(free=0)
    monkeypatch.setattr(
        shutil, "disk_usage", lambda path: full if Path(path).is_relative_to(folder) else usage
    )
    elsewhere = f"case $BACKUP_FILE in {folder}/*) exit 1;; esac; {fetch}"
    restore(ctl, target, folder, "--at", "latest", "--fetch-with", elsewhere)
    assert target.call("GET", "key") == b"value"
    target.call("FLUSHALL")
    restore(ctl, target, folder, "--fetch-with", elsewhere)
    ctl("backup", "--verify", str(folder), "--fetch-with", elsewhere)


def test_an_archiver_with_one_backup_asks_for_space(
    ctl: Any, source: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    back_up(ctl, source, folder := tmp_path / "backups", "--keep-last", "9")
    limit_disk(monkeypatch, folder, -1)
    follow = ("archive", str(folder), "--addr", source.address)
    assert "one more backup" in ctl(*follow, status=1)
    assert "no space" in ctl(*follow, "--store-with=false", "--fetch-with=false", status=1)


def archive_while(
    node: Server,
    folder: Path,
    work: Callable[[list[Event]], Awaitable[None]],
    keep_changes_s: float | None = None,
) -> None:
    """Runs the archiver in this process. `work` begins after its first checkpoint."""
    ask = BackupRequest((Address(node.host, node.port),), Credentials(), folder, False, TIMEOUT_S)
    schedule = Schedule(folder, Retention(), ObjectStore(), None, 3600, keep_changes_s)
    job = archiver.ArchiveJob(lambda: ask, schedule, 3600, ArchiveSettings(keep_changes_s))
    events: list[Event] = []

    def on_event(event: Event) -> None:
        events.append(event)
        print(now_ms(), event)  # shown if the test fails

    async def run() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(archiver.archive, job, on_event, stop := trio.Event())
            await wait_until_async(lambda: any(isinstance(each, Archiving) for each in events))
            await work(events)
            stop.set()

    trio.run(run)


@pytest.mark.slow
def test_an_archiver_starts_and_prunes_on_a_full_disk(
    ctl: Any, source: Server, target: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Archiver(folder := tmp_path / "backups", "--addr", source.address, "--every", "1s") as running:
        source.call("SET", "key", random.randbytes(200_000))
        source.call("SET", "key", "old")
        written_ms = running.moment()
        wait_until(lambda: sum(each.time_ms > written_ms for each in running.index().starting_points) > 1)
        assert running.stop() == 0
    limit_disk(monkeypatch, folder, -20_000)
    refusal = ctl("archive", str(folder), "--addr", source.address, status=1)
    assert "lower --keep-… options" in refusal
    wrong = ("--addr", target.address, "--keep-changes", "0.001s")
    assert "another cluster" in ctl("archive", str(folder), *wrong, status=2)

    async def write(_: list[Event]) -> None:
        source.call("SET", "key", "new")

    archive_while(source, folder, write, keep_changes_s=0.001)
    restore(ctl, target, folder, "--at", "latest")
    assert target.call("GET", "key") == b"new"


@pytest.mark.slow
def test_a_clock_that_is_ahead_for_a_moment_costs_nothing(
    ctl: Any, source: Server, target: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder, moments, readings = tmp_path / "backups", list[int](), list[int]()

    def clock_ms() -> int:
        readings.append(now_ms() + 3_600_000 * (len(readings) < 10))
        return readings[-1]

    async def work(events: list[Event]) -> None:
        await wait_until_async(lambda: any(isinstance(each, ScheduleResult) for each in events))
        monkeypatch.setattr(archiver, "_now_ms", clock_ms)
        await wait_until_async(lambda: len(readings) > 10)
        for value in ("wanted", "later"):
            source.call("SET", "key", value)
            moments.append(await trio.to_thread.run_sync(ArchiveFolder(folder).moment))

    archive_while(source, folder, work)
    restore(ctl, target, folder, "--at", as_argument(moments[0]))
    assert target.call("GET", "key") == b"wanted"
    assert ctl.json("history", str(folder))["periods"][-1]["to"] < as_argument(now_ms() + 1000)


@pytest.mark.slow
def test_times_are_ambiguous_if_the_clock_was_wrong_from_the_start(
    ctl: Any, source: Server, target: Server, tmp_path: Path
) -> None:
    async def work(events: list[Event]) -> None:
        await wait_until_async(lambda: any(isinstance(each, ScheduleResult) for each in events))
        source.call("SET", "key", "value")
        await trio.to_thread.run_sync(ArchiveFolder(folder).moment)

    source.call("DEBUG", "CLOCK-OFFSET", 45_000)
    try:
        archive_while(source, folder := tmp_path / "backups", work)
    finally:
        source.call("DEBUG", "CLOCK-OFFSET", 0)
    assert "restorable" not in ctl("history", str(folder))
    periods = ctl.json("history", str(folder))["ambiguous"]
    first = next(each["from"] for each in periods if each["from"] < each["to"])
    between = datetime.fromisoformat(first) + timedelta(milliseconds=1)
    assert "ambiguous" in restore(ctl, target, folder, "--at", between.isoformat(), status=1)
    restore(ctl, target, folder, "--at", "latest")
    assert target.call("GET", "key") == b"value"


@pytest.mark.slow
def test_a_backup_closes_the_gap_of_a_damaged_segment(
    ctl: Any, source: Server, target: Server, tmp_path: Path
) -> None:
    with Archiver(folder := tmp_path / "backups", "--addr", source.address) as running:
        source.call("SET", "key", "damaged value")
        damaged_ms = running.moment()
        running.stop()
        [segment] = [each for each in folder.glob("changes/*.log") if b"damaged value" in each.read_bytes()]
        segment.write_bytes(segment.read_bytes().replace(b"damaged value", b"Damaged value"))
        running.start()
        running.moment()
        ctl("backup", "--verify", str(folder), status=1)
        running.moment()
        assert "in a gap" in restore(ctl, target, folder, "--at", as_argument(damaged_ms), status=1)
        source.call("FLUSHALL")
        running.moment()
        assert len(ctl.json("history", str(folder), "--flushes")["flushes"]) == 1
        restore(ctl, target, folder, "--before-flush")
    assert (target.call("GET", "key"), len(names(folder))) == (b"damaged value", 2)


def limits_of(node: Server) -> dict[str, str]:
    with redis_client(node) as client:
        return {name: client.config_get(name)[name] for name in LIMITS}


@pytest.mark.slow
@pytest.mark.parametrize("server", ["shoal", "redis-server"])
def test_values_above_the_limits_of_a_request(ctl: Any, source: Server, tmp_path: Path, server: str) -> None:
    parts, backup = [random.randbytes(100_000) for _ in range(15)], tmp_path / "backup"
    source.call("RPUSH", "list", *parts)
    source.call("PEXPIREAT", "list", 4_000_000_000_000)
    source.call("SET", "string", b"".join(parts))
    source.call("SET", "small", "value")
    for part in parts:
        source.call("XADD", "stream", "*", "field", part)
    ctl("backup", str(backup), "--addr", source.address)
    with Cluster(shards=1, replicas=0, server=server_program(server), config=LIMITS) as cluster:
        [node] = cluster.nodes
        rules = ["-client|no-limit"] * (server == "shoal")
        node.call("ACL", "SETUSER", "limited", "on", ">secret", "~*", "+@all", *rules)
        login = ("--user", "limited", "--password", "secret")
        needed = "needs proto-max-bulk-len 2mb and client-query-buffer-limit 2mb"
        for dry in (["--dry-run"], []):
            said = restore(ctl, node, backup, *login, *dry, status=1)
            assert (said.count(needed), said.count("lack a module")) == (3, 0)
        assert (node.call("KEYS", "*"), limits_of(node)) == ([b"small"], LIMITS)
        if server != "shoal":
            node.call("CONFIG", "SET", "proto-max-bulk-len", "2mb", "client-query-buffer-limit", "2mb")
        node.call("ACL", "SETUSER", "limited", "+@all", "-config|set")
        for verb, origin in (("restore", str(backup)), ("import", source.address)):
            node.call("FLUSHALL")
            ctl(verb, origin, "--addr", node.address, "--yes", *login)
            for read in ("LRANGE list 0 -1", "PEXPIRETIME list", "GET string", "XRANGE stream - +", "DBSIZE"):
                assert node.call(*read.split()) == source.call(*read.split())
        node.call("SET", "list", "mine")
        for option, kind in (("--skip-existing", b"string"), ("--replace", b"list")):
            restore(ctl, node, backup, option)
            assert node.call("TYPE", "list") == kind


@pytest.mark.slow
def test_a_value_above_the_limits_reaches_replica_aof_and_archive(
    ctl: Any, source: Server, target: Server, tmp_path: Path
) -> None:
    source.call("RPUSH", "list", *(parts := [random.randbytes(100_000) for _ in range(15)]))
    with Cluster(shards=1, replicas=1, config=LIMITS) as cluster:
        primary = cluster.primary_of("list")
        [replica] = [node for node in cluster.nodes if node.port != primary.port]
        with Archiver(folder := tmp_path / "backups", "--addr", primary.address) as running:
            primary.call("CONFIG", "RESETSTAT")
            ctl("import", source.address, "--addr", primary.address, "--yes", "--cutover")
            imported_ms = running.moment()
        ctl("import", source.address, "--reopen", "--yes")
        wait_until(lambda: replica.call("KEYS", "*") == [b"list"])
        assert b"sync_full:0\r\n" in primary.call("INFO", "stats")
        primary.call("DEBUG", "LOADAOF")
        assert primary.call("LRANGE", "list", 0, -1) == parts
    restore(ctl, target, folder, "--at", as_argument(imported_ms))
    assert target.call("LRANGE", "list", 0, -1) == parts


@pytest.mark.slow
def test_a_failed_restore_test_stands_until_one_passes(ctl: Any, source: Server, tmp_path: Path) -> None:
    source.call("JSON.SET", "document", "$", "{}")
    folder, store = tmp_path / "backups", tmp_path / "store"
    options = (
        *("--store-with", f'install -D "$BACKUP_FILE" "{store}/$BACKUP_NAME"'),
        *("--fetch-with", f'cp "{store}/$BACKUP_NAME" "$BACKUP_FILE"'),
    )
    without_json = ("--test-restore", "--server", server_program("redis-server"))
    ctl("backup", str(folder), "--addr", source.address, *options, *without_json, status=1)
    [file] = folder.glob("*/*.rdb")
    back_up(ctl, source, folder, *options)
    content = file.read_bytes()
    for each in (content, b"damaged", content):
        file.write_bytes(each)
        assert "tested" not in ctl("backup", "--verify", str(folder), status=1)
    ctl("backup", "--verify", str(folder), "--test-restore", *options[2:])


def test_a_dry_run_of_a_backup_refuses_what_the_run_refuses(ctl: Any, source: Server, tmp_path: Path) -> None:
    def refusal(folder: Path, *options: str, status: int) -> str:
        command = ("backup", str(folder), "--addr", source.address, "--keep-last", "1", *options)
        text: str = ctl(*command, "--dry-run", status=status)
        assert text == ctl(*command, status=status)
        return text

    (tmp_path / "file").touch()
    assert "is not a directory" in refusal(tmp_path / "missing/backups", status=2)
    assert "is a file" in refusal(tmp_path / "file", status=2)
    with series.locked(folder := tmp_path / "backups"):
        assert "is adding a backup" in refusal(folder, status=1)
    for command in ("psync", "replconf"):
        source.call("ACL", "SETUSER", "limited", "on", ">secret", "+@all", f"-{command}")
        assert "NOPERM" in refusal(folder, "--user", "limited", "--password", "secret", status=1)


def test_a_dry_run_of_a_restore_refuses_what_the_run_refuses(
    ctl: Any, source: Server, target: Server, tmp_path: Path
) -> None:
    def refusals(*options: str) -> list[str]:
        return [
            restore(ctl, target, backup, "--replace", *options, *dry, status=1) for dry in ([], ["--dry-run"])
        ]

    source.call("RPUSH", "list", "value")
    ctl("backup", str(backup := tmp_path / "backup"), "--addr", source.address)
    target.call("ACL", "SETUSER", "limited", "on", ">secret", "~*", "+@all", "-restore")
    assert all("NOPERM" in each for each in refusals("--user", "limited", "--password", "secret"))
    target.call("ACL", "SETUSER", "limited", "resetkeys", "%R~*", "+@all")
    assert all("NOPERM" in each for each in refusals("--user", "limited", "--password", "secret"))
    for name, code in (("maxmemory", "OOM"), ("min-replicas-to-write", "NOREPLICAS")):
        target.call("CONFIG", "SET", name, 1)
        assert all(code in each for each in refusals())
        target.call("CONFIG", "SET", name, 0)

    async def hold_lock() -> None:
        async with locked(Credentials(), (Address(target.host, target.port),), "reshard", node_count=1):
            await trio.to_thread.run_sync(done.wait, TIMEOUT_S)

    done, other_ctl = threading.Event(), threading.Thread(target=trio.run, args=[hold_lock])
    other_ctl.start()
    try:
        wait_until(lambda: target.call("DBSIZE"))
        assert all("another ctl is running" in each for each in refusals())
    finally:
        done.set()
        other_ctl.join()
    assert target.call("DBSIZE") == 0


def test_a_dry_run_of_a_restore_predicts_what_is_left_out(
    ctl: Any, source: Server, target: Server, tmp_path: Path
) -> None:
    library = "#!lua name={}\nredis.register_function('same', function() end)"
    source.call("FUNCTION", "LOAD", library.format("theirs"))
    source.call("JSON.SET", "document", "$", "{}")
    for number in range(20):
        source.call("SET", number, random.randbytes(200_000))
    ctl("backup", str(backup := tmp_path / "backup"), "--addr", source.address)
    assert "21 keys can be restored" in restore(ctl, target, backup, "--dry-run")
    target.call("ACL", "SETUSER", "blind", "on", ">secret", "~*", "+@all", "-command")
    assert "not checked" in restore(
        ctl, target, backup, "--dry-run", "--user", "blind", "--password", "secret"
    )
    with redis_client(target) as client:
        client.config_set("maxmemory", client.info("memory")["used_memory"] + 2_000_000)
    assert "keys that do not fit" in restore(ctl, target, backup, "--dry-run", status=1)
    target.call("CONFIG", "SET", "maxmemory", 0)
    target.call("FUNCTION", "LOAD", library.format("ours"))
    assert "library theirs" in restore(ctl, target, backup, "--dry-run", status=1)
    assert target.call("DBSIZE") == 0
    with Cluster(shards=1, replicas=0, server=server_program("redis-server")) as cluster:
        assert "document: the cluster has no" in restore(ctl, cluster.nodes[0], backup, "--dry-run", status=1)


def test_the_clusters_clock_decides_which_keys_have_expired(
    ctl: Any, source: Server, target: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source.call("SET", "key", "value", "EX", 1800)
    ctl("backup", str(backup := tmp_path / "backup"), "--addr", source.address)
    monkeypatch.setattr(time, "time", lambda: now_ms() / 1000 + 3600)
    restore(ctl, target, backup)
    assert target.call("GET", "key") == b"value"


@pytest.mark.guarantee
@pytest.mark.parametrize(
    ("workers", "cuts"), [(1, 2), *(pytest.param(workers, 6, marks=pytest.mark.slow) for workers in (1, 2))]
)
def test_no_cut_goes_through_a_transaction_across_shards(
    ctl: Any, target: Server, tmp_path: Path, workers: int, cuts: int
) -> None:
    def transfer() -> None:
        with Redis(cluster.nodes[0].host, cluster.proxy_port) as client:
            while not done.is_set():
                client.pipeline().incr("a").incr("b").incr("c").execute()

    def restored(folder: Path, *options: str) -> set[object]:
        restore(ctl, target, folder, "--replace", *options)
        return {target.call("GET", key) for key in "abc"}

    done, config = threading.Event(), {"worker-threads": workers}
    with Cluster(shards=3, replicas=1, proxy=True, config=config) as cluster:
        seed, client = ("--addr", cluster.nodes[0].address), threading.Thread(target=transfer)
        client.start()
        try:
            wait_until(lambda: cluster.primary_of("a").call("GET", "a"))
            for number in range(cuts):
                backup, options = tmp_path / str(number), ["--from-replicas"] * (number % 2)
                with LoadMeter(tmp_path) as load:
                    taken = ctl.json("backup", str(backup), *seed, *options, status=None)
                assert load.may_outlast_fences if taken["is_inexact"] else len(restored(backup)) == 1, taken
            with Archiver(tmp_path / "backups", *seed) as running:
                moments = [running.moment() for _ in range(cuts)]
        finally:
            done.set()
            client.join()
    for moment in moments:
        assert len(restored(running.folder, "--at", as_argument(moment))) == 1


@pytest.mark.guarantee
def test_a_fence_holds_back_transactions_until_its_lease_ends() -> None:
    with Cluster(shards=2, replicas=0, proxy=True) as cluster:
        holder = raw_client(cluster.nodes[1])
        assert holder.call("REPLCONF", "FENCE", 60_000) == b"OK"
        assert [holder.call("REPLCONF", "FENCE", 0) for _ in range(2)] == [1, 0]
        holder.call("REPLCONF", "FENCE", 300)
        with Redis(cluster.nodes[0].host, cluster.proxy_port) as client:
            assert client.pipeline().incr("a").incr("b").execute() == [1, 1]
        assert holder.call("REPLCONF", "FENCE", 0) == 0


def test_a_full_disk_does_not_cost_the_last_intact_backup(
    ctl: Any, source: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = tmp_path / "backups"
    good, damaged = (back_up(ctl, source, folder, "--keep-last", "9") for _ in range(2))
    (folder / damaged / "shard-00.rdb").write_bytes(b"")
    source.call("SET", "key", random.randbytes(100_000))
    limit_disk(monkeypatch, folder, 0)
    ctl("backup", str(folder), "--addr", source.address, "--keep-last", "1", status=1)
    assert good in names(folder)


@pytest.mark.slow
@pytest.mark.parametrize("failures", [1, 2])
def test_room_for_two_backups_is_enough_after_failed_uploads(
    ctl: Any, source: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, failures: int
) -> None:
    def disk_usage(path: Path) -> Any:
        is_full = Path(path).is_relative_to(folder) and len(list(folder.glob("*/*.rdb"))) > 1
        return usage._replace(free=50_000) if is_full else usage

    folder, usage = tmp_path / "backups", shutil.disk_usage(tmp_path)
    stored = f'"{tmp_path}/store/$BACKUP_NAME"'
    source.call("SET", "key", random.randbytes(100_000))
    limit_disk(monkeypatch, folder, 250_000)
    monkeypatch.setattr(shutil, "disk_usage", disk_usage)
    fetch = f'cp {stored} "$BACKUP_FILE" && test $(find {folder} -name "*.rdb" | wc -l) -le 2'
    options = ("--test-restore", "--fetch-with", fetch, "--store-with")
    for _ in range(failures):
        ctl("backup", str(folder), "--addr", source.address, *options, "false", status=1)
    back_up(ctl, source, folder, *options, f'install -D "$BACKUP_FILE" {stored}')
    assert (len(names(folder)), list(folder.glob("*/*.rdb"))) == (failures + 1, [])
