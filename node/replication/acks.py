"""Waits for replicas to acknowledge an offset: for WAIT, and for anything else that is held until then.

Replicas with an append-only file also report the offset that is synced to their disk, for WAITAOF.

Source: https://redis.io/commands/wait/, https://redis.io/commands/waitaof/
"""

from __future__ import annotations

from collections.abc import Callable

from node.replication.replicas import Replicas, State


class Waiter:
    """One pending wait; `cancel()` drops its callback."""

    __slots__ = ("callback", "count", "offset")

    def __init__(self, offset: int, count: int, callback: Callable[[int], None]) -> None:
        self.offset = offset
        self.count = count
        self.callback: Callable[[int], None] | None = callback

    def cancel(self) -> None:
        self.callback = None


class Acks:
    """Counts acknowledgements and calls back the waiters."""

    def __init__(self, replicas: Replicas) -> None:
        self._replicas = replicas
        self.on_ack = replicas.on_ack
        self._waiters = replicas.waiters

    def ask(self, *, synced: bool = False) -> None:
        """Asks the replicas for their offsets at the end of this turn; with `synced`, to fsync first."""
        self._replicas.wants_ack = True
        self._replicas.wants_synced_ack |= synced

    def count(self, offset: int) -> int:
        """How many replicas have acknowledged `offset`."""
        return sum(r.state is State.ONLINE and r.ack_offset >= offset for r in self._replicas)

    def count_synced(self, offset: int) -> int:
        """How many replicas have `offset` on disk."""
        return sum(r.state is State.ONLINE and r.synced_offset >= offset for r in self._replicas)

    def wait(self, offset: int, count: int, callback: Callable[[int], None]) -> Waiter:
        """Calls `callback` once, with the number of replicas, when `count` have acknowledged `offset`.

        The replicas are asked for their offsets at once.
        """
        waiter = Waiter(offset, count, callback)
        self._waiters.append(waiter)
        self.ask()
        return waiter

    def arrived(self) -> None:
        """Handles an acknowledgement: calls back the waiters that it satisfies."""
        for look in tuple(self.on_ack):
            look()
        if not self._waiters:
            return
        still: list[Waiter] = []
        ready: list[tuple[Waiter, int]] = []
        for waiter in self._waiters:
            if waiter.callback is None:
                continue
            have = self.count(waiter.offset)
            if have >= waiter.count:
                ready.append((waiter, have))
            else:
                still.append(waiter)
        self._waiters[:] = still
        for waiter, have in ready:
            if waiter.callback is not None:
                waiter.callback(have)
