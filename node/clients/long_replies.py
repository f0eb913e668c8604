"""Replies that take long to put together: made in slices, between which others are served."""

from __future__ import annotations

import time
from collections.abc import Callable, Hashable, Iterator

from node.base.clock import Clock
from node.base.timers import Timers
from node.clients.registry import POSTPONED, Clients
from node.session.session import Block, Session

SLICE_S = 0.0005


class _Making:
    """One reply under way, and who waits for it."""

    def __init__(self, pieces: Iterator[bytes], finish: Callable[[list[bytes]], bytes]) -> None:
        self._pieces, self._finish = pieces, finish
        self._made: list[bytes] = []
        self.waiting: dict[Session, None] = {}

    def go_on(self) -> bytes | None:
        """For a slice. The reply, when it is whole."""
        end_s = time.monotonic() + SLICE_S
        for piece in self._pieces:
            self._made.append(piece)
            if time.monotonic() > end_s:
                return None
        return self._finish(self._made)


class LongReplies:
    """One per node."""

    def __init__(self, clock: Clock, clients: Clients, timers: Timers) -> None:
        self._clock = clock
        self._clients = clients
        self._timers = timers
        self._under_way: dict[Hashable, _Making] = {}

    def answer(
        self,
        session: Session,
        name: Hashable,
        pieces: Iterator[bytes],
        finish: Callable[[list[bytes]], bytes],
    ) -> bytes | Block:
        """What a handler returns whose reply `finish` makes of `pieces`. All who ask for the same `name`
        meanwhile get the same. A client that is alone, or cannot wait, gets it at once.
        """
        if session.deny_blocking or len(self._clients.sessions) <= 1:
            return finish(list(pieces))
        if name not in self._under_way:
            self._under_way[name] = _Making(pieces, finish)
            self._later(name)
        waiting = self._under_way[name].waiting
        waiting[session] = None
        return Block(POSTPONED, None, lambda: b"", lambda: waiting.pop(session), may_time_out=False)

    def _later(self, name: Hashable) -> None:
        self._timers.at(self._clock.update() + 1, lambda: self._work(name))

    def _work(self, name: Hashable) -> None:
        reply = self._under_way[name].go_on()
        if reply is None:
            self._later(name)
            return
        for session in list(self._under_way.pop(name).waiting):
            self._clients.unblock(session, reply)
