"""Backups and changes are removed so that what is left can be restored."""

from pathlib import Path

import pytest

from archive_folders import (
    NO_STORE,
    DirectoryStore,
    advance,
    back_up,
    backup_at,
    checkpoint,
    restorable,
    save_backup,
)
from ctl.backup.execute import schedule
from ctl.backup.execute.archive.reader import open_archive
from ctl.backup.execute.archive.writer import ArchiveSettings, open_writer
from ctl.backup.execute.series import read_all, remove, write_record
from ctl.backup.execute.store import ObjectStore
from ctl.backup.plan.archive.index import StartingPoint
from ctl.backup.plan.archive.lineage import Lineage
from ctl.backup.plan.archive.times import parse_time
from ctl.backup.plan.backup import BackupError
from ctl.backup.plan.series import BackupStatus, Retention, ScheduleResult, series_of


@pytest.fixture
async def folder(tmp_path: Path) -> Path:
    """Seconds 1 to 6, with backups at 1, 3 and 5."""
    async with open_writer(tmp_path, NO_STORE, pytest.fail) as writer:
        for _ in range(3):
            await back_up(writer, tmp_path)
            await advance(writer)
    return tmp_path


async def keep_last(
    folder: Path, count: int, store: ObjectStore = NO_STORE, keep_changes_s: float | None = None
) -> ScheduleResult:
    series = series_of(read_all(folder)[0], ["node"])
    result = ScheduleResult(series[0].name, series[0].manifest)
    settings = schedule.Schedule(folder, Retention(count), store, None, 0, keep_changes_s)
    result.removed = await schedule.remove_old(series, settings, result.notes.append)
    result.kept = len(series) - len(result.removed)
    return result


def first_segment(folder: Path) -> int:
    return int(min(folder.glob("changes/*.log")).stem)


async def test_a_plain_schedule_prunes_a_stopped_archive_but_spares_its_last_backup(folder: Path) -> None:
    save_backup(folder, 9)
    result = await keep_last(folder, 1)
    assert (result.removed, result.kept) == ([backup_at(1), backup_at(3)], 2)
    assert f"{backup_at(5)} is kept" in result.notes[0]
    assert (await restorable(folder), first_segment(folder)) == ([5, 6], 5)


async def test_a_running_archiver_prunes_after_a_plain_schedule(folder: Path) -> None:
    async with open_writer(folder, NO_STORE, pytest.fail) as writer:
        await keep_last(folder, 2)
        assert (await restorable(folder), first_segment(folder)) == ([3, 4, 5, 6], 1)
        await writer.prune()
        await advance(writer)
    assert (await restorable(folder), first_segment(folder)) == ([3, 4, 5, 6, 7], 3)


async def test_a_backup_stays_until_the_stored_index_knows_a_later_one(tmp_path: Path) -> None:
    folder, store = tmp_path / "folder", DirectoryStore(root=tmp_path / "store")
    async with open_writer(folder, store, pytest.fail) as writer:
        await back_up(writer, folder, store)
        await writer.upload()
        await back_up(writer, folder, store)
        assert not (await keep_last(folder, 1, store)).removed
        await writer.upload()
        assert (await keep_last(folder, 1, store)).removed == [backup_at(1)]


@pytest.mark.parametrize(("keep_s", "first"), [(1, 5), (2, 3), (3, 3), (4, 1), (99, 1)])
async def test_keep_changes_keeps_at_least_that_much(folder: Path, keep_s: int, first: int) -> None:
    async with open_writer(folder, NO_STORE, pytest.fail, ArchiveSettings(keep_s)) as writer:
        await writer.prune()
    assert (await restorable(folder), first_segment(folder)) == (list(range(first, 7)), first)


@pytest.mark.parametrize(("keep_s", "first"), [(1, 5), (2, 3), (4, 1), (99, 1)])
async def test_keep_changes_keeps_its_backup_and_the_next(folder: Path, keep_s: int, first: int) -> None:
    await keep_last(folder, 1, keep_changes_s=keep_s)
    assert await restorable(folder) == list(range(first, 7))
    assert {each.name for each in read_all(folder)[0]} == {backup_at(each) for each in range(first, 6, 2)}


async def test_keep_changes_keeps_no_further_backup(folder: Path) -> None:
    async with open_writer(folder, NO_STORE, pytest.fail) as writer:
        await back_up(writer, folder)
    assert (await keep_last(folder, 1, keep_changes_s=99)).removed == [backup_at(5)]


async def test_a_damaged_backup_replaces_no_changes(folder: Path) -> None:
    (folder / backup_at(5) / "shard-00.rdb").write_bytes(b"wrong")
    async with open_writer(folder, NO_STORE, print, ArchiveSettings(1)) as writer:
        await writer.prune()
    assert await restorable(folder) == [3, 4, 5, 6]


async def test_an_earlier_backup_stands_in_for_removed_and_failed_ones(folder: Path) -> None:
    remove(folder / backup_at(3))
    (folder / backup_at(5) / "shard-00.rdb").write_bytes(b"wrong")
    write_record(folder / backup_at(5), BackupStatus(failure="a key differs"))
    save_backup(folder, 9)
    async with open_writer(folder, NO_STORE, pytest.fail, ArchiveSettings(1)) as writer:
        await writer.prune()
    assert await restorable(folder) == [1, 2, 3, 4, 5, 6]
    assert (await keep_last(folder, 1)).removed == [backup_at(5)]
    remove(folder / backup_at(1))
    assert await restorable(folder) == []


async def test_no_backup_stands_in_for_one_that_closed_a_gap(folder: Path) -> None:
    async with open_writer(folder, NO_STORE, pytest.fail) as writer:
        segment, saved = await writer.seal(), save_backup(folder, 9)
        writer.append(checkpoint(9, "changes were missed"))
        await writer.add_starting_point(
            StartingPoint(saved.name, segment, 9000), Lineage(saved.manifest.shards)
        )
        await advance(writer)
        assert await restorable(folder) == [1, 2, 3, 4, 5, 6, 9, 10]
        remove(folder / saved.name)
        assert await restorable(folder) == [1, 2, 3, 4, 5, 6]
        async with open_archive(folder, NO_STORE) as archive:
            with pytest.raises(BackupError, match=f"{backup_at(9)} is missing"):
                parse_time("latest", 0, archive.index)
        await back_up(writer, folder)
    assert await restorable(folder) == [1, 2, 3, 4, 5, 6, 11]


async def test_a_repaired_backup_still_has_its_changes(folder: Path) -> None:
    write_record(folder / backup_at(1), BackupStatus(failure="cannot read it"))
    async with open_writer(folder, NO_STORE, pytest.fail) as writer:
        await writer.prune()
    assert await restorable(folder) == [3, 4, 5, 6]
    write_record(folder / backup_at(1), BackupStatus())
    assert await restorable(folder) == [1, 2, 3, 4, 5, 6]


async def test_a_clock_that_is_ahead_does_not_shorten_daily_retention(folder: Path) -> None:
    settings = schedule.Schedule(folder, Retention(daily=7), NO_STORE, None, 0)
    await schedule.remove_old(series_of(read_all(folder)[0], ["node"]), settings, print)
    assert await restorable(folder) == [1, 2, 3, 4, 5, 6]


@pytest.mark.parametrize("count", [1, 9])
@pytest.mark.parametrize("is_stored", [False, True])
async def test_the_kept_changes_start_from_an_intact_backup(
    tmp_path: Path, is_stored: bool, count: int
) -> None:
    folder, root = tmp_path / "folder", tmp_path / "store"
    store = DirectoryStore(root=root) if is_stored else NO_STORE
    async with open_writer(folder, store, pytest.fail) as writer:
        for _ in range(3):
            await back_up(writer, folder, store)
            await advance(writer)
    ((root if is_stored else folder) / backup_at(3) / "shard-00.rdb").write_bytes(b"wrong")
    await keep_last(folder, count, store, keep_changes_s=2)
    assert await restorable(folder, store) == [1, 2, 3, 4, 5, 6]
