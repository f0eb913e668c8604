"""The test's end of the socket to a supervisor.

A request is a pickled method name with its arguments; the reply is the pickled result, or an Error. There is
one request at a time. The supervisor takes the end of its input as the order to clean up, and its own end of
the socket closes when it has finished.
"""

import os
import pickle
import socket
import threading
from contextlib import suppress
from typing import Any

from shoal.testing.forks import Fork, node_servers, socket_pair, supervisor_server


class Error(Exception):
    """The nodes could not do what was asked, or did not do it in time."""


class SupervisorLink:
    """Starts a supervisor for this `kind` of setup: `node`, `cluster` or `sentinel`."""

    def __init__(self, kind: str) -> None:
        self._lock = threading.Lock()
        server, for_nodes = supervisor_server(), node_servers()
        self._socket, theirs = socket_pair()
        _open.add(self)
        with theirs, suppress(ConnectionError):  # the first request reports it
            Fork(server, [kind], [2, 2, *(each.fileno() for each in (theirs, *for_nodes))], os.getcwd())

    @property
    def is_open(self) -> bool:
        return self in _open

    def ask(self, method: str, *args: object) -> Any:
        """Calls a method of the supervisor.

        Raises Error. An interruption closes the link, since the reply would be taken for the next one.
        """
        request = pickle.dumps((method, args))
        try:
            with self._lock, self._socket.makefile("rb") as replies:
                self._socket.sendall(request)
                reply = pickle.load(replies)
        except EOFError, ConnectionError:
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
    """Disowns all links in a forked child, which must neither stop the nodes nor keep them alive."""
    for link in list(_open):
        link.disown()


_open: set[SupervisorLink] = set()
os.register_at_fork(after_in_child=_disown_all)
