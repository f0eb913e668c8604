"""A background snapshot has the data of its start, and bounded buffers."""

import random
import threading
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing

from contexts import make_context
from node.config.table import DIR
from node.context import NodeContext
from node.dataset.database import Database
from node.formats.rdb.file import Key, RdbReader
from node.persistence import background
from node.persistence.background import Snapshot, SnapshotError
from node.persistence.snapshot import Snapshots
from node.persistence.spill_file import SpillFile

FOR_EVER_US = 1 << 30


@pytest.fixture
def context(tmp_path: Path) -> NodeContext:
    made = make_context()
    made.config.store(DIR, str(tmp_path))
    return made


@pytest.fixture
async def snapshots(context: NodeContext, nursery: trio.Nursery) -> Snapshots:
    made = Snapshots(context, functions=list, usage=lambda: None)
    nursery.start_soon(made.run)
    return made


def fill(database: Database, numbers: range, value: bytes) -> None:
    """All in one slot, so that its table has several buckets."""
    for number in numbers:
        database.put(b"{a}%d" % number, database.key_slot(b"a"), value)


def keys_in(file: bytes) -> list[tuple[Any, ...]]:
    reader = RdbReader()
    items = [*reader.feed(file), *reader.close()]
    return sorted((item.db, item.key, item.value) for item in items if type(item) is Key)


def keys_now(snapshots: Snapshots) -> list[tuple[Any, ...]]:
    return keys_in(b"".join(snapshots.at_once(snapshots.rdb())))


async def keys_read(snapshot: Snapshot) -> list[tuple[Any, ...]]:
    pieces = []
    with closing(snapshot):
        while piece := await snapshot.read():
            pieces.append(piece)
    return keys_in(b"".join(pieces))


@pytest.mark.costly
@pytest.mark.parametrize("seed", range(4))
async def test_tables_may_grow_shrink_and_move_between_any_two_steps(
    context: NodeContext, snapshots: Snapshots, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    monkeypatch.setattr(background, "SLICE_S", 0)
    rng, databases = random.Random(seed), context.databases[:2]
    slot = databases[0].key_slot(b"a")
    for database in databases:
        fill(database, range(3000), b"old")
        fill(database, range(0, 3000, 1000), rng.randbytes(1_100_000))

    def change() -> None:
        database, choice, first = rng.choice(databases), rng.random(), rng.randrange(3000)
        if choice < 0.01:
            fill(database, range(3000, 9000), b"more")
        elif choice < 0.02:
            for number in range(first, 9000):
                database.free(b"{a}%d" % number, slot, 0)
        elif choice < 0.03:
            databases[0].swap_contents(databases[1])
        elif choice < 0.032:
            database.clear()
        else:
            fill(database, range(first, first + 3), b"new")

    snapshots.on_progress.append(change)
    for _ in range(2):
        assert keys_now(snapshots) == await keys_read(snapshots.start("test", snapshots.rdb()))
    for database in databases:
        database.check()


async def test_a_snapshot_may_start_as_soon_as_one_is_cancelled(
    context: NodeContext, snapshots: Snapshots
) -> None:
    fill(context.databases[0], range(3000), b"old")
    cancelled = snapshots.start("test", snapshots.rdb())
    fill(context.databases[0], range(1000), b"new")
    cancelled.close()
    fill(context.databases[0], range(2000, 4000), b"newer")
    assert keys_now(snapshots) == await keys_read(snapshots.start("test", snapshots.rdb()))
    with pytest.raises(SnapshotError, match="cancelled"):
        await cancelled.read()


async def test_a_blocking_snapshot_does_not_disturb_a_running_one(
    context: NodeContext, snapshots: Snapshots
) -> None:
    fill(context.databases[0], range(2), b"old")
    running = snapshots.start("test", snapshots.rdb())
    fill(context.databases[0], range(1), b"new")
    assert keys_now(snapshots) == [(0, b"{a}0", b"new"), (0, b"{a}1", b"old")]
    assert await keys_read(running) == [(0, b"{a}0", b"old"), (0, b"{a}1", b"old")]


@pytest.fixture
def overwritten(context: NodeContext, snapshots: Snapshots) -> Any:
    """Starts a snapshot that nobody reads yet, and forces 20 MB out of it."""

    def start() -> Snapshot:
        fill(context.databases[0], range(2000), b"x" * 10_000)
        snapshot = snapshots.start("test", snapshots.rdb())
        fill(context.databases[0], range(2000), b"new")
        return snapshot

    return start


async def until_buffered(snapshot: Snapshot, bytes_max: int) -> None:
    with trio.fail_after(60):
        while not snapshot.peak_bytes or snapshot.buffered_bytes > bytes_max:
            await trio.lowlevel.checkpoint()


async def test_what_writes_force_out_waits_on_disk(overwritten: Any) -> None:
    snapshot = overwritten()
    await until_buffered(snapshot, background.SPILL_BYTES)
    assert [value for _, _, value in await keys_read(snapshot)] == [b"x" * 10_000] * 2000


async def test_a_snapshot_fails_if_it_needs_the_disk_and_cannot_write(
    overwritten: Any, tmp_path: Path
) -> None:
    tmp_path.rmdir()
    snapshot = overwritten()
    await until_buffered(snapshot, 0)
    with pytest.raises(SnapshotError, match=f"cannot buffer the snapshot in {tmp_path}: No such file"):
        await keys_read(snapshot)


async def test_a_snapshot_fails_if_the_disk_is_stuck(
    overwritten: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    released = threading.Event()
    monkeypatch.setattr(SpillFile, "_write", lambda *_: released.wait(60))
    monkeypatch.setattr(background, "FULL_TIMEOUT_S", 0.01)
    monkeypatch.setattr(background, "FULL_SHARE", 0)
    snapshot = overwritten()
    await until_buffered(snapshot, 0)
    released.set()
    with pytest.raises(SnapshotError, match="the disk has taken nothing"):
        await keys_read(snapshot)


async def test_a_pause_of_the_process_is_not_taken_for_a_stuck_disk(
    overwritten: Any, monkeypatch: pytest.MonkeyPatch, mock_clock: trio.testing.MockClock
) -> None:
    released, write = threading.Event(), SpillFile._write
    monkeypatch.setattr(SpillFile, "_write", lambda *args: released.wait(60) and write(*args))
    monkeypatch.setattr(background, "FULL_SHARE", 0)
    snapshot = overwritten()
    for _ in range(3):
        mock_clock.jump(100)
        await trio.testing.wait_all_tasks_blocked()
    released.set()
    mock_clock.rate = 1
    assert len(await keys_read(snapshot)) == 2000


async def test_a_delay_holds_a_snapshot_open_even_if_writes_force_out_all_keys(
    context: NodeContext, snapshots: Snapshots, autojump_clock: Any
) -> None:
    fill(context.databases[0], range(1), b"old")
    snapshots.key_delay_us = FOR_EVER_US
    snapshot = snapshots.start("test", snapshots.rdb())
    fill(context.databases[0], range(1), b"new")
    file = b""
    with trio.move_on_after(1) as held:
        while piece := await snapshot.read():
            file += piece
    assert held.cancelled_caught
    snapshots.key_delay_us = 0
    while piece := await snapshot.read():
        file += piece
    assert keys_in(file) == [(0, b"{a}0", b"old")]
