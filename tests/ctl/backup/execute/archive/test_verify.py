"""`backup --list` and `--verify` on an archive, and what damage costs."""

import os
import shutil
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trio

from archive_folders import (
    NO_STORE,
    DirectoryStore,
    advance,
    back_up,
    backup_at,
    checkpoint,
    restorable,
    resync,
)
from ctl.backup.execute.archive.verify import verify_archive
from ctl.backup.execute.archive.writer import open_writer
from ctl.backup.execute.store import ObjectStore
from ctl.backup.execute.take import TransferMeter


async def fill(folder: Path, store: ObjectStore = NO_STORE) -> None:
    """Backups at seconds 1 and 4. Between them, segment 2 has a gap and a resync."""
    async with open_writer(folder, store, pytest.fail) as writer:
        await back_up(writer, folder, store)
        await resync(writer)
        await back_up(writer, folder, store)
        await advance(writer)


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    trio.run(fill, tmp_path / "folder")
    return tmp_path / "folder"


def test_an_intact_archive(ctl: Any, folder: Path) -> None:
    listed = ctl("backup", "--list", str(folder))
    assert "changes archived from 1970-01-01T00:00:01.000Z to 1970-01-01T00:00:05.000Z\n  1 gap" in listed
    assert "intact" not in listed
    assert "all segments are intact" in ctl("backup", "--verify", str(folder))


def test_max_lag(ctl: Any, folder: Path) -> None:
    assert not ctl.json("backup", "--list", str(folder), "--max-lag", "9999w")["lagging"]
    assert "behind" in ctl("backup", "--list", str(folder), "--max-lag", "1m", status=1)
    assert "is for --list" in ctl("backup", str(folder), "--max-lag", "1m", status=2)
    shutil.rmtree(folder / "changes")
    assert "no changes" in ctl("backup", "--list", str(folder), "--max-lag", "9999w", status=1)


DAMAGE: dict[str, Callable[[Path], object]] = {
    "missing": Path.unlink,
    "truncated": lambda path: os.truncate(path, path.stat().st_size // 2),
    "changed": lambda path: path.write_bytes(path.read_bytes()[::-1]),
    "swapped": lambda path: shutil.copy(path.with_name("000000000001.log"), path),
}


@pytest.mark.parametrize("file", ["*2.log", "resync-*"])
@pytest.mark.parametrize("how", DAMAGE)
def test_damage_costs_only_the_time_until_the_next_backup(
    ctl: Any, folder: Path, file: str, how: str
) -> None:
    (path,) = folder.glob(f"changes/{file}")
    DAMAGE[how](path)
    (damage,) = ctl.json("backup", "--verify", str(folder), status=1)["changes"]["damaged"]
    assert path.name in damage
    assert damage.endswith("after 1970-01-01T00:00:01.000Z and before 1970-01-01T00:00:04.000Z")
    assert trio.run(lambda: restorable(folder, damaged=True)) == [1, 4, 5]


@pytest.mark.parametrize("file", ["index.json", "000000000005.log"])
@pytest.mark.parametrize("how", DAMAGE)
def test_damage_to_the_index_or_open_segment_is_listed(ctl: Any, folder: Path, file: str, how: str) -> None:
    DAMAGE[how](folder / "changes" / file)
    for option in ("--list", "--verify"):
        listed = ctl.json("backup", option, str(folder), status=1)
        assert file in listed["changes"]["damaged"][0]
        assert len(listed["backups"]) == 2


def test_another_backup_under_the_same_name_is_detected(ctl: Any, folder: Path) -> None:
    shutil.copytree(folder / backup_at(1), folder / backup_at(4), dirs_exist_ok=True)
    assert f"do not continue the backup {backup_at(4)}" in ctl("backup", "--verify", str(folder), status=1)


async def test_what_expires_during_the_check_is_not_damage(tmp_path: Path) -> None:
    folder, store = tmp_path / "folder", DirectoryStore(root=tmp_path / "store")
    await fill(folder, store)

    def expire(_: str) -> None:
        shutil.rmtree(folder / backup_at(1), ignore_errors=True)
        for path in store.root.glob("*/*[12].log"):
            path.unlink()

    summary, _ = await verify_archive(
        folder, replace(store, before=expire), TransferMeter(lambda _: None, "")
    )
    assert summary.verified


def test_stored_segments_are_verified_if_they_can_be_fetched(ctl: Any, tmp_path: Path) -> None:
    store = DirectoryStore(root=tmp_path / "store")
    trio.run(fill, tmp_path / "folder", store)
    verify = ("backup", "--verify", str(tmp_path / "folder"))
    fetch = ("--fetch-with", f'cp "{store.root}/$BACKUP_NAME" "$BACKUP_FILE"')
    assert "4 segments in the store not checked" in ctl(*verify, status=1)
    assert ctl.json(*verify, *fetch)["changes"]["verified"]
    next(store.root.glob("*/*4.log")).unlink()
    assert "4.log failed" in ctl.json(*verify, *fetch, status=1)["changes"]["damaged"][0]


def test_history_and_restore_know_what_verify_has_found(ctl: Any, folder: Path) -> None:
    def periods() -> list[tuple[str, str]]:
        return [
            (each["from"][17:19], each["to"][17:19]) for each in ctl.json("history", str(folder))["periods"]
        ]

    path, intact = folder / "changes/000000000002.log", periods()
    data = path.read_bytes()
    path.write_bytes(data[:-40])
    ctl("backup", "--verify", str(folder), status=1)
    assert periods() == [("01", "01"), ("04", "05")]
    assert path.name in ctl("backup", "--list", str(folder), status=1)
    at = ("--at", "1970-01-01T00:00:03Z", "--addr", "127.0.0.1:1", "--dry-run")
    assert f"in a gap of the archive: segment {path.name}" in ctl("restore", str(folder), *at, status=1)
    path.write_bytes(data)
    ctl("backup", "--verify", str(folder))
    assert periods() == intact


def test_damage_after_the_last_backup_does_not_make_an_earlier_time_the_latest(
    ctl: Any, folder: Path
) -> None:
    (folder / "changes/000000000004.log").unlink()
    ctl("backup", "--verify", str(folder), status=1)
    assert "4.log is missing" in ctl("history", str(folder), status=1)
    assert "4.log is missing" in ctl(
        "restore", str(folder), "--at", "latest", "--addr", "127.0.0.1:1", status=1
    )


def test_an_outage_of_the_store_during_verify_blocks_no_restore(ctl: Any, tmp_path: Path) -> None:
    folder, store = tmp_path / "folder", DirectoryStore(root=tmp_path / "store")
    trio.run(fill, folder, store)
    fetch = f'case $BACKUP_NAME in *.log) exit 1;; esac; cp "{store.root}/$BACKUP_NAME" "$BACKUP_FILE"'
    ctl("backup", "--verify", str(folder), "--fetch-with", fetch, status=1)
    assert trio.run(restorable, folder, store) == [1, 3, 4, 5]


def test_an_archive_that_ends_in_the_future_fails_max_lag(ctl: Any, tmp_path: Path) -> None:
    async def write() -> None:
        async with open_writer(tmp_path, NO_STORE, pytest.fail) as writer:
            await back_up(writer, tmp_path)
            writer.append(replace(checkpoint(1), time_ms=round(time.time() + 3600) * 1000))

    trio.run(write)
    assert "ahead of this machine's clock" in ctl(
        "backup", "--list", str(tmp_path), "--max-lag", "1m", status=1
    )


@pytest.mark.parametrize("lost", ["changes*/*.json", "changes/*.json", "*/*4.log"])
def test_verify_finds_what_the_store_has_lost(ctl: Any, tmp_path: Path, lost: str) -> None:
    folder, store = tmp_path / "folder", DirectoryStore(root=tmp_path / "store")
    trio.run(fill, folder, store)
    for path in store.root.glob(lost):
        path.unlink()
    fetch = f'cp "{store.root}/$BACKUP_NAME" "$BACKUP_FILE"'
    ctl("backup", "--verify", str(folder), "--fetch-with", fetch, status=1)
    ctl("history", str(folder), status=int(lost.endswith(".log")))
