"""Fault injection with DEBUG FAULT, for drills that run without privileges.

There are two kinds. Peers can be *cut off*: bus frames to and from them vanish, as with total packet loss
(nobody is notified, and connections stay open until one side gives up). Connections to them for replication,
MIGRATE and migrations are closed, and no new ones are made. Their kernels still answer, so the node timeout
applies, unless the cut is *dark* (`gossip.bus.silence`). And the disk can be *slow*: each sync of the AOF
or of nodes.conf is delayed. Every fault ends by itself after its duration, because the client that asked for
it may have died. So does the absence from a shared proxy port, which is ordered before a node is paused.

Without faults, the cost is one check of an empty set per frame and nothing per command.
"""

import time
from collections.abc import Callable
from typing import Protocol

FOR_MS_MAX = 3_600_000
SYNC_DELAY_MS_MAX = 60_000
_SLICE_S = 0.05  # so that a delayed sync notices when the fault ends


class Cancellable(Protocol):
    """A timer that can be cancelled."""

    def cancel(self) -> None: ...


class Faults:
    """The faults injected into this node.

    `after` schedules a callback after a delay in milliseconds. `on_cut` and `on_healed` get the peers.
    """

    def __init__(self, after: Callable[[int, Callable[[], None]], Cancellable]) -> None:
        self._after = after
        self._timers: dict[str, Cancellable] = {}
        self.cut: frozenset[str] = frozenset()
        self.is_dark = False
        self.sync_delay_ms = 0
        self.is_off_port = False
        self.on_sync_delay: list[Callable[[], None]] = []
        self.on_port_change: list[Callable[[], None]] = []
        self.on_cut: list[Callable[[frozenset[str]], None]] = []
        self.on_healed: list[Callable[[frozenset[str]], None]] = []

    def cut_off(self, peers: frozenset[str], for_ms: int, *, is_dark: bool = False) -> None:
        """Cuts off exactly these peers (node ids, client `host:port`) for `for_ms`, or until healed."""
        self.join()
        self.cut, self.is_dark = peers, is_dark
        self._timers["cut"] = self._after(for_ms, self.join)
        for callback in self.on_cut:
            callback(peers)

    def join(self) -> None:
        """Ends the cut-off of all peers."""
        self._forget("cut")
        peers, self.cut = self.cut, frozenset()
        if peers:
            for callback in self.on_healed:
                callback(peers)

    def slow_down(self, delay_ms: int, for_ms: int) -> None:
        """Delays every sync by `delay_ms`, for `for_ms` or until healed."""
        self._set_sync_delay(delay_ms)
        self._timers["disk"] = self._after(for_ms, self.speed_up)

    def speed_up(self) -> None:
        """Ends the sync delay."""
        self._set_sync_delay(0)

    def _set_sync_delay(self, delay_ms: int) -> None:
        self._forget("disk")
        self.sync_delay_ms = delay_ms
        for callback in self.on_sync_delay:
            callback()

    def leave_port(self, for_ms: int) -> None:
        """Stays off a shared proxy port for `for_ms`, or until healed; 0 returns to it."""
        self._forget("port")
        self.is_off_port = for_ms > 0
        if for_ms:
            self._timers["port"] = self._after(for_ms, lambda: self.leave_port(0))
        for callback in self.on_port_change:
            callback()

    def heal(self) -> None:
        """Ends all faults."""
        self.join()
        self.speed_up()
        self.leave_port(0)

    def may_reach(self, host: str, port: int) -> bool:
        """Whether a connection to this client port is allowed."""
        return not self.cut or f"{host}:{port}" not in self.cut

    def before_sync(self) -> None:
        """Sleeps as long as a slow disk would take. Called before each sync, from any thread."""
        waited_s = 0.0
        while (left_s := self.sync_delay_ms / 1000 - waited_s) > 0:
            pause_s = min(left_s, _SLICE_S)
            time.sleep(pause_s)
            waited_s += pause_s

    def _forget(self, what: str) -> None:
        timer = self._timers.pop(what, None)
        if timer is not None:
            timer.cancel()
