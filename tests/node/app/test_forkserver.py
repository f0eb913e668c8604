"""Nodes that one process starts: node.app.forkserver, as `python -m node forkserver`."""

import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import redis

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


@pytest.mark.costly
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


@pytest.mark.costly
def test_no_node_starts_if_the_launcher_exits_first(forking: Forking, files: list[Path]) -> None:
    pids = pids_of(forking)
    assert forking.stdin is not None
    forking.stdin.close()
    for pid in pids:
        wait_until(lambda pid=pid: is_gone(pid))  # type: ignore[misc]
    assert [(file.parent / "node.log").read_text() for file in files] == ["", ""]


POPPING = '''
from node.modules.api import RW, WRITE, bulks, command, key

@command(b"POP", arity=2, group="module", since="1.0.0", flags=WRITE, keys=[key(1, RW)])
def pop(call, argv):
    """Pops from a copy, outside the dispatcher."""
    members = call.read(argv[1]).copy()
    return bulks([members.pop(None) for _ in range(20)])
'''


def test_forks_make_different_random_choices(files: list[Path], tmp_path: Path) -> None:
    (tmp_path / "popping.py").write_text(POPPING)
    for file in files:
        file.write_text(file.read_text() + f"loadmodule {tmp_path}/popping.py\n")
    command = [sys.executable, "-m", "node", "forkserver", *files]
    pids = subprocess.run(command, input=b"go", stdout=subprocess.PIPE, check=True).stdout.split()

    def choices(file: Path) -> list[object]:
        wait_until(lambda: answers(file))
        with redis.Redis(port=int(file.parent.name)) as client:
            client.sadd("s", *range(100))
            return [client.execute_command("POP", "s"), [client.spop("s") for _ in range(20)]]

    try:
        assert [first == second for first, second in zip(*map(choices, files), strict=True)] == [False] * 2
    finally:
        for pid in pids:
            os.kill(int(pid), signal.SIGKILL)
