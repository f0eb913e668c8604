"""`backup --list` and `--verify` on an archive, and what damage costs."""

from __future__ import annotations

import os
import shutil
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
@pytest.mark.extended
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
@pytest.mark.extended
def test_damage_to_the_index_or_open_segment_is_listed(ctl: Any, folder: Path, file: str, how: str) -> None:
    DAMAGE[how](folder / "changes" / file)
    for option in ("--list", "--verify"):
        listed = ctl.json("backup", option, str(folder), status=1)
        assert file in listed["changes"]["damaged"][0]
        assert len(listed["backups"]) == 2


def test_another_backup_under_the_same_name_is_detected(ctl: Any, folder: Path) -> None:
    shutil.copytree(folder / "at-1", folder / "at-4", dirs_exist_ok=True)
    assert "do not continue the backup at-4" in ctl("backup", "--verify", str(folder), status=1)


async def test_what_expires_during_the_check_is_not_damage(tmp_path: Path) -> None:
    folder, store = tmp_path / "folder", DirectoryStore(root=tmp_path / "store")
    await fill(folder, store)

    def expire(_: str) -> None:
        shutil.rmtree(folder / "at-1", ignore_errors=True)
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
    assert "4 segments in the store not checked" in ctl(*verify)
    assert ctl.json(*verify, *fetch)["changes"]["verified"]
    next(store.root.glob("*/*4.log")).unlink()
    assert "4.log failed" in ctl.json(*verify, *fetch, status=1)["changes"]["damaged"][0]
