"""The script debugger's child process."""

import os
import socket
from collections.abc import Callable

import pytest

from info_fields import info_fields
from node.observe.log import Log
from node.scripting.child import ChildProcesses, run_child

# pytest-xdist has a thread of its own. Before 3.15, Python ignored a filter that makes this warning an error.
pytestmark = pytest.mark.filterwarnings("ignore:This process .* is multi-threaded:DeprecationWarning")


def start(link: socket.socket, work: Callable[[], object]) -> int:
    forks = ChildProcesses()
    if not (pid := forks.fork()):
        run_child(link.fileno(), work, Log())
    assert (info_fields(forks.info())["total_forks"], forks.latest_us > 0) == (1, True)
    return pid


def exit_status(pid: int) -> int:
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


def test_a_child_holds_none_of_the_parents_sockets() -> None:
    """A client whose socket the parent closes must see the end, while the child still runs."""
    (ours, theirs), (server, client) = socket.socketpair(), socket.socketpair()
    with ours, theirs, client:
        with server:
            pid = start(theirs, lambda: theirs.recv(1))
        client.settimeout(60)
        assert client.recv(1) == b""
    assert exit_status(pid) == 0


def test_a_failure_is_logged(capfd: pytest.CaptureFixture[str]) -> None:
    with socket.socket() as link:
        assert exit_status(start(link, lambda: 1 / 0)) == 1
    assert "ZeroDivisionError" in capfd.readouterr().out
