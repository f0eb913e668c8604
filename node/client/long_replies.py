"""Replies that take long to build. They are built in slices and sent in chunks, with other clients served in
between. The client that asked is blocked meanwhile; one in a transaction or a script is answered at once.
"""

import time
from collections.abc import Callable, Hashable, Iterator, Sequence
from itertools import chain
from typing import TypeVar

from node.base.clock import Clock
from node.base.timers import Timers
from node.client.blocks import Block
from node.client.budget import is_over_budget
from node.client.client import Client
from node.client.registry import POSTPONED, Clients

SLICE_S = 0.0002
ITEMS_AT_ONCE = 32

Item = TypeVar("Item")
Finish = Callable[[list[bytes]], list[bytes]]
"""Turns the chunks that the slices have built into those of the reply."""


class _Building:
    """One reply in progress, and the clients that wait for it."""

    def __init__(self, pieces: Iterator[bytes], finish: Finish) -> None:
        self._pieces, self._finish = pieces, finish
        self._chunks: list[bytes] = []
        self.built_bytes = 0
        self.waiting: dict[Client, None] = {}

    def run_slice(self, exempted: Callable[[bytes], bytes]) -> list[bytes] | None:
        """Returns the reply's chunks when it is complete."""
        end_s = time.monotonic() + SLICE_S
        built = [b""]  # so that joining makes a new object
        for piece in self._pieces:
            built.append(piece)
            if time.monotonic() > end_s:
                self._chunks.append(exempted(b"".join(built)))
                self.built_bytes += len(self._chunks[-1])
                return None
        return self._finish([*self._chunks, exempted(b"".join(built))])


class LongReplies:
    """One per node. Its methods return what the handler returns. `exempted` leaves bytes out of maxmemory."""

    def __init__(
        self, clock: Clock, clients: Clients, timers: Timers, exempted: Callable[[bytes], bytes]
    ) -> None:
        self._exempted = exempted
        self._clock = clock
        self._clients = clients
        self._timers = timers
        self._in_progress: dict[Hashable, _Building] = {}

    def array(self, client: Client, items: Sequence[Item], encode: Callable[[Item], bytes]) -> bytes | Block:
        """An array of `items`; a short one is built at once."""
        return self.each(client, b"*%d\r\n" % len(items), items, encode)

    def each(
        self, client: Client, head: bytes, items: Sequence[Item], encode: Callable[[Item], bytes]
    ) -> bytes | Block:
        """`head`, then each of `items`; a short reply is built at once."""
        pieces = chain([head], map(encode, items))
        return b"".join(pieces) if len(items) <= ITEMS_AT_ONCE else self.answer(client, pieces)

    def answer(
        self, client: Client, pieces: Iterator[bytes], finish: Finish = list, shared_as: Hashable = None
    ) -> bytes | Block:
        """The reply that consists of `pieces`. An empty piece only marks a point where a slice may end.

        Clients that give the same `shared_as` meanwhile get the same reply. A lone client never waits.
        """
        if client.in_unit or len(self._clients.by_id) <= 1:
            return b"".join(finish(list(pieces)))
        name = client if shared_as is None else shared_as
        if name not in self._in_progress:
            self._in_progress[name] = _Building(pieces, finish)
            self._later(name)
        waiting = self._in_progress[name].waiting
        waiting[client] = None
        return Block(POSTPONED, None, lambda: b"", lambda: waiting.pop(client), may_time_out=False)

    def built_bytes(self, client: Client) -> int:
        """The size so far of a reply that is being built for this client alone."""
        building = self._in_progress.get(client)
        return 0 if building is None else building.built_bytes

    def _later(self, name: Hashable) -> None:
        self._timers.at(self._clock.update_steady() + 1, lambda: self._work(name))

    def _work(self, name: Hashable) -> None:
        if is_over_budget():
            self._later(name)
            return
        building = self._in_progress.pop(name)
        with self._clients.working_for(building.waiting):
            chunks = building.run_slice(self._exempted) if building.waiting else []
            if chunks is None:
                self._in_progress[name] = building
                self._later(name)
                return
            for client in list(building.waiting):
                self._clients.unblock_paced(client, chunks)
