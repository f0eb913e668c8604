"""Decides when a node leaves a proxy port that it shares with other nodes.

The kernel gives each listener its share of new connections, so a node that cannot serve must stop listening.
But if no node can serve, all stay, so that clients get an error that says why. A node that is cut off cannot
learn over the bus which case it is in. So each node that can serve binds the UDP port of the same number, as
a shared lock that ends with the process. Nothing is sent to that port or read from it.

A replica would forward every request, so it leaves the connections to the primaries. It does so only while
two of them run on its machine, so that one still listens if the other dies. Closing a listener resets the
connections that it is just establishing, so a replica that could stay waits until none has arrived lately.
"""

import socket
from contextlib import suppress
from enum import Enum, auto

from gossip.core import Core
from node.base.faults import Faults
from node.base.state import StateFlag
from node.config import table as directives
from node.context import NodeContext

_LOOPBACK = {"*": "127.0.0.1", "0.0.0.0": "127.0.0.1", "::*": "::1", "::": "::1"}
QUIET_S = 1.0


class LeaveReason(Enum):
    """Why a node has left the port."""

    SPARE = auto()  # primaries accept in its place; its clients stay
    SYNCING = auto()  # it still forwards requests, so its clients stay
    CUT_OFF = auto()  # its clients are drained
    ORDERED = auto()  # its clients are closed at once, because the process is about to be stopped


class SharedPort:
    """Decides when this node leaves a shared proxy port.

    `absence` and `is_unable` are as of the last `update`. A node never leaves a port of its own.
    """

    def __init__(self, context: NodeContext, *, faults: Faults, core: Core) -> None:
        self._config = context.config
        self._state = context.server_state
        self._faults = faults
        self._core = core
        self._port = (
            context.config[directives.CLUSTER_PROXY_PORT] or context.config[directives.CLUSTER_PROXY_TLS_PORT]
        )
        self._lock: socket.socket | None = None
        self.absence: LeaveReason | None = None
        self.is_unable = False
        context.config.on_change_of((directives.BIND,), self.release)

    def update(self, *, is_leaving: bool, quiet_s: float) -> None:
        """Decides again whether to stay on the port.

        `is_leaving` if the node shuts down or has no cluster. Its last client arrived `quiet_s` ago.
        """
        config = self._config
        if not (self._port and config[directives.CLUSTER_PROXY_REUSE_PORT] and config[directives.BIND]):
            return
        reason = None if is_leaving else self._reason_to_leave()
        self.is_unable = reason is not None
        if reason is None and quiet_s >= QUIET_S and self._is_spare():
            reason = LeaveReason.SPARE
        if is_leaving or reason is not None:
            self.release()
        self.absence = reason if reason in (None, LeaveReason.ORDERED) or self._can_another_serve() else None
        if self._lock is None and not (is_leaving or self.is_unable or self.absence):
            with suppress(OSError):  # another node is testing the lock; the next update tries again
                self._lock = self._bind(socket.SO_REUSEPORT)

    def can_serve(self, *, is_leaving: bool) -> bool:
        """Whether this node or another that shares the port has no reason to leave it."""
        if self._port and not is_leaving and self._reason_to_leave() is None:
            return True
        is_shared = self._port and self._config[directives.CLUSTER_PROXY_REUSE_PORT]
        return (
            bool(is_shared and self._config[directives.BIND]) and not self._lock and self._can_another_serve()
        )

    def release(self) -> None:
        if self._lock is not None:
            self._lock.close()
            self._lock = None

    def _reason_to_leave(self) -> LeaveReason | None:
        faults, cluster = self._faults, self._core.state
        if faults.is_off_port:
            return LeaveReason.ORDERED
        missed = (each for each in cluster.voters() if each.unreachable or each.node_id in faults.cut)
        if cluster.is_alone_without(missed):
            return LeaveReason.CUT_OFF
        if StateFlag.LOADING in self._state or StateFlag.STALE in self._state:
            return LeaveReason.SYNCING
        return None

    def _is_spare(self) -> bool:
        cluster = self._core.state
        if cluster.me.owns_slots or not self._config[directives.CLUSTER_PROXY_PREFER_PRIMARIES]:
            return False
        local = [each for each in cluster.slot_owners() if each.ip == cluster.me.ip]
        return sum(not (each.unreachable or each.node_id in self._faults.cut) for each in local) >= 2

    def _can_another_serve(self) -> bool:
        """Another program's UDP socket fails both tests. SO_REUSEADDR lets nodes test at the same time."""
        is_held = not self._can_bind(socket.SO_REUSEADDR)
        return is_held and self._can_bind(socket.SO_REUSEADDR, socket.SO_REUSEPORT)

    def _can_bind(self, *options: int) -> bool:
        try:
            self._bind(*options).close()
        except OSError:
            return False
        return True

    def _bind(self, *options: int) -> socket.socket:
        """Returns a bound UDP socket. Raises OSError."""
        host = self._config[directives.BIND][0].lstrip("-")
        bound = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM)
        try:
            for option in options:
                bound.setsockopt(socket.SOL_SOCKET, option, 1)
            bound.bind((_LOOPBACK.get(host, host), self._port))
        except OSError:
            bound.close()
            raise
        return bound
