"""ctl.local.execute.processes"""

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import psutil
import pytest

from ctl.local.execute.prefork import begin
from ctl.local.execute.processes import Process, is_running, send_signal, spawn, spawn_forks, terminate
from node.base.platform import birth_of
from waiting import wait_until, wait_until_async

STUBBORN = "import signal; signal.signal(15, signal.SIG_IGN); print('ready', flush=True); signal.pause()"
OBEDIENT = "import signal; print('ready', flush=True); signal.pause()"


@pytest.fixture
def started(tmp_path: Path) -> Iterator[Callable[[str], Process]]:
    processes: list[Process] = []

    def start(program: str) -> Process:
        with spawn([sys.executable, "-c", program], tmp_path / f"log{len(processes)}") as process:
            processes.append(process)
        return process

    yield start
    for process in processes:
        send_signal(process, signal.SIGKILL)
        while is_running(process):
            os.sched_yield()


async def printed(log: Path, text: str) -> None:
    await wait_until_async(lambda: text in log.read_text(), f"{text!r} is printed")


async def test_a_killed_process_leaves_no_child(started: Callable[[str], Process], tmp_path: Path) -> None:
    process = started(f"import os, signal; os.fork() or (signal.alarm(120), signal.pause()); {STUBBORN}")
    await printed(tmp_path / "log0", "ready")
    [child] = psutil.Process(process.pid).children()
    assert await terminate([process], timeout_s=0, kill=True) == []
    await wait_until_async(lambda: birth_of(child.pid) is None, "the child has exited")


async def test_a_process_has_its_own_session_and_logs_what_it_prints(
    started: Callable[[str], Process], tmp_path: Path
) -> None:
    process = started(OBEDIENT)
    await printed(tmp_path / "log0", "ready")
    assert is_running(process)
    assert os.getsid(process.pid) == process.pid


async def test_a_process_runs_for_as_long_as_any_of_its_threads(started: Callable[[str], Process]) -> None:
    """After SIGKILL the main thread may be the first to exit, while the sockets are still open."""
    process = started(
        "import ctypes, signal, threading; threading.Thread(target=signal.pause).start(); "
        "ctypes.CDLL(None).pthread_exit(None)"
    )
    await wait_until_async(lambda: psutil.Process(process.pid).status() == psutil.STATUS_ZOMBIE)
    assert is_running(process)


async def test_terminate_waits_for_the_end(started: Callable[[str], Process]) -> None:
    process = started(OBEDIENT)
    assert await terminate([process], timeout_s=10, kill=False) == []
    assert not is_running(process)


async def test_a_process_that_ignores_sigterm_is_reported_or_killed(
    started: Callable[[str], Process], tmp_path: Path
) -> None:
    process = started(STUBBORN)
    await printed(tmp_path / "log0", "ready")
    assert await terminate([process], timeout_s=0.05, kill=False) == [process]
    assert await terminate([process], timeout_s=0.05, kill=True) == []
    assert not is_running(process)


async def test_a_process_id_in_use_by_another_is_not_signalled(
    started: Callable[[str], Process], tmp_path: Path
) -> None:
    """The same id with another start time, as after a reboot or a wrap of process ids."""
    process = started(OBEDIENT)
    await printed(tmp_path / "log0", "ready")
    stranger = replace(process, birth=process.birth + "1")
    assert not is_running(stranger)
    assert await terminate([stranger], timeout_s=1, kill=True) == []
    assert is_running(process)


async def test_a_program_that_ends_at_once_does_not_run(started: Callable[[str], Process]) -> None:
    process = started("raise SystemExit(3)")
    await wait_until_async(lambda: not is_running(process), "it has ended")


def test_a_program_that_is_not_there(tmp_path: Path) -> None:
    with pytest.raises(FileNotFoundError), spawn([str(tmp_path / "none")], tmp_path / "log"):
        pass


KILLED_BEFORE_RECORDING = """
import signal, sys
from ctl.local.execute.processes import spawn
with spawn([sys.executable, "-c", "print('started')"], sys.argv[1]) as process:
    print(process.pid, process.birth, flush=True)
    signal.raise_signal(signal.SIGKILL)
"""


def test_a_program_never_starts_if_ctl_is_killed_before_recording_it(tmp_path: Path) -> None:
    command = [sys.executable, "-c", KILLED_BEFORE_RECORDING, tmp_path / "log"]
    pid, birth = subprocess.run(command, capture_output=True, text=True, check=False).stdout.split()
    wait_until(lambda: not is_running(Process(int(pid), birth)), "it has exited")
    assert (tmp_path / "log").read_text() == ""


NODES = [["one"], ["two"]]
FORKING = """
import os, sys
names = b""
while not names.endswith(b"\\0\\0"):
    names += os.read(0, 100)
for _ in range(names.count(b"\\0") - 1):
    if not (pid := os.fork()):
        sys.exit(os.read(0, 1) and __import__("signal").pause())
    print(pid, flush=True)
"""


async def test_forks_start_once_they_are_recorded(tmp_path: Path) -> None:
    with spawn_forks(begin([sys.executable, "-c", FORKING]), NODES, tmp_path / "log") as processes:
        assert all(map(is_running, processes))
    assert len(processes) == 2
    assert all(map(is_running, processes))
    assert await terminate(processes, timeout_s=10, kill=True) == []


@pytest.mark.parametrize("exit_s", [0, 0.5])
async def test_forks_exit_unless_they_were_recorded(tmp_path: Path, exit_s: float) -> None:
    recorded: list[Process] = []
    forking = begin([sys.executable, "-c", f"{FORKING}import time; time.sleep({exit_s})"])

    def start_and_stop() -> None:
        with spawn_forks(forking, NODES, tmp_path / "log") as processes:
            recorded.extend(processes)
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        start_and_stop()
    assert len(recorded) == 2
    assert forking.process.returncode == 0
    await wait_until_async(lambda: not any(map(is_running, recorded)), "both have ended")


@pytest.mark.parametrize("memory", [True, False])
def test_a_failed_fork_yields_no_processes_and_logs_its_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, memory: bool
) -> None:
    """A Python that was built for old systems, as conda-forge's is, has no files in memory."""
    if not memory:
        monkeypatch.delattr(os, "memfd_create", raising=False)
    with spawn_forks(begin([sys.executable, "-c", "import no_such"]), NODES, tmp_path / "log") as processes:
        assert not any(map(is_running, processes))
    assert "no_such" in (tmp_path / "log").read_text()
