"""Statistics on the buffers of all clients, for INFO.

Up to a few thousand clients are surveyed at once, at most ten times a second. Surveying more at once would
stall the server whenever a dashboard polls. So they are surveyed a tenth at a time, ten times a second, and
INFO reports the totals of the last complete round.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from dataclasses import dataclass

from node.base.clock import Clock
from node.compiled.client_lines import count_seen, not_at_rest
from node.session.session import Session

ASKED_AT_ONCE = 2048
_PARTS = 10
_KEPT_MS = 100
_ACTIVE_MS = 512  # as in redis-server


@dataclass(slots=True, eq=False)
class Buffers:
    """Totals for a group of clients: how many are replicas, and their buffered bytes."""

    replicas: int = 0
    active: int = 0  # clients that sent something recently
    longest_input: int = 0
    longest_output: int = 0
    client_output: int = 0
    replica_output: int = 0

    def add(self, sessions: Collection[Session], now_ms: int) -> None:
        self.active += count_seen(sessions, now_ms - _ACTIVE_MS)
        for session in not_at_rest(sessions):
            transport = session.transport
            output = transport.output_bytes()
            self.longest_input = max(self.longest_input, transport.pending_bytes())
            self.longest_output = max(self.longest_output, output)
            if session.is_replica:
                self.replicas += 1
                self.replica_output += output
            else:
                self.client_output += output


class ClientsSurvey:
    """`sessions` is a live view of all sessions."""

    def __init__(self, sessions: Mapping[int, Session], clock: Clock) -> None:
        self._sessions = sessions
        self._clock = clock
        self._looked: tuple[int, int] | None = None  # the client count and time of the last survey
        self._left: list[Session] = []  # not yet surveyed in the current round
        self._size = 0  # sessions per step
        self._gathered = Buffers()
        self.told = Buffers()

    def __len__(self) -> int:
        return len(self._sessions)

    def look(self) -> Buffers:
        """The current totals, or totals from within the last second."""
        if len(self._sessions) > ASKED_AT_ONCE:
            return self.told
        count, now_ms = len(self._sessions), self._clock.now_ms
        if self._looked is None or count != self._looked[0] or now_ms - self._looked[1] >= _KEPT_MS:
            self._looked = count, now_ms
            self.told = Buffers()
            self.told.add(self._sessions.values(), now_ms)
        return self.told

    def step(self) -> None:
        """Called by the cron every 100 ms while there are many clients."""
        if len(self._sessions) <= ASKED_AT_ONCE:
            self._left.clear()
            return
        if not self._left:
            self._left = list(self._sessions.values())
            self._size = -(-len(self._left) // _PARTS)
            self._gathered = Buffers()
        self._gathered.add(self._left[-self._size :], self._clock.now_ms)
        del self._left[-self._size :]
        if not self._left:
            self.told = self._gathered

    def due_in_s(self) -> float:
        """Seconds until the next step is due."""
        return 0 if len(self._sessions) > ASKED_AT_ONCE else math.inf
