"""ctl.local.execute.cluster: the record and the files of a local cluster."""

import json
import os
import shutil
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from ctl.core.execute.connect.fleet import Credentials
from ctl.errors import CtlError, UsageError
from ctl.local.execute import cluster as local
from ctl.local.execute import membership as local_growth
from ctl.local.execute.cluster import LocalCluster
from ctl.local.execute.prefork import OWN_SERVER
from ctl.local.execute.processes import Process


def prepared(directory: Path) -> LocalCluster:
    return local.prepare(directory, "127.0.0.1", [7000, 7001], ("server",), [], Credentials(password="p"))


def test_the_record_is_read_back_as_written_and_private(tmp_path: Path) -> None:
    cluster = prepared(tmp_path / "c").with_process(7001, Process(12, "boot:34"))
    local.save(replace(cluster, phase="ready"))
    assert local.load(tmp_path / "c") == replace(cluster, phase="ready")
    assert os.stat(tmp_path / "c" / "cluster.json").st_mode & 0o077 == 0
    assert local.load(tmp_path) is None


def test_starting_nodes_and_changing_the_password_do_not_undo_each_other(tmp_path: Path) -> None:
    """Each ctl has read the record before the other wrote it."""
    before = prepared(tmp_path / "c")
    local_growth.with_password(before, "second")
    started = local.launch(before, before.nodes[:1], (sys.executable, "-c", ""))
    assert local.load(tmp_path / "c") == replace(started, credentials=Credentials(password="second"))
    local_growth.with_password(before, "third")
    assert local.load(tmp_path / "c") == replace(started, credentials=Credentials(password="third"))


async def test_callers_with_stale_records_neither_lose_a_process_nor_start_it_twice(tmp_path: Path) -> None:
    stale, server = prepared(tmp_path / "c"), ("sh", "-c", '[ -f "$0" ] && exec sleep 60')
    first = local.launch(stale, stale.nodes[:1], server).nodes[0]
    local.launch(stale, stale.nodes[1:], server)
    local.launch(stale, stale.nodes[:1], server)
    running = local.load(tmp_path / "c").running
    await local.stop(running)
    assert (len(running), running[0].process) == (2, first.process)


async def test_starting_several_nodes_keeps_a_password_rotated_meanwhile(
    tmp_path: Path, free_run: Callable[[int], int]
) -> None:
    """Several Shoal nodes are forked from one process, which is another path through `launch`."""
    port = free_run(2)
    credentials = Credentials(password="old")
    stale = local.prepare(tmp_path / "c", "127.0.0.1", [port, port + 1], OWN_SERVER, [], credentials)
    local_growth.with_password(stale, "new")
    started = local.launch(stale, stale.nodes)
    await local.stop(started.nodes, timeout_s=0, kill=True)
    assert local.load(tmp_path / "c") == replace(started, credentials=Credentials(password="new"))


@pytest.mark.parametrize("text", ["", "{", "[]", '{"format": 1}', '{"format": 1, "host": 5, "nodes": [{}]}'])
def test_a_damaged_record_is_reported(tmp_path: Path, text: str) -> None:
    (tmp_path / "cluster.json").write_text(text)
    with pytest.raises(CtlError, match="damaged"):
        local.load(tmp_path)


def test_a_record_in_a_newer_format_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "cluster.json").write_text(json.dumps({"format": 99}))
    with pytest.raises(CtlError, match="format 99"):
        local.load(tmp_path)


def test_prepare_touches_no_directory_that_is_there(tmp_path: Path) -> None:
    (tmp_path / "7001").mkdir()
    with pytest.raises(CtlError, match="7001 already exists"):
        prepared(tmp_path)
    assert sorted(path.name for path in tmp_path.iterdir()) == ["7001"]


def test_remove_keeps_files_that_ctl_did_not_create(tmp_path: Path) -> None:
    directory, elsewhere = tmp_path / "c", tmp_path / "elsewhere"
    cluster = prepared(directory)
    (directory / "7000" / "dump.rdb").write_text("data")
    (directory / "mine").write_text("keep")
    elsewhere.mkdir()
    (elsewhere / "precious").write_text("keep")
    (directory / "7001" / "node.conf").unlink()
    (directory / "7001").rmdir()
    (directory / "7001").symlink_to(elsewhere)
    local.remove(cluster)
    assert sorted(path.name for path in directory.iterdir()) == ["7001", "mine"]
    assert (elsewhere / "precious").exists()


@pytest.mark.parametrize("made_before", [True, False])
def test_the_directory_goes_only_when_create_made_it(tmp_path: Path, made_before: bool) -> None:
    if made_before:
        (tmp_path / "c").mkdir()
    local.remove(prepared(tmp_path / "c"))
    assert (tmp_path / "c").exists() is made_before


def test_nodes_are_named_by_port_address_or_id(tmp_path: Path) -> None:
    cluster = prepared(tmp_path / "c")
    lines = f"{'ab' * 20} 127.0.0.1:7000@17000 master -\n{'cd' * 20} 127.0.0.1:7001@17001 myself,master -\n"
    (cluster.node_directory(cluster.nodes[1]) / "nodes.conf").write_text(lines)
    assert [node.port for node in cluster.select(["cdcd"])] == [7001]
    for unknown in ("cdc", "abab"):
        with pytest.raises(UsageError, match=f"no node {unknown}"):
            cluster.select([unknown])
    assert [node.port for node in cluster.select(["127.0.0.1:7001"])] == [7001]
    assert len(cluster.select([])) == 2
    with pytest.raises(UsageError, match="no node 7005"):
        cluster.select(["7005"])


def test_a_server_that_is_not_installed() -> None:
    with pytest.raises(UsageError, match="no such program"):
        local.server_command("no-such-server --flag")


JSON_LINE = '{"pid":%d,"role":"primary","timestamp":"1795242588023","level":"warning","message":"%s"}\n'


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("", "its log is empty"),
        (
            "12:M 21 Nov 2026 06:29:48.023 # Failed listening on port 7000\n\n",
            "Failed listening on port 7000",
        ),
        ("11:M 21 Nov 2026 06:29:48.023 # Redis is now ready to exit, bye bye...\n", "it has logged nothing"),
        ("12:M 1795242588023 # Failed: a - b\n", "Failed: a - b"),
        ('pid=12 role=primary timestamp="1795242588023" level=warning message="Failed"\n', "Failed"),
        (JSON_LINE % (12, 'Failed on \\"a\\"'), 'Failed on "a"'),
        (JSON_LINE % (11, "bye"), "it has logged nothing"),
        (JSON_LINE % (12, "Bad checksum") + JSON_LINE % (12, "Fatal error loading the DB"), "Bad checksum"),
        ('{"pid":12,"role":"pri', '{"pid":12,"role":"pri'),
        (">>> 'nope 3'\nBad directive\n", "'nope 3': Bad directive"),
        ("Traceback:\nImportError: no x\n", "ImportError: no x"),
    ],
)
def test_the_last_message_of_a_log(tmp_path: Path, text: str, said: str) -> None:
    (tmp_path / "log").write_text(text)
    assert local.last_log_message(tmp_path / "log", 12) == said


def running() -> Process:
    """A process that runs: this one."""
    stat = Path("/proc/self/stat").read_text().rpartition(")")[2].split()
    return Process(os.getpid(), f"{Path('/proc/sys/kernel/random/boot_id').read_text().strip()}:{stat[19]}")


@pytest.mark.parametrize("is_old", [False, True], ids=["", "record of before"])
def test_a_copied_directory_has_no_processes(tmp_path: Path, is_old: bool) -> None:
    """The record of the copy names those of the original."""
    mine = running()
    cluster = prepared(tmp_path / "c").with_process(7000, mine)
    local.save(cluster)
    if is_old:
        record = json.loads((tmp_path / "c" / "cluster.json").read_text())
        del record["directory"]
        (tmp_path / "c" / "cluster.json").write_text(json.dumps(record))
    shutil.copytree(tmp_path / "c", tmp_path / "copy")
    (tmp_path / "link").symlink_to(tmp_path / "c")
    copy, link = local.load(tmp_path / "copy"), local.load(tmp_path / "link")
    assert copy is not None
    assert link is not None
    assert (copy.copied_from, copy.running) == (tmp_path / "c", [])
    assert (link.copied_from, len(link.running)) == (None, 1)
    with pytest.raises(CtlError, match=f"^{tmp_path / 'copy'} is a copy of {tmp_path / 'c'}"):
        local.launch(copy, copy.nodes)


def test_a_directory_that_was_moved_is_no_copy(tmp_path: Path) -> None:
    mine = running()
    local.save(prepared(tmp_path / "c").with_process(7000, mine))
    (tmp_path / "c").rename(tmp_path / "moved")
    moved = local.load(tmp_path / "moved")
    assert moved is not None
    assert (moved.copied_from, len(moved.running)) == (None, 1)


def test_a_file_that_appears_during_the_removal_is_removed(tmp_path: Path, monkeypatch) -> None:
    cluster = prepared(tmp_path / "c")
    late, rmdir = [cluster.node_directory(cluster.nodes[0]) / "temp.rdb"], os.rmdir

    def rmdir_after_a_write(*args, **options) -> None:
        if late:
            late.pop().touch()
        rmdir(*args, **options)

    monkeypatch.setattr(os, "rmdir", rmdir_after_a_write)
    local.remove(cluster)
    assert not late
    assert not cluster.directory.exists()
