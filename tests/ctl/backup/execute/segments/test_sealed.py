"""Segments on their way into a store, and out of it."""

import errno
import itertools
import json
import shutil
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from archive_folders import (
    DirectoryStore,
    advance,
    back_up,
    restorable,
    resync,
)
from ctl.backup.execute.archive.reader import open_archive
from ctl.backup.execute.archive.writer import ArchiveSettings, open_writer
from ctl.backup.execute.segments.retention import prune_stopped_archive
from ctl.backup.execute.series import read_all
from ctl.changes.plan.change_file import checksum_of
from ctl.errors import CtlError, UsageError
from waiting import wait_until_async


async def test_a_failing_store_is_reported_and_retried_and_counts_as_lag(tmp_path: Path) -> None:
    folder, warnings, attempts = tmp_path / "folder", list[str](), list[str]()
    is_down = False

    def fail(verb: str) -> None:
        if is_down:
            attempts.append(verb)
            raise CtlError(f"request {len(attempts)} failed")

    store, settings = (
        DirectoryStore(root=tmp_path / "store", before=fail),
        ArchiveSettings(store_every_s=0.01),
    )
    async with (
        open_writer(folder, store, warnings.append, settings) as writer,
        trio.open_nursery() as nursery,
    ):
        await back_up(writer, folder, store)
        await writer.upload()
        is_down = True
        await advance(writer, 2)
        nursery.start_soon(writer.upload_forever)
        await wait_until_async(lambda: len(attempts) > 2)
        assert writer.archived_until_ms == 1020
        is_down = False
        await wait_until_async(lambda: "The store works again." in warnings)
        assert writer.archived_until_ms == 3000
        nursery.cancel_scope.cancel()
    assert warnings[:-1] == ["Changes stay in the folder until the store works again: request 1 failed"]
    assert await restorable(tmp_path / "lost", store) == [1, 2, 3]
    assert len(list(folder.glob("changes/*.log"))) == 1


@pytest.mark.parametrize("fetch", ["fetch", ""])
async def test_a_new_archive_leaves_the_old_one_in_the_store(tmp_path: Path, fetch: str) -> None:
    store, warnings = DirectoryStore(root=tmp_path / "store"), list[str]()
    async with open_writer(tmp_path / "old", store, pytest.fail) as writer:
        await back_up(writer, tmp_path / "old", store)
        await advance(writer)
    (old,) = store.root.glob("changes-*")
    async with open_writer(tmp_path / "new", replace(store, fetch=fetch), warnings.append) as writer:
        await advance(writer, 9)
        await writer.upload()
        assert await restorable(tmp_path / "lost", store) == [1, 2]
        await back_up(writer, tmp_path / "new", store)
        await writer.prune()
    assert await restorable(tmp_path / "lost", store) == [10]
    assert await restorable(tmp_path / old.name, store) == [1, 2]
    assert [old.name in each for each in warnings] == ([True] if fetch else [])


@pytest.mark.parametrize("failures", [0, 2])
async def test_an_old_copy_of_the_folder_does_not_overwrite_the_store(tmp_path: Path, failures: int) -> None:
    store, warnings = DirectoryStore(root=tmp_path / "store"), list[str]()
    copy = await old_copy(tmp_path, store)
    async with open_writer(copy, with_outage(store, 0, failures), warnings.append) as writer:
        await resync(writer)
    assert await restorable(tmp_path / "lost", store) == [1, 2, 3, 4]
    assert "is an old copy" in warnings[0]


async def test_the_store_does_not_rely_on_a_backup_that_it_lacks(tmp_path: Path) -> None:
    folder, store = tmp_path / "folder", DirectoryStore(root=tmp_path / "store")
    async with open_writer(folder, store, pytest.fail, ArchiveSettings(keep_changes_s=1)) as writer:
        await back_up(writer, folder, store)
        await back_up(writer, folder)
        await advance(writer, 2)
        await writer.prune()
    assert await restorable(tmp_path / "lost", store) == [1, 2, 3, 4]


async def test_a_failed_removal_is_finished_later(tmp_path: Path) -> None:
    folder, store, warnings = tmp_path / "folder", DirectoryStore(root=tmp_path / "store"), list[str]()

    def refuse(verb: str) -> None:
        if verb == "remove":
            raise CtlError("access denied")

    async with open_writer(folder, replace(store, before=refuse), warnings.append) as writer:
        await resync(writer)
        await writer.upload()
        await back_up(writer, folder, store)
        await writer.prune()
    assert warnings == ["2 old files may still be in the store: access denied"]
    async with open_writer(folder, store, pytest.fail) as writer:
        await writer.prune()
    stored = sorted(each.name for each in store.root.glob("changes-*/*"))
    assert stored == ["000000000002.log", "index-000000000001.json", "index-000000000002.json", "index.json"]


async def test_a_missing_remove_command_is_reported_once_changes_expire(tmp_path: Path) -> None:
    folder, store = tmp_path / "folder", DirectoryStore(root=tmp_path / "store", remove="")
    warnings: list[str] = []
    async with open_writer(folder, store, warnings.append, ArchiveSettings(keep_changes_s=1)) as writer:
        await advance(writer)
        for expected in ([], ["Old changes stay in the store: there is no --remove-with."]):
            await back_up(writer, folder, store)
            await advance(writer)
            await writer.prune()
            assert warnings == expected


async def test_stored_files_are_fetched_once_and_cleaned_up(tmp_path: Path) -> None:
    folder, store, verbs = tmp_path / "folder", DirectoryStore(root=tmp_path / "store"), list[str]()
    async with open_writer(folder, store, pytest.fail) as writer:
        await back_up(writer, folder, store)
        await advance(writer, 3)
    before = set(folder.rglob("*"))
    assert await restorable(folder, replace(store, before=verbs.append)) == [1, 2, 3, 4]
    assert verbs == ["fetch"] * 3
    assert set(folder.rglob("*")) == before
    with pytest.raises(UsageError, match="is in a store"):
        await restorable(folder)


@pytest.mark.slow
@pytest.mark.parametrize("on_existing", ["skip", "refuse"])
async def test_a_store_need_not_replace_any_file(tmp_path: Path, on_existing: str) -> None:
    store = DirectoryStore(root=tmp_path / "store", on_existing=on_existing)
    for name, first in (("old", 1), ("new", 21)):
        async with open_writer(tmp_path / name, store, print) as writer:
            await advance(writer, first - 1)
            await back_up(writer, tmp_path / name, store)
            for second in range(first + 1, first + 12):
                await advance(writer)
                await writer.upload()
                if second % 4 == 3:
                    await writer.prune()
                async with open_archive(tmp_path / "lost", store) as archive:
                    assert archive.index.periods[-1].last_ms == 1000 * second
    assert await restorable(tmp_path / "lost", store) == list(range(21, 33))
    old = min(store.root.glob("changes-*/next.json")).parent
    assert await restorable(tmp_path / old.name, store) == list(range(1, 13))
    assert [int(each.stem[6:]) for each in sorted(old.glob("index-*"))] == [1, 2, 4, 8, 10, 11]


async def test_the_stored_archive_of_an_earlier_release_is_read_and_continued(tmp_path: Path) -> None:
    folder, store = tmp_path / "folder", DirectoryStore(root=tmp_path / "store", on_existing="skip")
    async with open_writer(folder, store, pytest.fail) as writer:
        await back_up(writer, folder, store)
        await advance(writer)
    for path in store.root.glob("*/index-*"):
        path.unlink()
    for path in tmp_path.glob("**/index*.json"):
        document = json.loads(path.read_bytes())
        del document["index_number"], document["pruned_number"], document["index"]["ambiguous"]
        path.write_text(json.dumps(document | {"checksum": checksum_of(document)}))
    assert await restorable(tmp_path / "lost", store) == [1, 2]
    async with open_writer(folder, store, pytest.fail) as writer:
        await advance(writer)
    assert await restorable(tmp_path / "lost", store) == [1, 2, 3]


async def fill(folder: Path, store: DirectoryStore, first: int, last: int) -> None:
    """A new archive, with an index for each second."""
    async with open_writer(folder, store, print) as writer:
        await advance(writer, first - 1)
        await back_up(writer, folder, store)
        for _ in range(first, last):
            await writer.upload()
            await advance(writer)


@pytest.mark.parametrize("is_removed", [False, True])
async def test_no_restore_needs_a_file_that_is_uploaded_twice(tmp_path: Path, is_removed: bool) -> None:
    store = DirectoryStore(root=tmp_path / "store")
    await fill(tmp_path / "old", store, 1, 2)
    await fill(tmp_path / "new", store, 5, 7)
    for path in store.root.glob("*/index.json"):
        path.unlink() if is_removed else path.write_bytes(b"{")
    assert await restorable(tmp_path / "lost", store) == [5, 6, 7]


@pytest.mark.parametrize(("torn", "last"), [(4, 3), (2, 4)])
async def test_a_torn_index_hides_no_other(tmp_path: Path, torn: int, last: int) -> None:
    store = DirectoryStore(root=tmp_path / "store", on_existing="skip")
    await fill(tmp_path / "folder", store, 1, 4)
    next(store.root.glob(f"*/index-*{torn}.json")).write_bytes(b"{")
    assert (await restorable(tmp_path / "lost", store))[-1] == last


def with_outage(store: DirectoryStore, start: int, length: int) -> DirectoryStore:
    """Both numbers count requests."""
    requests = itertools.count(-start)

    def fail(_verb: str) -> None:
        if 0 <= next(requests) < length:
            raise CtlError("service unavailable")

    return replace(store, before=fail)


@pytest.mark.parametrize("length", [1, 3, 99])
async def test_an_outage_does_not_pass_for_the_end_of_the_archive(tmp_path: Path, length: int) -> None:
    store = DirectoryStore(root=tmp_path / "store", on_existing="skip")
    await fill(tmp_path / "old", store, 1, 2)
    await fill(tmp_path / "new", store, 5, 7)
    for start in range(15):
        with suppress(CtlError):
            async with open_archive(tmp_path / "lost", with_outage(store, start, length)) as archive:
                assert archive.index.periods[-1].last_ms == 7000


async def test_segments_stay_if_the_store_does_not_return_them(tmp_path: Path) -> None:
    folder, root, warnings = tmp_path / "folder", tmp_path / "store", list[str]()
    store = DirectoryStore(root=root, before=lambda _: shutil.rmtree(root, ignore_errors=True))
    async with open_writer(folder, store, warnings.append) as writer:
        await back_up(writer, folder)
        await advance(writer)
    assert await restorable(folder) == [1, 2]
    assert "only in the folder" in warnings[0]


async def test_a_segment_is_found_though_a_full_disk_kept_its_upload_out_of_the_index(tmp_path: Path) -> None:
    folder, store = tmp_path / "folder", DirectoryStore(root=tmp_path / "store")
    async with open_writer(folder, store, pytest.fail) as writer:
        await back_up(writer, folder, store)
        await advance(writer)
        await writer.seal()
        index = (folder / "changes/index.json").read_bytes()
    (folder / "changes/index.json").write_bytes(index)
    assert await restorable(folder, store) == [1, 2]


async def test_a_new_archive_is_linked_once_the_store_can_be_read(tmp_path: Path) -> None:
    store = DirectoryStore(root=tmp_path / "store", on_existing="skip")
    await fill(tmp_path / "old", store, 1, 2)
    await fill(tmp_path / "new", replace(store, fetch=""), 5, 6)
    async with open_writer(tmp_path / "new", store, print) as writer:
        await advance(writer)
    assert await restorable(tmp_path / "lost", store) == [5, 6, 7]


async def test_a_store_that_compares_sizes_gets_the_shortcut_to_a_new_archive(tmp_path: Path) -> None:
    store = DirectoryStore(root=tmp_path / "store", on_existing="skip same size", fetch="")
    await fill(tmp_path / "old", store, 1, 1)
    await fill(tmp_path / "new", store, 5, 5)
    assert await restorable(tmp_path / "lost", replace(store, fetch="fetch")) == [5]


@pytest.mark.parametrize("on_existing", ["replace", "skip"])
async def test_an_archive_that_went_on_is_not_hidden_by_its_successor(
    tmp_path: Path, on_existing: str
) -> None:
    """As when the archiver has once started without its volume."""
    store = DirectoryStore(root=tmp_path / "store", on_existing=on_existing)
    await fill(tmp_path / "folder", store, 1, 2)
    (first,) = store.root.glob("changes-*")
    await fill(tmp_path / "stray", store, 3, 4)
    async with open_writer(tmp_path / "folder", store, print) as writer:
        await advance(writer, 5)
    with pytest.raises(CtlError, match=first.name):
        await restorable(tmp_path / "lost", store)
    assert (await restorable(tmp_path / first.name, store))[-1] == 7
    for start in range(20):
        with pytest.raises(CtlError):
            await restorable(tmp_path / "lost", with_outage(store, start, 2))
    for path in first.glob("index*"):  # it expires
        path.unlink()
    assert await restorable(tmp_path / "lost", store) == [3, 4]


async def old_copy(tmp_path: Path, store: DirectoryStore) -> Path:
    async with open_writer(tmp_path / "folder", store, pytest.fail) as writer:
        await back_up(writer, tmp_path / "folder", store)
        await writer.upload()
        copy = shutil.copytree(tmp_path / "folder", tmp_path / "copy")
        await advance(writer, 3)
    return copy


@pytest.mark.parametrize("length", [1, 3])
async def test_an_outage_does_not_make_an_old_copy_the_latest(tmp_path: Path, length: int) -> None:
    store = DirectoryStore(root=tmp_path / "store")
    async with open_archive(await old_copy(tmp_path, store), with_outage(store, 0, length)) as archive:
        with suppress(CtlError):
            assert await archive.has_unindexed_changes()


async def test_an_archive_goes_on_in_an_emptied_store(tmp_path: Path) -> None:
    folder, store = tmp_path / "folder", DirectoryStore(root=tmp_path / "store")
    await fill(folder, store, 1, 2)
    last = max(store.root.glob("*/index-*"))  # as an interrupted upload leaves one
    shutil.copy(last, folder / "changes" / f"index-{int(last.stem[6:]) + 1:012}.json")
    shutil.rmtree(store.root)
    warnings: list[str] = []
    async with open_writer(folder, store, warnings.append) as writer:
        await advance(writer)
    assert writer.is_store_behind
    async with open_writer(folder, store, warnings.append) as writer:
        await back_up(writer, folder, store)
    assert await restorable(tmp_path / "lost", store) == [4]
    assert ["lacks the archive" in each for each in warnings] == [True, True]


async def test_a_copy_from_before_the_first_upload_does_not_overwrite_the_store(tmp_path: Path) -> None:
    folder, store, warnings = tmp_path / "folder", DirectoryStore(root=tmp_path / "store"), list[str]()
    async with open_writer(folder, store, pytest.fail) as writer:
        await back_up(writer, folder, store)
        copy = shutil.copytree(folder, tmp_path / "copy")
        await advance(writer, 3)
    async with open_writer(copy, store, warnings.append) as writer:
        await resync(writer)
    assert await restorable(tmp_path / "lost", store) == [1, 2, 3, 4]
    assert "is an old copy" in warnings[0]


async def test_a_broken_fetch_command_leaves_one_probe(tmp_path: Path) -> None:
    def refuse(verb: str) -> None:
        if verb == "fetch" and is_broken:
            raise CtlError("access denied")

    is_broken = False
    store = DirectoryStore(root=tmp_path / "store", before=refuse, on_existing="refuse")
    await fill(tmp_path / "folder", store, 1, 2)
    is_broken = True
    async with open_writer(tmp_path / "folder", store, print) as writer:
        await advance(writer)
        for _ in range(3):
            with pytest.raises(CtlError):
                await writer.upload()
        is_broken = False
    assert len(list(store.root.glob("*/probe-*"))) == 1
    assert await restorable(tmp_path / "lost", store) == [1, 2, 3]


async def test_a_restart_does_not_list_what_an_emptied_store_has_lost(tmp_path: Path) -> None:
    folder, store = tmp_path / "folder", DirectoryStore(root=tmp_path / "store")
    await fill(folder, store, 1, 2)
    old = store.root.rename(tmp_path / "old")
    for expected in ([3], [3, 4]):
        async with open_writer(folder, store, print) as writer:
            await back_up(writer, folder, store)
        assert await restorable(tmp_path / "lost", store) == expected
    shutil.copytree(old, store.root, dirs_exist_ok=True, ignore=shutil.ignore_patterns("index.json"))
    async with open_writer(folder, store, print) as writer:
        await advance(writer)
    assert await restorable(tmp_path / "lost", store) == [1, 2, 3, 4, 5]


@pytest.mark.parametrize("on_existing", ["replace", "skip"])
async def test_a_store_that_lacks_the_last_uploads_needs_a_backup(tmp_path: Path, on_existing: str) -> None:
    """As when a bucket was copied while the archiver ran."""
    folder, store = tmp_path / "folder", DirectoryStore(root=tmp_path / "store", on_existing=on_existing)
    await fill(folder, store, 1, 2)
    copy = replace(store, root=shutil.copytree(store.root, tmp_path / "copy"))
    for each in (store, store, copy):
        async with open_writer(folder, each, print) as writer:
            await advance(writer)
    assert writer.is_store_behind
    async with open_writer(folder, copy, print) as writer:
        await back_up(writer, folder, copy)
    assert await restorable(tmp_path / "lost", copy) == [1, 2, 6]


async def test_a_segment_that_is_lost_before_its_upload_needs_a_backup(tmp_path: Path) -> None:
    folder, store = tmp_path / "folder", DirectoryStore(root=tmp_path / "store")
    await fill(folder, store, 1, 2)
    async with open_writer(folder, store, print) as writer:
        await advance(writer)
        await writer.seal()
        min(folder.glob("changes/*.log")).unlink()
    assert writer.is_store_behind
    async with open_writer(folder, store, print) as writer:
        await back_up(writer, folder, store)
    assert await restorable(tmp_path / "lost", store) == [1, 2, 4]


@pytest.mark.parametrize("outage", [0, 99])
async def test_an_old_copy_is_still_refused_once_it_has_filled_the_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, outage: int
) -> None:
    def no_room(operation: object) -> None:
        if operation == "fetch":
            raise CtlError("no space left on device")
        if operation != "store":
            raise OSError(errno.ENOSPC, "No space left on device")

    store = DirectoryStore(root=tmp_path / "store")
    copy = await old_copy(tmp_path, store)
    async with open_writer(copy, with_outage(store, 0, outage), print) as writer:
        await resync(writer)
    with monkeypatch.context() as patch, suppress(CtlError):
        patch.setattr("os.fsync", no_room)
        await prune_stopped_archive(copy, read_all(copy)[0], replace(store, before=no_room), print, None)
    assert await restorable(tmp_path / "lost", store) == [1, 2, 3, 4]
