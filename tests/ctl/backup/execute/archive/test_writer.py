"""The writer through kills, restarts and failing disks."""

import errno
import os
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
import trio

from archive_folders import (
    NO_STORE,
    DirectoryStore,
    advance,
    back_up,
    data_at,
    now,
    restorable,
    restore,
    resync,
)
from ctl.backup.execute.archive.reader import open_archive
from ctl.backup.execute.archive.writer import ArchiveSettings, open_writer
from ctl.backup.plan.backup import BackupError
from ctl.errors import CtlError


def segments(folder: Path) -> list[Path]:
    return sorted(folder.glob("changes*/*.log"))


@pytest.mark.guarantee
@pytest.mark.parametrize("has_store", [False, pytest.param(True, marks=pytest.mark.slow)])
async def test_a_kill_at_any_step_loses_nothing_that_was_flushed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_store: bool
) -> None:
    live, settings = tmp_path / "live", ArchiveSettings(keep_changes_s=1)
    kills: list[tuple[Path, int, int]] = []
    flushed = stored = 0
    states: list[object] = []

    def kill(_: object = None) -> None:
        """Many steps change nothing, and a kill there would repeat an earlier one."""
        state = {path: path.is_file() and path.read_bytes() for path in live.rglob("*")}, flushed, stored
        if state not in states:
            kills.append((shutil.copytree(live, tmp_path / str(len(kills))), flushed, stored))
        states.append(state)

    def after_a_kill(function: Callable[..., None]) -> Callable[..., None]:
        def call(*args: object, **options: object) -> None:
            kill()
            function(*args, **options)

        return call

    live.mkdir()
    monkeypatch.setattr(os, "fsync", lambda _: None)
    with monkeypatch.context() as patch:
        for name in ("fsync", "unlink"):  # there is an fsync on each side of a rename
            patch.setattr(os, name, after_a_kill(getattr(os, name)))
        store = DirectoryStore(root=live / "store", before=kill) if has_store else NO_STORE
        for _ in range(2):
            async with open_writer(live / "folder", store, pytest.fail, settings) as writer:
                await back_up(writer, live / "folder", store)
                flushed = now(writer)
                await resync(writer)
                flushed = now(writer)
                await writer.prune()
            stored = flushed if has_store else 0
    assert len(kills) > 40
    for root, flushed, stored in kills:
        folder, store = root / "folder", DirectoryStore(root=root / "store") if has_store else NO_STORE
        assert not flushed or (await restorable(folder, store))[-1] >= flushed
        assert not stored or (await restorable(root / "lost", store))[-1] >= stored
        warnings: list[str] = []
        async with open_writer(folder, store, warnings.append, settings) as writer:
            await advance(writer)
            assert not flushed or now(writer) in await restorable(folder, store)
            await back_up(writer, folder, store)
            await advance(writer)
            await writer.prune()
        assert all("may still be in the store" in each for each in warnings)
        assert await restorable(root / "lost" if has_store else folder, store) == [
            now(writer) - 1,
            now(writer),
        ]
        assert len(segments(folder) + segments(root / "store")) == 3
        assert not [*root.glob("*/changes*/resync-*"), *folder.glob("changes/.*")]


async def killed_archive(tmp_path: Path) -> Path:
    """Seconds 2 to 4 are in the open segment."""
    async with open_writer(tmp_path / "live", NO_STORE, pytest.fail) as writer:
        await back_up(writer, tmp_path / "live")
        await advance(writer, 3)
        return shutil.copytree(tmp_path / "live", tmp_path / "killed")


async def test_a_torn_tail_is_dropped_silently(tmp_path: Path) -> None:
    folder = await killed_archive(tmp_path)
    tail = segments(folder)[-1]
    tail.write_bytes(tail.read_bytes()[:-25])
    assert await restorable(folder) == [1, 2, 3]
    async with open_writer(folder, NO_STORE, pytest.fail) as writer:
        assert writer.archived_until_ms == 3000
        await advance(writer, 2)
    assert await restorable(folder) == [1, 2, 3, 4, 5]


async def test_damage_in_the_open_segment_is_reported_and_kept(tmp_path: Path) -> None:
    folder, warnings = await killed_archive(tmp_path), list[str]()
    data = bytearray(segments(folder)[-1].read_bytes())
    data[-70] ^= 1
    segments(folder)[-1].write_bytes(data)
    assert await restorable(folder) == [1, 2]
    async with open_archive(folder, NO_STORE) as archive:
        with pytest.raises(BackupError, match="damaged at byte"):
            _ = [each async for each in archive.records(archive.index.starting_points[0])]
    async with open_writer(folder, NO_STORE, warnings.append) as writer:
        await resync(writer)
    assert "damaged at byte" in warnings[0]
    assert [each.read_bytes() for each in (folder / "changes").glob("*.damaged-*")] == [data]
    assert await restorable(folder) == [1, 2, 4]


async def test_nothing_is_written_after_a_failed_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(_: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    async with open_writer(tmp_path, NO_STORE, pytest.fail) as writer:
        await back_up(writer, tmp_path)
        for fsync in (full, os.fsync):
            monkeypatch.setattr(os, "fsync", fsync)
            with pytest.raises(CtlError, match="no space left"):
                await advance(writer)
        assert writer.archived_until_ms == 1000
    assert await restorable(tmp_path) == [1, 2]


async def test_a_removed_archive_stops_the_writer(tmp_path: Path) -> None:
    async with open_writer(tmp_path, NO_STORE, pytest.fail) as writer:
        shutil.rmtree(tmp_path / "changes")
        with pytest.raises(CtlError, match="cannot write"):
            await advance(writer)


async def test_a_folder_has_one_archiver(tmp_path: Path) -> None:
    async with open_writer(tmp_path, NO_STORE, pytest.fail):
        with pytest.raises(CtlError, match=f"process {os.getpid()} on .* is archiving changes"):
            await open_writer(tmp_path, NO_STORE, pytest.fail).__aenter__()


@pytest.mark.parametrize("problem", ["is missing", "is older"])
async def test_an_archive_is_not_continued_without_its_index(tmp_path: Path, problem: str) -> None:
    old, folder = await killed_archive(tmp_path), tmp_path / "live"
    async with open_writer(folder, NO_STORE, pytest.fail) as writer:
        await advance(writer)
    for copy in folder.glob("changes/index*.json"):
        copy.unlink()
    if problem == "is older":
        shutil.copy(old / "changes/index.json", folder / "changes")
    for opening in (open_writer(folder, NO_STORE, pytest.fail), open_archive(folder, NO_STORE)):
        with pytest.raises(BackupError, match=problem):
            await opening.__aenter__()


async def test_a_damaged_index_is_replaced_by_its_spare(tmp_path: Path) -> None:
    folder, warnings = await killed_archive(tmp_path), list[str]()
    (folder / "changes/index.json").write_text("{")
    assert await restorable(folder) == [1, 2, 3, 4]
    async with open_writer(folder, NO_STORE, warnings.append):
        (folder / "changes/index-spare.json").unlink()
        assert await restorable(folder) == [1, 2, 3, 4]
    assert "index.json is damaged" in warnings[0]


async def test_a_reader_waits_for_the_present(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ctl.backup.execute.archive.reader.CATCH_UP_S", 600)
    async with open_writer(tmp_path, NO_STORE, pytest.fail) as writer:
        await back_up(writer, tmp_path)
        monkeypatch.setattr(trio, "sleep_until", lambda _: advance(writer))
        for now_ms, last_ms in ((10**9, 1000), (2500, 3000)):  # the first is too far behind to wait for
            async with open_archive(tmp_path, NO_STORE, now_ms) as archive:
                assert archive.index.periods[-1].last_ms == last_ms


async def test_files_are_private(tmp_path: Path) -> None:
    folder = tmp_path / "folder"
    async with open_writer(folder, NO_STORE, pytest.fail) as writer:
        await resync(writer)
    assert {each.stat().st_mode & 0o077 for each in [folder, *folder.rglob("*")]} == {0}


async def test_writing_sealing_uploading_and_reading_can_overlap(tmp_path: Path) -> None:
    folder, store = tmp_path / "folder", DirectoryStore(root=tmp_path / "store")
    settings = ArchiveSettings(store_every_s=0.001, segment_bytes=200)

    async def read() -> None:
        while True:
            async with open_archive(folder, store) as archive:
                second = archive.index.periods[-1].last_ms // 1000
                assert not archive.index.damage
                assert await restore(archive, second) == data_at(second)

    async with open_writer(folder, store, pytest.fail, settings) as writer, trio.open_nursery() as nursery:
        await back_up(writer, folder, store)
        nursery.start_soon(writer.upload_forever)
        nursery.start_soon(read)
        for _ in range(40):
            await advance(writer)
        nursery.cancel_scope.cancel()
    assert len(segments(store.root)) > 8
    assert await restorable(tmp_path / "lost", store) == list(range(1, 42))
