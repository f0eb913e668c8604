"""Starts supervisors, nodes and ctl as forks of processes that have already imported their modules.

Imports are most of the cost of a start. So a test process keeps a fork server (`fork_server.py`) for each of
these programs, and shares those for nodes with its supervisors. A server exits when all have closed its
socket.

A request is a single byte, so that requests of several processes cannot interleave. It carries a channel and
the descriptors for the fork. The fork reads its arguments, working directory and environment from the
channel. The server writes the fork's process ID to it, and later the exit status.
"""

import atexit
import errno
import os
import pickle
import signal
import socket
import struct
import subprocess
import sys
import threading
from collections.abc import Sequence
from contextlib import suppress

NODE_PYTHON = "SHOAL_NODE_PYTHON"
"""This variable may name another Python for the nodes, such as one with a sanitizer."""
HASH_SEEDS = "SHOAL_HASH_SEEDS"
"""This variable sets the number of fork servers for nodes. Forks of one server hash strings alike."""
NUMBER = struct.Struct("i")
_READ_AT_STARTUP = ("PYTHON", "LD_", "DYLD_", "SHOAL_PORTABLE")
_SERVERS_MAX = 8
_TITLE_SPACE = " " * 1024  # in which `ps` shows the arguments of each fork


class Fork:
    """A new process, with some of the methods of `subprocess.Popen`. Raises OSError if the server is gone.

    `descriptors` are its standard output and error, and any more that its program takes.
    """

    def __init__(
        self, server: socket.socket, arguments: Sequence[str], descriptors: Sequence[int], directory: str
    ) -> None:
        self.returncode: int | None = None
        self._channel, theirs = socket_pair()
        try:
            with theirs:
                socket.send_fds(server, [b"\0"], [theirs.fileno(), *descriptors])
            self._channel.sendall(pickle.dumps((list(arguments), directory, dict(os.environ))))
            self.pid = self._receive()
        except BaseException:
            self.detach()
            raise

    def __del__(self) -> None:
        self.detach()

    def detach(self) -> None:
        """Gives up the exit status. The process goes on."""
        self._channel.close()

    def poll(self) -> int | None:
        with suppress(subprocess.TimeoutExpired):
            self.wait(0)
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        if self.returncode is None:
            self._channel.settimeout(timeout)
            try:
                self.returncode = self._receive()
            except TimeoutError, BlockingIOError:
                raise subprocess.TimeoutExpired(f"process {self.pid}", timeout or 0) from None
            self.detach()
        return self.returncode

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            with suppress(ProcessLookupError):  # the server has reaped it, and not reported that yet
                os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)

    def _receive(self) -> int:
        if not (data := self._channel.recv(NUMBER.size)):
            raise ConnectionResetError(errno.ECONNRESET, "the fork server has exited")
        return int(NUMBER.unpack(data)[0])


def socket_pair() -> tuple[socket.socket, socket.socket]:
    pair = socket.socketpair()
    for end in pair:
        end.setblocking(True)  # whatever socket.setdefaulttimeout says
    return pair


def supervisor_server() -> socket.socket:
    return _server(sys.executable, "supervisor", 0)


def ctl_server() -> socket.socket:
    return _server(sys.executable, "ctl", 0)


def node_servers() -> list[socket.socket]:
    python = os.environ.get(NODE_PYTHON, sys.executable)
    return [_server(python, "node", number) for number in range(int(os.environ.get(HASH_SEEDS, "1")))]


def _server(python: str, program: str, number: int) -> socket.socket:
    """Starts the server if necessary, without waiting for its imports.

    A fork cannot apply variables that are read at startup, so other values of those get another server.
    """
    variables = frozenset(item for item in os.environ.items() if item[0].startswith(_READ_AT_STARTUP))
    key = (python, program, number, variables)
    with _lock:
        if key in _servers and _has_exited(_servers[key]):
            _servers.pop(key).close()
        _servers[key] = _servers.pop(key) if key in _servers else _start(python, program)
        if len(_servers) > _SERVERS_MAX:
            _servers.pop(next(iter(_servers))).close()  # the least recently used
        return _servers[key]


def _start(python: str, program: str) -> socket.socket:
    ours, theirs = socket_pair()
    with theirs:
        command = [python, "-P", "-m", "shoal.testing.fork_server", program, _TITLE_SPACE]
        subprocess.run(
            command, stdin=theirs.fileno(), stdout=subprocess.DEVNULL, start_new_session=True, check=False
        )
    return ours


def _has_exited(server: socket.socket) -> bool:
    try:
        return not server.recv(1, socket.MSG_DONTWAIT)
    except OSError as error:
        return not isinstance(error, BlockingIOError)


def _close_all() -> None:
    while _servers:
        _servers.popitem()[1].close()


_servers: dict[object, socket.socket] = {}
_lock = threading.Lock()
atexit.register(_close_all)
os.register_at_fork(before=_lock.acquire, after_in_parent=_lock.release, after_in_child=_lock.release)
os.register_at_fork(after_in_child=_close_all)
