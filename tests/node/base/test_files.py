"""node.base.files"""

import os
from pathlib import Path

import pytest

from node.base.files import PRIVATE, replace_file


def test_replacing_keeps_the_mode_and_leaves_nothing_behind(tmp_path: Path) -> None:
    path = tmp_path / "x.conf"
    path.write_bytes(b"old")
    path.chmod(0o640)
    replace_file(str(path), b"new")
    assert path.read_bytes() == b"new"
    assert path.stat().st_mode & 0o777 == 0o640
    (tmp_path / "directory").mkdir()
    with pytest.raises(IsADirectoryError):
        replace_file(str(tmp_path / "directory"), b"x")
    assert sorted(os.listdir(tmp_path)) == ["directory", "x.conf"]


@pytest.mark.parametrize("exists", [False, True])
def test_a_file_is_private_if_it_is_new_or_must_be(tmp_path: Path, exists: bool) -> None:
    if exists:
        (tmp_path / "plan").touch(0o644)
    replace_file(tmp_path / "plan", b"secret", mode=PRIVATE if exists else None)
    assert (tmp_path / "plan").stat().st_mode & 0o777 == PRIVATE


def test_the_umask_limits_a_given_mode(tmp_path: Path) -> None:
    before = os.umask(0o027)
    try:
        replace_file(tmp_path / "manifest", b"", mode=0o644)
    finally:
        os.umask(before)
    assert (tmp_path / "manifest").stat().st_mode & 0o777 == 0o640


@pytest.mark.linux
def test_the_data_is_synced_before_the_rename_and_the_name_after(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (path := tmp_path / "node.conf").write_bytes(b"old")
    synced = []

    def record(descriptor: int) -> None:
        file = Path(f"/proc/self/fd/{descriptor}")
        synced.append((file.resolve() if file.is_dir() else file.read_bytes(), path.read_bytes()))

    monkeypatch.setattr(os, "fsync", record)
    replace_file(path, b"new")
    assert synced == [(b"new", b"old"), (tmp_path.resolve(), b"new")]
