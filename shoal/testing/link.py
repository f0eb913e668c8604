"""The test's end of the socket to a supervisor.

A request is a pickled method name with its arguments; the reply is the pickled result, or an Error. There is
one request at a time. The supervisor takes the end of its input as the order to clean up, and its own end of
the socket closes when it has finished.
"""

from __future__ import annotations

import os
import pickle
import socket
import subprocess
import sys
import threading
from contextlib import suppress
from typing import Any


class Error(Exception):
    """The nodes could not do what was asked, or did not do it in time."""


class Link:
    """Starts a supervisor for this `kind` of setup: `node`, `cluster` or `sentinel`."""

    def __init__(self, kind: str) -> None:
        self._lock = threading.Lock()
        self._socket, theirs = socket.socketpair()
        _open.add(self)
        with theirs:
            for end in (self._socket, theirs):
                end.setblocking(True)  # whatever socket.setdefaulttimeout says
            command = [sys.executable, "-P", "-m", "shoal.testing.supervisor", kind]
            subprocess.run(command, stdin=theirs.fileno(), start_new_session=True, check=False)

    @property
    def is_open(self) -> bool:
        return self in _open

    def ask(self, method: str, *args: object) -> Any:
        """Raises Error. An interruption closes the link, since the reply would be taken for the next one."""
        try:
            with self._lock, self._socket.makefile("rb") as replies:
                self._socket.sendall(pickle.dumps((method, args)))
                reply = pickle.load(replies)
        except (EOFError, ConnectionError):
            self.close()
            raise Error("the supervisor of the nodes has exited; see standard error") from None
        except BaseException:
            self.close()
            raise
        if isinstance(reply, Error):
            raise reply
        return reply

    def close(self) -> None:
        """Returns when the nodes and their files are gone."""
        with suppress(OSError):  # the supervisor has exited, or the link is closed already
            self._socket.shutdown(socket.SHUT_WR)
        with self._lock, self._socket, suppress(OSError):
            _open.discard(self)
            while self._socket.recv(4096):
                pass

    def disown(self) -> None:
        """Closes only this process's copy of the socket."""
        _open.discard(self)
        self._lock = threading.Lock()  # its holder may be a thread of the parent
        os.close(self._socket.detach())


def _disown_all() -> None:
    """A forked child must neither stop the nodes nor keep them alive."""
    for link in list(_open):
        link.disown()


_open: set[Link] = set()
os.register_at_fork(after_in_child=_disown_all)
