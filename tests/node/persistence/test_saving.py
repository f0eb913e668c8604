"""Saving: what is saved when, and that nothing is lost when it fails."""

import math
import os
import random
import resource
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import trio

from contexts import make_context
from gossip.slots import key_slot
from held_snapshots import HELD_US, occupy
from info_fields import info_fields
from node.base.state import StateFlag
from node.config import table as directives
from node.config.special_kinds import SavePoint
from node.dataset.changes import Changes
from node.dataset.database import Database, Policy
from node.observe.log import Log
from node.persistence import saving as module
from node.persistence.files import InUseError
from node.persistence.rdb_loader import RdbFile, RdbLoader
from node.persistence.saving import SaveError, SnapshotSaver
from node.persistence.snapshot import Snapshots, StreamPosition
from waiting import wait_until_async


class Bench:
    """A database and what saves it, in a directory."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        context = make_context()
        self.config, self.server_state, self.changes = context.config, context.server_state, context.changes
        self.config.store(directives.DIR, str(directory))
        self.database = context.databases[0]
        self.snapshots = Snapshots(context, functions=list, usage=lambda: None)
        self.saving = SnapshotSaver(
            context,
            run_id="a" * 40,
            snapshots=self.snapshots,
            position=lambda: None,
            lineage=lambda _is_final: b"",
            is_replica=lambda: False,
            has_other_copy=lambda: False,
            is_data_dropped=lambda: False,
            die=pytest.fail,
        )

    def set(self, directive: bytes, value: bytes) -> None:
        self.config.set_many([(directive, value)], allow_protected=True, is_loading=False)

    def put(self, key: bytes, value: bytes) -> None:
        self.database.put(key, key_slot(key), value)
        self.changes.total += 1

    def saved(self, name: str = "dump.rdb") -> dict[bytes, object]:
        """What the file holds."""
        database = Database(0, Changes(), Policy())
        RdbFile(str(self.directory / name), Log()).load_now(RdbLoader([database], now_ms=None))
        return {key: value for part in database.slots for key, value in (part or {}).items()}

    def files(self) -> list[str]:
        return sorted(name for name in os.listdir(self.directory) if not name.startswith("."))

    def reported(self) -> dict[str, object]:
        return info_fields(self.saving.info(), self.saving.info_current())

    async def hold_a_save(self) -> None:
        self.put(b"held", b"v")
        self.set(b"rdb-key-save-delay", HELD_US.encode())
        self.saving.save_in_background()
        await wait_until_async(lambda: any(self.directory.glob("temp-*")))

    async def save_ends(self) -> None:
        await wait_until_async(lambda: not self.snapshots.kind)


@pytest.fixture
def bench(tmp_path: Path) -> Iterator[Bench]:
    bench = Bench(tmp_path)
    yield bench
    bench.saving.close()


@pytest.fixture
async def running(bench: Bench, nursery: trio.Nursery) -> Bench:
    nursery.start_soon(bench.snapshots.run)
    nursery.start_soon(bench.saving.run)
    await trio.testing.wait_all_tasks_blocked()
    return bench


@contextmanager
def full_disk(size: int = 50_000) -> Iterator[None]:
    """No file may grow beyond `size` bytes."""
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)


NOISE = random.Random(1).randbytes(100_000)  # more than a full disk takes, however it is compressed

# In the foreground


def test_save(bench: Bench) -> None:
    bench.put(b"k", b"v")
    assert bench.reported()["rdb_changes_since_last_save"] == 1
    bench.saving.save_now()
    assert bench.saved() == {b"k": b"v"}
    assert bench.files() == ["dump.rdb"]
    assert bench.reported()["rdb_changes_since_last_save"] == 0
    assert bench.reported()["rdb_saves"] == 1


def test_the_position_of_the_stream_and_functions_are_in_the_file(bench: Bench) -> None:
    bench.saving.position = lambda: StreamPosition(1, b"b" * 40, 9)
    bench.snapshots.functions = lambda: [b"#!lua"]
    bench.saving.save_now()
    loader = RdbLoader([bench.database], now_ms=None)
    RdbFile(bench.saving.path, Log()).load_now(loader)
    assert loader.position() == StreamPosition(1, b"b" * 40, 9)
    assert loader.functions == [b"#!lua"]


def test_file_and_directory_are_those_configured_now(bench: Bench, tmp_path: Path) -> None:
    (tmp_path / "sub").mkdir()
    bench.set(b"dbfilename", b"other.rdb")
    bench.saving.save_now()
    assert bench.files() == ["other.rdb", "sub"]
    bench.config.store(directives.DIR, str(tmp_path / "sub"))
    bench.saving.save_now()
    assert sorted(os.listdir(tmp_path / "sub")) == [".other.rdb.lock", "other.rdb"]


def test_a_save_that_fails_leaves_the_old_file(bench: Bench) -> None:
    bench.put(b"k", b"v")
    bench.saving.save_now()
    bench.put(b"big", NOISE)
    with full_disk(), pytest.raises(SaveError, match="File too large"):
        bench.saving.save_now()
    assert bench.saved() == {b"k": b"v"}
    assert bench.files() == ["dump.rdb"]
    assert bench.reported()["rdb_changes_since_last_save"] == 1


def test_without_rdbchecksum_there_is_none(bench: Bench) -> None:
    bench.config.store(directives.RDBCHECKSUM, False)
    bench.saving.save_now()
    assert Path(bench.saving.path).read_bytes()[-8:] == bytes(8)


# Two processes


def test_a_second_process_is_refused(bench: Bench, tmp_path: Path) -> None:
    bench.saving.prepare()
    second = Bench(tmp_path)
    with pytest.raises(InUseError, match=r"dump\.rdb"):
        second.saving.prepare()
    with pytest.raises(SaveError, match="Another process"):
        second.saving.save_now()
    second.config.store(directives.DBFILENAME, "second.rdb")
    second.saving.save_now()
    second.saving.close()


def test_a_node_that_saves_nothing_takes_no_lock(bench: Bench, tmp_path: Path) -> None:
    bench.set(b"save", b"")
    bench.saving.prepare()
    assert os.listdir(tmp_path) == []


def test_the_next_process_removes_what_a_killed_one_left(bench: Bench, tmp_path: Path) -> None:
    (tmp_path / "temp-dump.rdb-77").write_bytes(b"half")
    bench.saving.prepare()
    assert bench.files() == []


# In the background


async def test_bgsave_saves_the_moment_it_was_asked_for(running: Bench) -> None:
    for n in range(5000):
        running.put(b"%d" % n, b"old")
    running.saving.save_in_background()
    assert running.reported()["rdb_bgsave_in_progress"] == 1
    assert running.reported()["current_save_keys_total"] == 5000
    running.put(b"1", b"new")
    await running.save_ends()
    assert set(running.saved().values()) == {b"old"}
    reported = running.reported()
    assert reported["rdb_last_bgsave_status"] == "ok"
    assert reported["rdb_changes_since_last_save"] == 1
    assert isinstance(reported["rdb_last_cow_size"], int)
    assert reported["rdb_last_cow_size"] > 0
    assert (reported["rdb_bgsave_in_progress"], reported["current_save_keys_total"]) == (0, 0)
    assert running.files() == ["dump.rdb"]


async def test_strings_are_compressed_if_so_configured(running: Bench) -> None:
    running.put(b"k", b"text and text and " * 500)
    sizes = []
    for wanted in (b"yes", b"no"):
        running.set(b"rdbcompression", wanted)
        running.saving.save_in_background()
        await running.save_ends()
        sizes.append(os.path.getsize(running.saving.path))
        assert running.saved() == {b"k": b"text and text and " * 500}
    assert sizes[0] < 1000 < 9000 < sizes[1]


async def test_a_failed_snapshot_is_a_failed_save_and_leaves_the_old_file(running: Bench) -> None:
    running.put(b"k", b"v")
    running.saving.save_now()
    await running.hold_a_save()
    running.snapshots.current._stop("for a test")
    await running.save_ends()
    assert running.reported()["rdb_last_bgsave_status"] == "err"
    assert StateFlag.SAVE_FAILED in running.server_state
    await wait_until_async(lambda: running.files() == ["dump.rdb"])
    assert running.saved() == {b"k": b"v"}


async def test_a_full_disk_stops_writes_until_a_save_succeeds(
    running: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    running.put(b"k", NOISE)
    running.set(b"rdbcompression", b"no")
    with full_disk():
        running.saving.save_in_background()
        await running.save_ends()
    assert StateFlag.SAVE_FAILED in running.server_state
    assert running.files() == []
    running.set(b"stop-writes-on-bgsave-error", b"no")
    assert StateFlag.SAVE_FAILED not in running.server_state
    running.set(b"stop-writes-on-bgsave-error", b"yes")
    running.set(b"save", b"")
    assert StateFlag.SAVE_FAILED not in running.server_state  # who asked for no saves has no use for them
    running.set(b"save", b"100 1")
    assert StateFlag.SAVE_FAILED in running.server_state
    running.saving.scheduled = True
    running.saving.tick()
    assert not running.snapshots.kind, "not again so soon"
    now_s = time.monotonic() + module.RETRY_DELAY_S
    monkeypatch.setattr(module.time, "monotonic", lambda: now_s)
    running.saving.tick()
    await running.save_ends()
    assert StateFlag.SAVE_FAILED not in running.server_state
    assert running.reported()["rdb_last_bgsave_status"] == "ok"
    assert running.saved() == {b"k": NOISE}


async def test_a_cancelled_save_is_no_failure_and_leaves_no_file(running: Bench) -> None:
    await running.hold_a_save()
    running.saving.cancel("a test")
    running.saving.save_in_background()  # at once
    running.set(b"rdb-key-save-delay", b"0")
    await running.save_ends()
    assert running.reported()["rdb_last_bgsave_status"] == "ok"
    assert running.saved() == {b"held": b"v"}
    await wait_until_async(lambda: running.files() == ["dump.rdb"])


async def test_a_save_fails_if_no_thread_can_start(running: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    def start(_thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", start)
    running.saving.save_in_background()
    await running.save_ends()
    assert running.reported()["rdb_last_bgsave_status"] == "err"


# When


@pytest.mark.parametrize(
    ("points", "changes", "since_s", "due"),
    [
        ("60 10", 9, 100, False),
        ("60 10", 10, 59, False),
        ("60 10", 10, 62, True),
        ("3600 1 60 10", 1, 100, False),
        ("3600 1 60 10", 1, 3602, True),
        ("", 1000, 100_000, False),
        ("0 0", 0, 100, False),
    ],
)
async def test_save_points(
    running: Bench, points: str, changes: int, since_s: int, due: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """So many changes and more than so many seconds since the last save."""
    args = [int(arg) for arg in points.split()]
    running.config.store(
        directives.SAVE, tuple(SavePoint(*pair) for pair in zip(args[::2], args[1::2], strict=True))
    )
    running.changes.total += changes
    now_s = time.monotonic()
    monkeypatch.setattr(module.time, "monotonic", lambda: now_s)
    running.saving._saved_s = now_s - since_s
    running.saving.tick()
    assert bool(running.snapshots.kind) == due
    await running.save_ends()


async def test_a_scheduled_save_begins_when_the_other_snapshot_has_ended(running: Bench) -> None:
    occupy(running.snapshots, "aof")
    running.saving.scheduled = True
    running.saving.tick()
    running.snapshots.current.close()
    assert running.files() == []
    running.saving.tick()
    assert running.snapshots.kind == "rdb"
    await running.save_ends()
    assert running.files() == ["dump.rdb"]


def test_the_next_save_point_is_known(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    bench.saving._saved_s = 1000.0
    monkeypatch.setattr(module.time, "monotonic", lambda: 1010.0)
    bench.set(b"save", b"60 2 300 1 1 100")
    assert bench.saving.due_in_s() == math.inf
    bench.put(b"a", b"x")
    assert bench.saving.due_in_s() == 290
    bench.put(b"b", b"x")
    assert bench.saving.due_in_s() == 50


async def test_nothing_is_saved_by_itself_while_data_are_loaded(running: Bench) -> None:
    running.server_state.set(StateFlag.LOADING, True)
    running.saving.scheduled = True
    running.saving.tick()
    assert not running.snapshots.kind


# At the end


@pytest.mark.parametrize(
    ("points", "wanted", "saves"),
    [(b"60 1", None, True), (b"", None, False), (b"60 1", False, False), (b"", True, True)],
)
def test_the_last_save(bench: Bench, points: bytes, wanted: bool | None, saves: bool) -> None:
    bench.set(b"save", points)
    bench.saving.save_last(wanted)
    assert bench.files() == (["dump.rdb"] if saves else [])


def test_a_last_save_that_fails_is_reported(bench: Bench) -> None:
    bench.put(b"k", NOISE)
    with full_disk(), pytest.raises(SaveError):
        bench.saving.save_last(True)


async def test_the_last_save_cancels_a_background_save(running: Bench) -> None:
    await running.hold_a_save()
    running.put(b"held", b"new")
    running.saving.save_last(True)
    assert not running.snapshots.kind
    running.saving.close()
    assert running.saved() == {b"held": b"new"}
    assert running.files() == ["dump.rdb"]


async def test_flushing_all_empties_the_file_too(running: Bench) -> None:
    bench = running
    bench.put(b"k", b"v")
    bench.saving.save_now()
    bench.database.clear()
    bench.saving.flushed()
    assert bench.saved() == {}
    bench.set(b"save", b"")
    bench.put(b"k", b"v")
    bench.saving.save_now()
    bench.saving.flushed()
    assert bench.saved() == {b"k": b"v"}


# A replica that cannot save


class EndError(Exception):
    """The process would have ended."""


@pytest.fixture
def replica(bench: Bench) -> Bench:
    """Whose last snapshot has failed."""

    def die(why: str) -> None:
        raise EndError(why)

    bench.saving.is_replica, bench.saving.die = lambda: True, die
    bench.saving._fail("Background saving error")
    assert StateFlag.SAVE_FAILED in bench.server_state
    return bench


def test_it_ends_with_the_next_write_of_its_primary(replica: Bench) -> None:
    """It cannot refuse what its primary wrote, and was told to keep it. A failure alone is no reason."""
    for _ in range(3):
        replica.saving.tick()
    replica.put(b"k", b"v")
    with pytest.raises(EndError, match="Replica was unable to write command to disk"):
        replica.saving.tick()


def test_it_continues_if_configured_to_and_logs_that_periodically(
    replica: Bench, capfd: pytest.CaptureFixture[str]
) -> None:
    replica.set(b"replica-ignore-disk-write-errors", b"yes")
    for _ in range(3):
        replica.put(b"k", b"v")
        replica.saving.tick()
    assert capfd.readouterr().out.count("unable to write to disk") == 1


def test_writes_made_while_errors_were_ignored_do_not_end_the_node(replica: Bench) -> None:
    replica.set(b"replica-ignore-disk-write-errors", b"yes")
    replica.put(b"k", b"v")
    replica.set(b"replica-ignore-disk-write-errors", b"no")
    replica.saving.tick()


def test_a_primary_refuses_instead(replica: Bench) -> None:
    replica.saving.is_replica = lambda: False
    replica.put(b"k", b"v")
    replica.saving.tick()


def test_snapshots_that_need_not_succeed_end_nothing(replica: Bench) -> None:
    """stop-writes-on-bgsave-error no."""
    replica.set(b"stop-writes-on-bgsave-error", b"no")
    replica.put(b"k", b"v")
    replica.saving.tick()
