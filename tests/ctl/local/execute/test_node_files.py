"""ctl.local.execute.node_files"""

from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

from ctl.local.execute.node_files import DataFiles, copy_data, data_files, translate, users_file
from ctl.snapshot import Address
from node.resp.client import ReplyError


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


async def test_a_copy_waits_for_other_snapshots_and_its_own(tmp_path: Path, autojump_clock: Any) -> None:
    fleet = AsyncMock()
    fleet.call.side_effect = [
        ReplyError("ERR Background save already in progress"),
        ReplyError("ERR Another child process is active (AOF?): can't BGSAVE right now. Use BGSAVE SCHEDULE"),
        b"Background saving started",
        b"rdb_bgsave_in_progress:1 rdb_last_bgsave_status:ok",
        b"rdb_bgsave_in_progress:0 rdb_last_bgsave_status:ok",
    ]
    await copy_data(fleet, Address("127.0.0.1", 7000), tmp_path, tmp_path, [])
    assert [call.args[1] for call in fleet.call.call_args_list] == ["BGSAVE"] * 3 + ["INFO"] * 2
