"""No run leaves less to recover than there was, and none reports a success that it has not checked."""

import errno
import os
import shutil
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio
from redis import Redis

import archive_folders
from archiving import Archiver, now_ms
from ctl.backup.commands import check
from ctl.backup.commands.series import BackupLoop
from ctl.backup.execute import series, take
from ctl.backup.execute.archive.writer import open_writer
from ctl.backup.execute.fence import Fence
from ctl.backup.execute.restore import run
from ctl.backup.execute.restore.load import KeyLoader
from ctl.backup.execute.segments.folder import read_catalog
from ctl.backup.plan.series import BackupStatus, name_at
from ctl.changes.execute.journal.lock import KEY
from ctl.core.execute.keys import routes
from node.resp.client import ConnectionLost
from programs import program
from shoal.testing import Cluster, Server
from waiting import wait_until

pytestmark = pytest.mark.costly


@pytest.fixture(scope="module")
def shared() -> Iterator[tuple[Cluster, Cluster]]:
    with (
        Cluster(shards=1, replicas=0, config={"cluster-databases": 2}) as first,
        Cluster(shards=2, replicas=0, proxy=True) as second,
    ):
        yield first, second


@pytest.fixture
def source(shared: tuple[Cluster, Cluster]) -> Server:
    shared[0].reset()
    shared[0].nodes[0].call("SET", "key", "value")
    return shared[0].nodes[0]


@pytest.fixture
def other(shared: tuple[Cluster, Cluster]) -> Server:
    shared[1].reset()
    return shared[1].primary_of("key")


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    return tmp_path / "backups"


@pytest.fixture
def store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    root = tmp_path / "store"
    monkeypatch.setenv("SHOAL_STORE_WITH", f'install -D "$BACKUP_FILE" "{root}/$BACKUP_NAME"')
    monkeypatch.setenv("SHOAL_FETCH_WITH", f'cp "{root}/$BACKUP_NAME" "$BACKUP_FILE"')
    monkeypatch.setenv("SHOAL_REMOVE_WITH", f'rm "{root}/$BACKUP_NAME"')
    return root


def back_up(ctl: Any, node: Server, folder: Path, *options: str, keep: int = 9, status: int = 0) -> Any:
    """Returns the name of the backup, or else the error."""
    options += ("--addr", node.address, "--keep-last", str(keep))
    document = ctl.json("backup", str(folder), *options, status=status)
    return document.get("name") or document["error"]


def restore(ctl: Any, node: Server, folder: Path, *options: str, status: int = 0) -> str:
    said = ctl("restore", str(folder), "--addr", node.address, "--yes", *options, status=status)
    return " ".join(said.split())


def names(folder: Path) -> set[str]:
    return {each.name for each in series.read_all(folder)[0]}


@pytest.mark.slow
def test_a_backup_with_only_the_lock_is_empty(ctl: Any, source: Server, other: Server, folder: Path) -> None:
    good = back_up(ctl, source, folder)
    source.call("FLUSHALL")
    source.call("SET", KEY, "another ctl")
    back_up(ctl, source, folder, keep=1)
    assert f"has 0 keys, but {good} has 1" in restore(ctl, other, folder, status=1)


def test_a_check_that_is_itself_at_fault_costs_no_backup(
    ctl: Any, source: Server, folder: Path, store: Path
) -> None:
    old = {back_up(ctl, source, folder) for _ in range(2)}
    ctl("backup", "--verify", str(folder), "--fetch-with", 'echo access denied >"$BACKUP_FILE"', status=1)
    back_up(ctl, source, folder)
    assert {each.parent.name for each in store.glob("*/*.rdb")} > old
    ctl("backup", "--verify", str(folder))


def test_an_upload_to_the_wrong_place_removes_nothing(
    ctl: Any, source: Server, folder: Path, store: Path
) -> None:
    old = back_up(ctl, source, folder, keep=1)
    back_up(ctl, source, folder, "--store-with", f'cp "$BACKUP_FILE" {store}', keep=1, status=1)
    assert (store / old / "shard-00.rdb").exists()
    assert "1 key written" in restore(ctl, source, folder, "--replace")


def test_another_clusters_backup_in_the_store_is_not_overwritten(
    ctl: Any, source: Server, other: Server, folder: Path, store: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ctl.backup.execute.schedule.name_at", lambda *_: "2026-07-01T030000Z")
    file = store / back_up(ctl, source, folder) / "shard-00.rdb"
    content = file.read_bytes()
    assert "another cluster" in back_up(ctl, other, folder.with_name("other"), status=1)
    assert file.read_bytes() == content


def test_an_overwritten_backup_is_neither_verified_nor_restored(
    ctl: Any, source: Server, other: Server, folder: Path, store: Path
) -> None:
    stored = store / back_up(ctl, source, folder)
    shutil.rmtree(stored)
    ctl("backup", str(stored), "--addr", other.address, SHOAL_STORE_WITH="")
    assert "another backup" in restore(ctl, source, folder, "--replace", status=1)
    ctl("backup", "--verify", str(folder), status=1)


def test_a_backup_that_the_store_has_lost_does_not_count(
    ctl: Any, source: Server, folder: Path, store: Path
) -> None:
    def good() -> list[bool]:
        return [each["good"] for each in ctl.json("backup", "--list", str(folder), status=None)["backups"]]

    first, second, third = (back_up(ctl, source, folder) for _ in range(3))
    ctl("backup", "--verify", str(folder), "--fetch-with", "false", status=1)
    assert good() == [True] * 3
    shutil.rmtree(store / first)
    (store / third / "shard-00.rdb").unlink()
    ctl("backup", "--verify", str(folder), status=1)
    assert good() == [False, True, False]
    ctl("backup", "--verify", str(folder / second))
    back_up(ctl, source, folder, keep=1)
    assert len(names(folder)) == 1


def test_a_check_during_an_upload_does_not_forget_the_upload(
    ctl: Any, source: Server, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def upload_first(*arguments: Any) -> None:
        series.write_record(backup, BackupStatus(stored=True))
        (backup / "shard-00.rdb").unlink()
        verify(*arguments)

    backup, verify = folder / back_up(ctl, source, folder), check.verify
    monkeypatch.setattr(check, "verify", upload_first)
    ctl("backup", "--verify", str(folder), status=None)
    assert series.read_record(backup) == BackupStatus(stored=True)


def test_a_weekly_backup_after_a_loss_keeps_the_one_before(
    ctl: Any, source: Server, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source.call("MSET", "{a}1", 1, "{a}2", 2)
    with monkeypatch.context() as patch:
        patch.setattr(time, "time", lambda: now_ms() / 1000 - 7.01 * 86_400)
        good = back_up(ctl, source, folder, keep=1)
    source.call("DEL", "{a}1", "{a}2")
    back_up(ctl, source, folder, keep=1)
    assert good in names(folder)


def test_an_emptied_database_is_a_loss(ctl: Any, source: Server, folder: Path) -> None:
    source.call("COPY", "key", "key", "DB", 1)
    good = back_up(ctl, source, folder, keep=1)
    source.call("FLUSHDB")
    back_up(ctl, source, folder, keep=1)
    assert good in names(folder)


@pytest.mark.slow
def test_daily_retention_keeps_the_changes_of_the_first_day(ctl: Any, source: Server, folder: Path) -> None:
    with Archiver(folder, "--addr", source.address, "--keep-daily", 7, "--every", "0.5s") as running:
        source.call("FLUSHALL")
        source.call("SET", "other", "refilled")
        flushed_ms = running.moment()
        wait_until(lambda: running.index().starting_points[-1].time_ms > flushed_ms)
        finished = running.output.count("  backup  ")
        wait_until(lambda: running.output.count("  backup  ") > finished)
    restore(ctl, source, folder, "--before-flush", "--skip-existing")
    assert source.call("GET", "key") == b"value"


def test_a_restore_names_the_later_backups_that_it_passes_over(
    ctl: Any, source: Server, folder: Path
) -> None:
    _, damaged = (back_up(ctl, source, folder) for _ in range(2))
    (folder / damaged / "shard-00.rdb").write_bytes(b"")
    ctl("backup", "--verify", str(folder), status=1)
    ctl("backup", str(folder / "by-hand"), "--addr", source.address)
    said = restore(ctl, source, folder, "--replace")
    assert (damaged in said, "by-hand" in said) == (True, True)


def test_the_end_of_a_stopped_archive_is_not_the_latest_data(ctl: Any, source: Server, folder: Path) -> None:
    with Archiver(folder, "--addr", source.address) as running:
        running.stop()
    source.call("SET", "key", "later")
    later = back_up(ctl, source, folder)
    assert later in restore(ctl, source, folder, "--at", "latest", "--replace")


def test_a_backup_of_another_cluster_leaves_the_archive_alone(
    ctl: Any, source: Server, other: Server, folder: Path
) -> None:
    with Archiver(folder, "--addr", source.address) as running:
        running.stop()
    segments = set(folder.glob("changes/*.log"))
    back_up(ctl, other, folder, "--store-with", "true")
    assert set(folder.glob("changes/*.log")) == segments


def test_a_restore_says_that_the_keys_at_risk_are_another_clusters(
    ctl: Any, source: Server, other: Server, folder: Path
) -> None:
    back_up(ctl, source, folder)
    for node, warns in ((source, False), (other, False), (other, True)):
        assert ("another cluster" in restore(ctl, node, folder, "--replace")) == warns


@pytest.mark.guarantee
@pytest.mark.parametrize(
    ("write", "options"),
    [
        ("SET {} value EX 86400", ()),
        ("SET {} value", ("--skip-existing",)),
        ("HSETEX {} EX 86400 FIELDS 1 f v", ()),
    ],
    ids=["counted", "among other keys", "possibly expired"],
)
def test_a_restore_fails_if_a_primary_loses_its_keys_meanwhile(
    ctl: Any,
    source: Server,
    folder: Path,
    monkeypatch: pytest.MonkeyPatch,
    write: str,
    options: tuple[str, ...],
) -> None:
    async def load_and_crash(*arguments: Any) -> None:
        await load(*arguments)
        victim.kill()
        victim.restart()

    with Cluster(shards=2, replicas=0, config={"appendonly": "no"}) as cluster:
        key = next(each for each in "ab" if cluster.primary_of(each) != cluster.primary_of(KEY))
        victim, load = cluster.primary_of(key), run.load_source
        source.call("FLUSHALL")
        source.call(*write.format(key).split())
        back_up(ctl, source, folder)
        monkeypatch.setattr(run, "load_source", load_and_crash)
        assert "run the same restore again" in restore(ctl, victim, folder, *options, status=1)


def test_the_lock_of_another_ctl_does_not_fail_a_restore_test(ctl: Any, source: Server, folder: Path) -> None:
    source.call("SET", KEY, "held", "EX", 600)
    back_up(ctl, source, folder, "--test-restore")


@pytest.mark.guarantee
def test_a_backup_that_may_split_a_transaction_fails_and_replaces_no_exact_one(
    ctl: Any, other: Server, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    @asynccontextmanager
    async def fenced(*_: object) -> AsyncIterator[Fence]:
        yield fence

    fence = Fence()
    monkeypatch.setattr(take, "fenced", fenced)
    monkeypatch.setattr(take, "CUT_ATTEMPTS", 1)
    exact = back_up(ctl, other, folder, keep=1)
    fence.failure = "a node was slow"
    waits: list[float] = []
    monkeypatch.setattr(BackupLoop, "_wait", lambda _, seconds: waits.append(seconds))
    for retry_s in (600, 1200):
        assert {exact, back_up(ctl, other, folder, keep=1, status=1)} == names(folder)
        ctl("backup", str(folder), "--addr", other.address, "--every", "1d")
        assert retry_s / 2 < waits.pop() <= retry_s
    ctl("backup", str(single := folder.with_name("single")), "--addr", other.address, status=1)
    assert "in part" in restore(ctl, other, single)
    shutil.rmtree(folder / exact)
    ctl("backup", "--list", str(folder), "--max-age", "1d", status=1)


@pytest.mark.guarantee
def test_a_backup_of_a_primary_that_awaits_its_election_fails_and_replaces_none(
    ctl: Any, folder: Path
) -> None:
    config = {"min-replicas-to-acknowledge": 1, "cluster-node-timeout": 60_000}
    with Cluster(shards=1, replicas=1, witness=True, config=config) as cluster:
        primary, replica = cluster.nodes[:2]
        primary.call("SET", "key", "old")
        primary.call("SAVE")
        primary.call("SET", "key", "confirmed")
        exact = back_up(ctl, primary, folder, keep=1)
        primary.kill()
        replica.kill()
        shutil.rmtree(primary.directory / "appendonlydir")
        primary.restart()
        wait_until(lambda: b"election_wait_code" in primary.call("CLUSTER", "INFO"))
        assert {exact, back_up(ctl, primary, folder, keep=1, status=1)} == names(folder)
        with Cluster(shards=1, replicas=0) as target:
            said = ctl("import", primary.address, "--addr", target.nodes[0].address, "--yes", status=1)
        assert "Confirmed writes may be missing" in said


@pytest.mark.parametrize("is_lost", [False, True])
def test_retention_counts_exact_backups_by_themselves(
    ctl: Any, source: Server, folder: Path, monkeypatch: pytest.MonkeyPatch, is_lost: bool
) -> None:
    async def inexact(*arguments: Any) -> Any:
        return *(await cut(*arguments))[:2], True

    exact, cut = back_up(ctl, source, folder), take._cut
    with monkeypatch.context() as patch:
        patch.setattr(take, "_cut", inexact)
        back_up(ctl, source, folder, status=1)
    if is_lost:
        source.call("FLUSHALL")
    back_up(ctl, source, folder, keep=1 if is_lost else 2)
    assert exact in names(folder)


@pytest.mark.parametrize("is_file", [False, True])
def test_an_import_fails_if_a_primary_loses_its_keys_meanwhile(
    ctl: Any, source: Server, monkeypatch: pytest.MonkeyPatch, is_file: bool
) -> None:
    async def load_and_crash(*arguments: Any) -> None:
        await load(*arguments)
        victim.kill()
        victim.restart()

    with Cluster(shards=2, replicas=0, config={"appendonly": "no"}) as cluster:
        key = next(each for each in "ab" if cluster.primary_of(each) != cluster.primary_of(KEY))
        victim, load = cluster.primary_of(key), KeyLoader.run
        source.call("SET", key, "value")
        source.call("SAVE")
        monkeypatch.setattr(KeyLoader, "run", load_and_crash)
        origin = str(source.directory / "dump.rdb") if is_file else source.address
        assert "restarted" in ctl("import", origin, "--addr", victim.address, "--yes", status=1)


def test_a_lost_link_hides_no_conflict(
    ctl: Any, source: Server, other: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def lost(*_: Any, **__: Any) -> None:
        monkeypatch.setattr(routes, "exchange_for", send)
        raise ConnectionLost(other.address, "connection reset")

    send = routes.exchange_for
    monkeypatch.setattr(routes, "exchange_for", lost)
    other.call("SET", "key", "own")
    assert "already there" in ctl("import", source.address, "--addr", other.address, "--yes", status=1)


def test_a_backup_without_its_manifest_is_damaged(ctl: Any, source: Server, folder: Path) -> None:
    _, latest = (back_up(ctl, source, folder) for _ in range(2))
    (folder / latest / "manifest.json").unlink()
    ctl("backup", "--verify", str(folder), status=1)
    assert f"passed over: {latest}" in restore(ctl, source, folder, "--replace")


def test_a_check_of_one_backup_is_recorded(ctl: Any, source: Server, folder: Path) -> None:
    good, damaged = (back_up(ctl, source, folder) for _ in range(2))
    content = (file := folder / damaged / "shard-00.rdb").read_bytes()
    file.write_bytes(b"")
    ctl("backup", "--verify", str(folder / damaged), status=1)
    back_up(ctl, source, folder, keep=2)
    assert good in names(folder)
    file.write_bytes(content)
    ctl("backup", "--verify", str(folder / damaged))
    ctl("backup", "--list", str(folder))


@pytest.mark.usefixtures("store")
def test_a_check_that_reads_nothing_does_not_pass(ctl: Any, source: Server, folder: Path) -> None:
    back_up(ctl, source, folder)
    assert "not checked" in ctl("backup", "--verify", str(folder), status=1, SHOAL_FETCH_WITH="")


def test_a_replica_that_lags_gives_no_backup(ctl: Any, folder: Path) -> None:
    """A paused replica of Redis keeps its link, and applies nothing."""
    config = {"cluster-node-timeout": 15_000, "repl-diskless-sync-delay": 0}
    with Cluster(shards=1, replicas=1, config=config, server=program("redis-server")) as cluster:
        primary, [replica] = cluster.primary_of("key"), cluster.replicas_of("key")
        replica.call("CLIENT", "PAUSE", 600_000, "WRITE")
        primary.call("SET", "key", "value")
        assert "behind" in back_up(ctl, primary, folder, "--from-replicas", "--timeout", "1", status=1)
        replica.call("CLIENT", "UNPAUSE")


@pytest.mark.parametrize("fault", ["old folder", "torn index"])
def test_latest_is_refused_if_the_store_has_later_changes(
    ctl: Any, source: Server, folder: Path, store: Path, fault: str
) -> None:
    async def fill() -> None:
        async with open_writer(folder, objects, pytest.fail) as writer:
            await archive_folders.back_up(writer, folder, objects)
            await writer.upload()
            shutil.copytree(folder, copy)
            await archive_folders.advance(writer)

    copy, objects = folder.with_name("copy"), archive_folders.DirectoryStore(root=store, on_existing="skip")
    trio.run(fill)
    if fault == "torn index":
        shutil.rmtree(copy)
        max(store.glob("*/index-*")).write_bytes(b"{")
    assert "is not the latest" in restore(ctl, source, copy, "--at", "latest", "--replace", status=1)


@pytest.mark.slow
@pytest.mark.parametrize("refused", ["*.log", "*.rdb"])
def test_an_archiver_fails_if_it_leaves_the_store_behind(source: Server, folder: Path, refused: str) -> None:
    command = f"case $BACKUP_NAME in {refused}) exit 1; esac"
    with Archiver(folder, "--addr", source.address, "--store-with", command) as running:
        assert running.stop() == 1
    assert "cannot be restored from the store" in running.output


@pytest.mark.slow
def test_an_archiver_gives_a_new_store_a_backup(ctl: Any, source: Server, folder: Path, store: Path) -> None:
    options = ("--addr", source.address, "--store-every", "1s")
    with Archiver(folder, *options) as running:
        wait_until(lambda: read_catalog(folder).stored_backup)
        running.stop()
    shutil.rmtree(store)
    source.call("SET", "later", 1)
    with Archiver(folder, *options) as running:
        wait_until(lambda: (store / "changes/index.json").exists())
        running.stop()
    source.call("FLUSHALL")
    restore(ctl, source, folder.with_name("lost"), "--at", "latest")
    assert source.call("GET", "later") == b"1"


@pytest.mark.usefixtures("store")
def test_uploads_that_a_failed_test_left_unchecked_keep_their_local_files(
    ctl: Any, source: Server, folder: Path
) -> None:
    old = back_up(ctl, source, folder, "--store-with", "")
    back_up(ctl, source, folder, "--store-with", "true", "--test-restore", status=1)
    back_up(ctl, source, folder)
    restore(ctl, source, folder / old, "--replace")


@pytest.mark.parametrize("options", [(), ("--store-with", "", "--fetch-with", "")])
def test_files_that_were_moved_back_from_the_store_stay(
    ctl: Any, source: Server, folder: Path, store: Path, options: tuple[str, ...]
) -> None:
    old = back_up(ctl, source, folder)
    (store / old / "shard-00.rdb").rename(folder / old / "shard-00.rdb")
    back_up(ctl, source, folder, *options)
    restore(ctl, source, folder / old, "--replace")


def test_retention_spares_another_backup_of_the_same_name(
    ctl: Any, source: Server, other: Server, folder: Path, store: Path
) -> None:
    """As when the commands lead to the prefix of another cluster with the same schedule."""
    stored = store / back_up(ctl, source, folder)
    shutil.rmtree(stored)
    ctl("backup", str(stored), "--addr", other.address, SHOAL_STORE_WITH="")
    back_up(ctl, source, folder, keep=1)
    ctl("backup", "--verify", str(stored))


@pytest.mark.usefixtures("store")
def test_a_second_series_of_the_cluster_overwrites_no_stored_backup(
    ctl: Any, source: Server, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ctl.backup.execute.schedule.name_at", lambda *_: "2026-07-01T030000Z")
    back_up(ctl, source, folder)
    back_up(ctl, source, folder.with_name("hourly"), status=1)
    ctl("backup", "--verify", str(folder))


def test_a_lost_shard_is_a_loss_though_another_has_taken_its_slots(ctl: Any, folder: Path) -> None:
    with Cluster(shards=2, replicas=0) as cluster:
        kept, lost = map(cluster.primary_of, "ab")
        kept.call("SET", "a", 1)
        lost.call("SET", "b", 1)
        good, node_id = back_up(ctl, kept, folder, keep=1), lost.call("CLUSTER", "MYID")
        lost.kill()
        kept.call("CLUSTER", "FORGET", node_id)
        kept.call("CLUSTER", "ADDSLOTSRANGE", 0, 8191)
        back_up(ctl, kept, folder, keep=1)
    assert good in names(folder)


def test_a_single_backup_hides_no_series(ctl: Any, source: Server, folder: Path) -> None:
    ctl("backup", str(single := folder.with_name("single")), "--addr", source.address)
    source.call("SET", "key", "later")
    back_up(ctl, source, folder)
    shutil.copytree(single, folder, dirs_exist_ok=True)  # earlier releases began a series there
    back_up(ctl, source, folder)
    restore(ctl, source, folder, "--replace")
    assert source.call("GET", "key") == b"later"
    for options in ((), ("--dry-run",)):
        assert "is a single backup" in back_up(ctl, source, single, *options, status=2)


def test_a_backup_without_its_files_does_not_count(ctl: Any, source: Server, folder: Path) -> None:
    good, emptied = (back_up(ctl, source, folder) for _ in range(2))
    (folder / emptied / "shard-00.rdb").unlink()
    back_up(ctl, source, folder, keep=2)
    assert good in names(folder)
    assert "missing" in ctl("backup", "--list", str(folder), status=1)


@pytest.mark.parametrize("option", ["--verify", "--test-restore"])
def test_list_does_not_turn_a_check_off(ctl: Any, source: Server, folder: Path, option: str) -> None:
    (folder / back_up(ctl, source, folder) / "shard-00.rdb").write_bytes(b"")
    ctl("backup", "--list", option, str(folder), status=1)


def test_a_hash_whose_fields_have_expired_deletes_no_key(ctl: Any, source: Server, folder: Path) -> None:
    source.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    source.call("HSETEX", "hash", "PX", 500, "FIELDS", 1, "old", 1)
    back_up(ctl, source, folder)
    source.call("DEBUG", "SET-ACTIVE-EXPIRE", 1)
    wait_until(lambda: not source.call("HGET", "hash", "old"))
    source.call("HSET", "hash", "new", 1)
    restore(ctl, source, folder, "--replace")
    ctl("import", str(next(folder.glob("*/*.rdb"))), "--addr", source.address, "--replace", "--yes")
    assert source.call("HGET", "hash", "new") == b"1"


def become_another_cluster(node: Server) -> None:
    node.call("CLUSTER", "RESET", "HARD")
    node.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    wait_until(lambda: b"cluster_state:ok" in node.call("CLUSTER", "INFO"))


def test_a_restore_writes_only_to_the_cluster_that_was_confirmed(
    ctl: Any, source: Server, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    back_up(ctl, source, folder)
    with Cluster(shards=1, replicas=0) as cluster:
        [node] = cluster.nodes
        monkeypatch.setattr(
            "ctl.backup.commands.restore.confirm", lambda *_, **__: become_another_cluster(node)
        )
        ctl("restore", str(folder), "--addr", node.address, "--replace", status=None)
        assert node.call("DBSIZE") == 0


def test_a_backup_is_not_recorded_on_another_cluster(
    ctl: Any, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def take_and_switch(*arguments: Any) -> Any:
        manifest = await take.take_backup(*arguments)
        become_another_cluster(node)
        return manifest

    with Cluster(shards=1, replicas=0) as cluster:
        [node] = cluster.nodes
        before = node.call("CONFIG", "GET", "cluster-last-backup")
        monkeypatch.setattr("ctl.backup.execute.schedule.take_backup", take_and_switch)
        back_up(ctl, node, folder)
        assert node.call("CONFIG", "GET", "cluster-last-backup") == before


@pytest.mark.slow
def test_a_flush_that_is_read_from_a_promoted_replica_keeps_its_database(ctl: Any, folder: Path) -> None:
    with Cluster(shards=1, replicas=1, config={"cluster-databases": 2}) as cluster:
        primary, [replica] = cluster.primary_of("key"), cluster.replicas_of("key")
        with (
            Archiver(folder, "--addr", primary.address) as running,
            Redis(primary.host, primary.port, db=1) as client,
        ):
            client.set("key", "value")
            running.moment()
            running.stop()
            client.flushdb()
            wait_until(lambda: client.wait(1, 100))
            replica.call("CLUSTER", "FAILOVER", "TAKEOVER")
            wait_until(lambda: primary.call("ROLE")[0] == b"slave")
            running.start()
            running.moment()
        assert "1 key written" in restore(ctl, replica, folder, "--before-flush", "--skip-existing")


@pytest.mark.slow
def test_the_archive_of_a_rebuilt_cluster_names_the_earlier_backups(
    ctl: Any, source: Server, other: Server, folder: Path
) -> None:
    earlier = back_up(ctl, source, folder)
    with Archiver(folder, "--addr", other.address) as running:
        running.stop()
    assert f"another cluster, up to {earlier}" in restore(ctl, other, folder, "--at", "latest")


@pytest.mark.slow
@pytest.mark.usefixtures("store")
def test_a_folder_does_not_hide_the_other_archives_in_its_store(
    ctl: Any, source: Server, folder: Path
) -> None:
    for each in (folder, new := folder.with_name("new")):
        with Archiver(each, "--addr", source.address, "--store-every", "0.5s") as running:
            wait_until(lambda: read_catalog(running.folder).stored_backup)
            running.stop()
    latest = ("--at", "latest", "--replace")
    assert "is not the latest" in restore(ctl, source, folder, *latest, status=1)
    for options in (latest, ("--replace",)):
        assert read_catalog(folder).name in restore(ctl, source, new, *options)


@pytest.mark.parametrize("has_record", [False, True])
def test_a_torn_download_does_not_overwrite_the_stored_backup(
    ctl: Any, source: Server, folder: Path, store: Path, has_record: bool
) -> None:
    old = back_up(ctl, source, folder)
    (folder / old / "shard-00.rdb").write_bytes(b"REDIS")
    if has_record:
        back_up(ctl, source, folder, "--fetch-with", "")
    else:
        (folder / old / "record.json").unlink()
    back_up(ctl, source, folder)
    restore(ctl, source, store / old, "--replace")


def test_a_lost_record_does_not_hide_the_upload(ctl: Any, source: Server, folder: Path, store: Path) -> None:
    old = back_up(ctl, source, folder)
    (folder / old / "record.json").unlink()
    restore(ctl, source, folder / old, "--replace")
    ctl("backup", "--verify", str(folder))
    back_up(ctl, source, folder, keep=1)
    assert not any((store / old).iterdir())


def test_a_link_to_a_backup_is_no_other_backup(ctl: Any, source: Server, folder: Path, store: Path) -> None:
    (folder / "latest").symlink_to(old := back_up(ctl, source, folder))
    options = ("--addr", source.address, "--remove-with", f'rm -f "{store}/$BACKUP_NAME"')
    for keep in "23":
        ctl("backup", str(folder), *options, "--keep-last", keep, status=None)
    restore(ctl, source, folder / old, "--replace")


@pytest.mark.guarantee
@pytest.mark.parametrize("is_stored", [False, True])
def test_after_a_loss_only_an_intact_backup_replaces_the_earlier_ones(
    ctl: Any, source: Server, folder: Path, store: Path, is_stored: bool
) -> None:
    options = () if is_stored else ("--store-with", "")
    oldest, good, damaged = (back_up(ctl, source, folder, *options) for _ in range(3))
    ((store if is_stored else folder) / damaged / "shard-00.rdb").write_bytes(b"")
    source.call("FLUSHALL")
    back_up(ctl, source, folder, *options, keep=2)
    assert names(folder) & {oldest, good} == {good}


@pytest.mark.usefixtures("store")
def test_a_check_that_is_at_fault_does_not_cost_the_tested_backup(
    ctl: Any, source: Server, folder: Path
) -> None:
    tested = back_up(ctl, source, folder, "--test-restore")
    ctl("backup", "--verify", str(folder), "--fetch-with", 'echo access denied >"$BACKUP_FILE"', status=1)
    back_up(ctl, source, folder, keep=1)
    ctl("backup", "--verify", str(folder))
    back_up(ctl, source, folder, keep=1)
    assert tested in names(folder)


@pytest.mark.slow
def test_changes_expire_though_they_outlast_the_retained_backups(source: Server, folder: Path) -> None:
    options = ("--addr", source.address, "--keep-last", 1, "--keep-changes", "3s", "--every", "0.5s")
    with Archiver(folder, *options):
        first = read_catalog(folder).index.starting_points[0]
        wait_until(lambda: read_catalog(folder).first_segment > first.segment)


def test_list_does_not_turn_the_check_of_one_backup_off(ctl: Any, source: Server, folder: Path) -> None:
    backup = folder / back_up(ctl, source, folder)
    (backup / "shard-00.rdb").write_bytes(b"")
    ctl("backup", "--list", "--verify", str(backup), status=1)


def test_retries_add_no_backups_while_the_store_is_down(
    ctl: Any, source: Server, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def wait(*_: object) -> bool:
        counts.append((len(names(folder)), len(list(folder.glob("*/*.rdb")))))
        if len(counts) == 2:
            (folder / "up").touch()
        return len(counts) < 3

    counts: list[tuple[int, int]] = []
    monkeypatch.setattr(BackupLoop, "_wait", wait)
    options = ("--every", "1d", "--store-with", f"test -e {folder}/up")
    ctl("backup", str(folder), "--addr", source.address, *options)
    assert counts == [(1, 1), (1, 1), (2, 0)]


@pytest.mark.parametrize("has_loss", [False, True])
def test_old_backups_that_return_to_a_new_folder_replace_no_later_one(
    ctl: Any, source: Server, folder: Path, has_loss: bool
) -> None:
    lost = folder.with_name("lost")
    old = [back_up(ctl, source, lost) for _ in range(2)][-1]
    wait_until(lambda: not old.startswith(name_at(now_ms(), ())))
    recent = back_up(ctl, source, folder)
    (lost / old).rename(folder / old)
    if has_loss:
        source.call("FLUSHALL")
    back_up(ctl, source, folder, keep=1 if has_loss else 2)
    assert recent in names(folder)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_a_check_by_root_leaves_its_record_to_the_owner(ctl: Any, source: Server, folder: Path) -> None:
    backup = folder / back_up(ctl, source, folder)
    os.chown(backup, 999, 999)
    (backup / "shard-00.rdb").write_bytes(b"")
    ctl("backup", "--verify", str(folder), status=1)
    assert (backup / "record.json").stat().st_uid == 999


@pytest.mark.parametrize(("name", "status"), [("lost+found", 0), ("by-root", 1)])
def test_another_users_directory_stops_no_series(
    ctl: Any, source: Server, folder: Path, monkeypatch: pytest.MonkeyPatch, name: str, status: int
) -> None:
    def stat(path: Any, **options: Any) -> os.stat_result:
        if str(path).startswith(f"{folder / name}/"):
            raise PermissionError(errno.EACCES, "Permission denied")
        return real_stat(path, **options)

    (folder / name).mkdir(parents=True)
    real_stat = os.stat
    monkeypatch.setattr(os, "stat", stat)
    back_up(ctl, source, folder)
    ctl("backup", "--list", str(folder), status=status)
