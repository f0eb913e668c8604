"""Files that Redis and Valkey wrote with their modules load, and so do our own files of that data."""

import shutil
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from transcripts import RECORDINGS, wrong_answers
from waiting import wait_until
from wire import Wire


def test_skipped_data_of_a_module_is_logged(ready_node: Callable[..., Any], tmp_path: Path) -> None:
    definitions = bytes.fromhex("f7 81 7edfe29dd7b1d418 0201 0201 00")
    (tmp_path / "dump.rdb").write_bytes(b"REDIS0011" + definitions + b"\x00\x01k\x01v\xff" + bytes(8))
    node = ready_node("--dir", str(tmp_path), "--rdb-skip-module-values", "yes")
    node.wait_for_log("the record ft_index1 (data that belongs to no key) cannot be read")
    wait_until(lambda: node.connect().call("GET", "k") == b"v", "the keys are loaded")


@pytest.mark.parametrize("name", sorted(path.stem for path in RECORDINGS.glob("*.rdb")))
def test_a_file_gives_the_recorded_answers(ready_node: Callable[..., Any], tmp_path: Path, name: str) -> None:
    shutil.copyfile(RECORDINGS / f"{name}.rdb", tmp_path / "dump.rdb")
    node = ready_node("--dir", str(tmp_path), "--enable-debug-command", "yes", "--aof-use-rdb-preamble", "no")
    wire = Wire(node.port, node.log)
    with closing(wire.socket):
        wait_until(lambda: wire.call(b"PING") == b"+PONG\r\n", "the file is loaded")
        assert wrong_answers(name, wire.call) == []
        digest = wire.call(b"DEBUG", b"DIGEST")
        assert wire.call(b"DEBUG", b"RELOAD") == b"+OK\r\n"
        assert wire.call(b"DEBUG", b"DIGEST") == digest
        assert wrong_answers(name, wire.call) == []

        wire.call(b"BGREWRITEAOF")
        done = (b"aof_rewrite_in_progress:0", b"aof_rewrite_scheduled:0")
        wait_until(lambda: all(map(wire.call(b"INFO", b"persistence").count, done)), "the AOF is written")
        assert wire.call(b"DEBUG", b"LOADAOF") == b"+OK\r\n"
        assert wrong_answers(name, wire.call) == []
