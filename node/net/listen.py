"""Listening sockets: binding, accepting, and the checks before a connection's first request.

Source: redis.conf's chapters on bind, protected-mode, maxclients, unixsocket and tcp-keepalive.
"""

import errno
import grp
import math
import os
import select
import socket
import stat
import time
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from node.base.accepting import ACCEPT_PAUSE_MS
from node.base.platform import TCP_KEEPIDLE
from node.net.accepting import Accepting

_NO_SUCH_ADDRESS = frozenset(
    (
        errno.EADDRNOTAVAIL,
        errno.ENOPROTOOPT,
        errno.EPROTONOSUPPORT,
        errno.ESOCKTNOSUPPORT,
        errno.EPFNOSUPPORT,
        errno.EAFNOSUPPORT,
    )
)
_OUT_OF_DESCRIPTORS = frozenset((errno.EMFILE, errno.ENFILE))
_WARNING_PERIOD_S = 1.0
KEEPIDLE_MAX_S = 32767  # the maximum on Linux


Accepted = Callable[[int, bytes, bytes], object]
"""Takes a new connection, the peer's address and our own."""


class ListenError(Exception):
    """An address cannot be listened on; the text says which and why."""


def tcp_listeners(
    addresses: tuple[str, ...], port: int, backlog: int | None, *, is_shared: bool = False
) -> list[socket.socket]:
    """Sockets listening on every address, `*` and `-::*` being all interfaces of a family.

    An address with a leading `-` may be missing on this machine. Raises ListenError for any other failure. A
    port that `is_shared` may have other such listeners, and the kernel gives each connection to one of them.
    Without a `backlog` the sockets are only bound.
    """
    listeners: list[socket.socket] = []
    try:
        for written in addresses:
            optional = written.startswith("-")
            try:
                listeners.append(_tcp_listener(written.lstrip("-"), port, backlog, is_shared))
            except OSError as error:
                if not (optional and error.errno in _NO_SUCH_ADDRESS):
                    shown = written if ":" not in written else f"[{written}]"
                    raise ListenError(
                        f"Could not create server TCP listening socket {shown}:{port}: bind: {error.strerror}"
                    ) from error
    except ListenError:
        for listener in listeners:
            listener.close()
        raise
    return listeners


def _tcp_listener(address: str, port: int, backlog: int | None, is_shared: bool) -> socket.socket:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    host = {"*": "", "::*": "::"}.get(address, address)
    listener = socket.socket(family, socket.SOCK_STREAM)
    try:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if is_shared:
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        if family == socket.AF_INET6:
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        listener.bind((host, port))
        if backlog is not None:
            listener.listen(backlog)
        listener.setblocking(False)
    except OSError:
        listener.close()
        raise
    return listener


def unix_listener(path: str, mode: int, group: str, backlog: int) -> socket.socket:
    """A listening unix socket. Raises ListenError.

    Replaces a stale socket file, but not one that a process listens on, nor any other file.
    """
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        _remove_stale(path)
        listener.bind(path)
        if group:
            os.chown(path, -1, _group_id(group))
        if mode:
            os.chmod(path, mode)
        listener.listen(backlog)
        listener.setblocking(False)
    except OSError as error:
        listener.close()
        raise ListenError(f"Could not create the unix socket {path}: {error.strerror or error}") from error
    return listener


def _remove_stale(path: str) -> None:
    """Removes a stale socket file. Raises OSError if the file is in use or not a socket."""
    try:
        is_socket = stat.S_ISSOCK(os.stat(path).st_mode)
    except FileNotFoundError:
        return
    if not is_socket:
        raise OSError(errno.EEXIST, "a file of that name exists and is not a socket")
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.setblocking(False)  # a busy listener's backlog may be full, which also shows that it is alive
        if probe.connect_ex(path) != errno.ECONNREFUSED:
            raise OSError(errno.EADDRINUSE, "another process listens there")
    os.unlink(path)


def _group_id(name: str) -> int:
    try:
        return grp.getgrnam(name).gr_gid
    except KeyError:
        raise OSError(errno.EINVAL, f"there is no group '{name}'") from None


class ListenerDeps(NamedTuple):
    """What a listener needs of the rest of the node."""

    warn: Callable[[str], None]
    watch: Callable[[int, int], None]  # sets the events that the event loop waits for on a descriptor
    after: Callable[[int, Callable[[], None]], object]  # schedules a callback after a delay in milliseconds


class Listener(Accepting):
    """A listening socket as the event loop sees it; `accepted` gets each connection.

    `accepts_per_turn` limits the connections accepted in one turn. One descriptor is held in reserve. When
    the process runs out, it is used to accept and close a connection that would otherwise keep the listener
    ready and the loop busy. After any other error the listener pauses: see node.base.accepting.
    """

    def __init__(
        self,
        listener: socket.socket,
        accepted: Accepted,
        accepts_per_turn: Callable[[], int],
        deps: ListenerDeps,
    ) -> None:
        super().__init__(listener, _only_address(listener), accepted, accepts_per_turn)
        self._deps = deps
        self._warned_s = -math.inf
        self._reserve: int | None = None
        self._take_reserve()

    def close(self) -> None:
        self.socket.close()
        self._release_reserve()

    def recover(self, failed: OSError) -> None:
        if time.monotonic() - self._warned_s >= _WARNING_PERIOD_S:
            self._warned_s = time.monotonic()
            self._deps.warn(f"Accepting client connection: {failed.strerror}")
        if failed.errno not in _OUT_OF_DESCRIPTORS or not self._turn_away():
            self.pause()

    def _turn_away(self) -> bool:
        """Accepts and closes the next connection; False if even that fails."""
        self._release_reserve()
        try:
            self.socket.accept()[0].close()
        except OSError:
            return False
        finally:
            self._take_reserve()
        return True

    def _take_reserve(self) -> None:
        with suppress(OSError):  # another process or thread took the descriptor; `_turn_away` tries again
            self._reserve = os.open(os.devnull, os.O_RDONLY | os.O_CLOEXEC)

    def _release_reserve(self) -> None:
        if self._reserve is not None:
            os.close(self._reserve)
            self._reserve = None

    def pause(self) -> None:
        """Accepts nothing for a moment."""
        self._deps.watch(self.socket.fileno(), 0)
        self._deps.after(ACCEPT_PAUSE_MS, self._resume)

    def _resume(self) -> None:
        if self.socket.fileno() >= 0:
            self._deps.watch(self.socket.fileno(), select.POLLIN)

    def writable(self) -> None:
        raise AssertionError("a listening socket is never writable")

    def hung_up(self) -> None:
        raise AssertionError("a listening socket never hangs up")


def _only_address(listener: socket.socket) -> bytes | None:
    """The local address of all its connections, as shown to clients; None if bound to all interfaces."""
    if listener.family == socket.AF_UNIX:
        return f"{listener.getsockname()}:0".encode()
    host, port, *_ = listener.getsockname()
    if host in ("0.0.0.0", "::"):
        return None
    return (f"[{host}]:{port}" if ":" in host else f"{host}:{port}").encode()


def set_tcp_options(listener: socket.socket, keepalive_s: int) -> None:
    """Sets the options that future connections inherit from the listener.

    These are TCP_NODELAY and, if `keepalive_s` is set, probes that detect a dead peer after about twice that.
    """
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, bool(keepalive_s))
    if keepalive_s:
        idle_s = min(keepalive_s, KEEPIDLE_MAX_S)
        listener.setsockopt(socket.IPPROTO_TCP, TCP_KEEPIDLE, idle_s)
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, max(1, idle_s // 3))
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 3)
