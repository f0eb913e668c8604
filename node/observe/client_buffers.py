"""Statistics on the buffers of all clients, for INFO and MEMORY STATS.

Each client costs a few cache misses. A few hundred are surveyed on request, at most ten times a second. More
would stall the server whenever a dashboard polls, so the cron surveys them once a second (thousands in ten
steps), and requests get the totals of the last complete pass.
"""

import math
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass

from node.base.clock import Clock
from node.client.client import Client
from node.client.lines import count_seen, not_at_rest
from node.engine.core.blob import held_bytes

ASKED_AT_ONCE = 256
STEP_CLIENTS = 2048
_STEPS = 10  # for more clients than that
_PASS_MS = 900  # just under the period of an idle cron
_KEPT_MS = 100
ACTIVE_MS = 512  # as in redis-server


@dataclass(eq=False, repr=False, slots=True)
class BufferTotals:
    """Totals for a group of clients: how many are replicas, and their buffered bytes."""

    replicas: int = 0
    active: int = 0  # clients that sent something recently
    longest_input: int = 0
    longest_output: int = 0
    client_output: int = 0
    client_shared: int = 0  # replies that only refer to long strings; not part of `client_output`
    replica_queued: int = 0
    replica_shared: int = 0  # part of `replica_queued`
    client_input: int = 0
    replica_input: int = 0

    @property
    def replica_output(self) -> int:
        return held_bytes(self.replica_queued, self.replica_shared)

    def add(self, clients: Collection[Client], now_ms: int) -> None:
        self.active += count_seen(clients, now_ms - ACTIVE_MS)
        for client in not_at_rest(clients):
            output, pending = client.output_bytes(), client.pending_bytes()
            shared = client.shared_output_bytes()
            self.longest_input = max(self.longest_input, pending)
            self.longest_output = max(self.longest_output, output + client.behind_bytes)
            if client.is_replica:
                self.replicas += 1
                self.replica_queued += output
                self.replica_shared += shared
                self.replica_input += pending
            else:
                self.client_shared += shared
                self.client_output += output - shared
                self.client_input += pending


class ClientBufferStats:
    """Sums up the buffers of all clients. `clients` is a live view of all clients.

    `replica_buffer` returns the size of the buffer that replicas share, and how much of that is in blobs.
    """

    def __init__(
        self, clients: Mapping[int, Client], clock: Clock, replica_buffer: Callable[[], tuple[int, int]]
    ) -> None:
        self._replica_buffer = replica_buffer
        self.by_id = clients
        self._clock = clock
        self._measured: tuple[int, int] | None = None  # the client count and time of the last survey
        self._left: list[Client] = []  # not yet surveyed in the current pass
        self._began_ms = 0  # of the last pass
        self._size = 0  # clients per step
        self._gathered = BufferTotals()
        self.totals = BufferTotals()

    def _new_totals(self) -> BufferTotals:
        queued, shared = self._replica_buffer()
        return BufferTotals(replica_queued=queued, replica_shared=shared)

    def measure(self) -> BufferTotals:
        """The current totals, or totals from within the last second."""
        if len(self.by_id) > ASKED_AT_ONCE:
            return self.totals
        count, now_ms = len(self.by_id), self._clock.steady_ms
        if self._measured is None or count != self._measured[0] or now_ms - self._measured[1] >= _KEPT_MS:
            self._measured = count, now_ms
            self.totals = self._new_totals()
            self.totals.add(self.by_id.values(), now_ms)
        return self.totals

    def step(self) -> None:
        """Called by the cron in each round."""
        if len(self.by_id) <= ASKED_AT_ONCE:
            self._left.clear()
            return
        if not self._left:
            if 0 <= self._clock.steady_ms - self._began_ms < _PASS_MS:
                return
            self._began_ms = self._clock.steady_ms
            self._left = list(self.by_id.values())
            self._size = STEP_CLIENTS if len(self._left) <= STEP_CLIENTS else -(-len(self._left) // _STEPS)
            self._gathered = self._new_totals()
        self._gathered.add(self._left[-self._size :], self._clock.steady_ms)
        del self._left[-self._size :]
        if not self._left:
            self.totals = self._gathered

    def due_in_s(self) -> float:
        """Seconds until the next step is due."""
        return 0 if self._left else math.inf
