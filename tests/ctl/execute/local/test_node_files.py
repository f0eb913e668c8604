"""ctl.execute.local.node_files"""

from __future__ import annotations

from pathlib import Path

from ctl.execute.local.node_files import DataFiles, data_files, translate, users_file


def test_data_are_set_aside_and_brought_back_as_they_were(tmp_path: Path) -> None:
    (tmp_path / "dump.rdb").write_text("old")
    (tmp_path / "appendonlydir").mkdir()
    (tmp_path / "appendonlydir" / "manifest").write_text("old")
    (tmp_path / "nodes.conf").write_text("map")
    files = DataFiles(tmp_path, data_files([]))
    assert files.set_aside()
    assert sorted(path.name for path in tmp_path.iterdir()) == ["nodes.conf", "set-aside"]
    assert not files.set_aside()
    (tmp_path / "dump.rdb").write_text("new")
    assert files.set_aside()  # what the other program wrote is of no use to the first
    (tmp_path / "dump.rdb").write_text("newer")
    files.bring_back()
    assert (tmp_path / "dump.rdb").read_text() == "old"
    assert (tmp_path / "appendonlydir" / "manifest").read_text() == "old"
    assert not (tmp_path / "set-aside").exists()


def test_names_are_those_of_the_configuration() -> None:
    given = [("dbfilename", '"a.rdb"'), ("appenddirname", "aof"), ("aclfile", "'my users'")]
    assert data_files(given) == ["a.rdb", "aof", "appendonly.aof"]
    assert users_file(Path("/home"), given) == Path("/home/my users")
    assert users_file(Path("/home"), []) is None


def test_user_rules_are_translated_in_place(tmp_path: Path) -> None:
    path = tmp_path / "users.acl"
    path.write_text("user default on nopass ~* &* alldbs +@all\n")
    path.chmod(0o600)
    translate([path], "redis 8.8.0")
    assert path.read_text() == "user default on nopass ~* &* +@all\n"
    assert path.stat().st_mode & 0o777 == 0o600
