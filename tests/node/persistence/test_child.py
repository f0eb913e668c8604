"""Children work alone, one at a time, and report how it goes."""

from __future__ import annotations

import os
import signal
import time
from pathlib import Path

import pytest

from info_fields import info_fields
from node.base.platform import unshared_bytes
from node.observe.log import Log
from node.persistence import child as module
from node.persistence.child import ChildError, ChildProcesses, Reporter

DEADLINE_S = 10.0


@pytest.fixture
def forks() -> ChildProcesses:
    return ChildProcesses(Log())


async def test_work_is_done_in_another_process(forks: ChildProcesses, tmp_path: Path) -> None:
    file = tmp_path / "pid"
    child = forks.start("rdb", lambda _reporter: file.write_text(f"{os.getpid()}") and None)
    assert forks.kind == "rdb"
    await child.wait()
    assert int(file.read_text()) == child.pid != os.getpid()
    assert (forks.total, forks.latest_us > 0) == (1, True)
    assert info_fields(forks.info())["total_forks"] == 1


async def test_what_changes_after_the_fork_is_not_seen(forks: ChildProcesses, tmp_path: Path) -> None:
    data = ["before"]
    file = tmp_path / "seen"
    go = tmp_path / "go"

    def work(reporter: Reporter) -> None:
        while not go.exists():
            time.sleep(0.001)
        file.write_text(data[0])

    child = forks.start("rdb", work)
    data[0] = "after"
    go.write_text("")
    await child.wait()
    assert file.read_text() == "before"


async def test_reports_keys_and_copied_memory(forks: ChildProcesses, monkeypatch: pytest.MonkeyPatch) -> None:
    """The last report is of the end, and touched memory is seen in it."""
    monkeypatch.setattr(module, "_REPORT_PERIOD_S", 0.0)
    block = bytearray(32 << 20)

    def work(reporter: Reporter) -> None:
        reporter.wrote(5)
        block[:] = bytes(len(block))
        reporter.wrote(2)

    child = forks.start("rdb", work)
    await child.wait()
    assert child.keys_done == 7
    assert child.cow_bytes >= 32 << 20
    assert child.cow_peak_bytes >= child.cow_bytes


async def test_a_failure_is_reported_with_how_the_child_ended(
    forks: ChildProcesses, capfd: pytest.CaptureFixture[str]
) -> None:
    def fail(reporter: Reporter) -> None:
        raise OSError(28, "No space left on device")

    child = forks.start("rdb", fail)
    with pytest.raises(ChildError, match="exit status 1"):
        await child.wait()
    assert "No space left on device" in capfd.readouterr().out
    forks.release()
    child = forks.start("rdb", lambda _reporter: os.kill(os.getpid(), signal.SIGSEGV))
    with pytest.raises(ChildError, match="signal 11"):
        await child.wait()


async def test_a_killed_child_is_gone_at_once(forks: ChildProcesses) -> None:
    child = forks.start("rdb", lambda _reporter: time.sleep(60))
    child.kill()
    with pytest.raises(ProcessLookupError):
        os.kill(child.pid, 0)
    child.kill()
    with pytest.raises(ChildError, match="signal 9"):
        await child.wait()


def test_a_child_whose_parent_has_died_ends(tmp_path: Path) -> None:
    """It must not go on beside the parent's successor."""
    reported, release = os.pipe(), os.pipe()
    parent = os.fork()
    if parent == 0:
        us = os.getpid()
        if os.fork() == 0:
            reporter = Reporter(reported[1], us)
            os.read(release[0], 1)  # until our parent has died
            try:
                reporter.wrote(1)
                os.write(reported[1], b"goes on")
            except OSError:
                os.write(reported[1], b"ends")
        os._exit(0)
    os.waitpid(parent, 0)
    os.write(release[1], b"x")
    assert os.read(reported[0], 100) == b"ends"
    for end in (*reported, *release):
        os.close(end)


def test_one_child_at_a_time(forks: ChildProcesses) -> None:
    forks.claim("aof")
    with pytest.raises(AssertionError, match="aof"):
        forks.claim("rdb")
    forks.release()
    forks.claim("rdb")


def test_own_memory_is_reported() -> None:
    held = bytearray(os.urandom(8 << 20))
    assert unshared_bytes() > len(held)
