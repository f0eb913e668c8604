"""Nodes that one process starts: node.app.forkserver, as `python -m node forkserver`."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from waiting import wait_until

Forking = subprocess.Popen[bytes]


@pytest.fixture
def files(tmp_path: Path, free_port: Callable[[], int]) -> list[Path]:
    """The configuration files of a node and a sentinel; each folder is named by the port of its own."""
    made = []
    for _ in range(2):
        port = free_port()
        file = tmp_path / str(port) / "node.conf"
        file.parent.mkdir()
        file.write_text(f"port {port}\nbind 127.0.0.1\ndir {file.parent}\n")
        made.append(file)
    return made


@pytest.fixture(params=["named at once", "named later"])
def forking(request: pytest.FixtureRequest, files: list[Path]) -> Iterator[Forking]:
    at_once = request.param == "named at once"
    args = [*map(str, files), "--sentinel"]
    command = [sys.executable, "-m", "node", "forkserver", *(args if at_once else [" " * 1024])]
    with subprocess.Popen(command, 0, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdin is not None
        if not at_once:
            process.stdin.write(b"".join(os.fsencode(arg) + b"\0" for arg in args) + b"\0")
        yield process


def pids_of(forking: Forking) -> list[int]:
    assert forking.stdout is not None
    return [int(forking.stdout.readline()) for _ in range(2)]


def is_gone(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] in "ZX"
    except OSError:
        return True


def answers(file: Path) -> bool:
    try:
        with socket.create_connection(("127.0.0.1", int(file.parent.name)), 5) as client:
            client.sendall(b"PING\r\n")
            return client.recv(100) == b"+PONG\r\n"
    except ConnectionRefusedError:
        return False


def test_each_is_a_node_of_its_own(forking: Forking, files: list[Path]) -> None:
    pids = pids_of(forking)
    assert forking.stdin is not None
    forking.stdin.write(b"go")
    try:
        assert forking.wait(30) == 0
        for pid, file, more in zip(pids, files, ([], ["--sentinel"]), strict=True):
            wait_until(lambda file=file: answers(file))  # type: ignore[misc]
            assert os.getsid(pid) == pid
            shown = Path(f"/proc/{pid}/cmdline").read_bytes().rstrip(b"\0").split(b"\0")
            assert shown == [os.fsencode(arg) for arg in (sys.executable, "-m", "node", str(file), *more)]
            assert f"pid={pid}," in (file.parent / "node.log").read_text()
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGTERM)
    for pid in pids:
        wait_until(lambda pid=pid: is_gone(pid))  # type: ignore[misc]


def test_no_node_starts_if_the_launcher_exits_first(forking: Forking, files: list[Path]) -> None:
    pids = pids_of(forking)
    assert forking.stdin is not None
    forking.stdin.close()
    for pid in pids:
        wait_until(lambda pid=pid: is_gone(pid))  # type: ignore[misc]
    assert [(file.parent / "node.log").read_text() for file in files] == ["", ""]


def test_forks_choose_differently() -> None:
    code = (
        "import os\nfrom node.base.randomness import RNG\n"
        "if os.fork() == 0: print(RNG.random(), flush=True); os._exit(0)\n"
        "os.wait(); print(RNG.random())"
    )
    reported = subprocess.run([sys.executable, "-c", code], capture_output=True, check=True).stdout.split()
    assert len(set(reported)) == 2
