"""How much waits in the buffers of all clients: what INFO tells of them.

Up to some thousand clients are asked at once, at most ten times a second. To ask more would stop everybody
whenever a dashboard looks, so they are asked a tenth at a time, ten times a second, and the sums of the last
whole round are told.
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
    """Of some clients: how many are replicas, and bytes that wait."""

    replicas: int = 0
    active: int = 0  # who sent something lately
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
    """`sessions` are all there are, as they come and go."""

    def __init__(self, sessions: Mapping[int, Session], clock: Clock) -> None:
        self._sessions = sessions
        self._clock = clock
        self._looked: tuple[int, int] | None = None  # how many clients there were at the last look, and when
        self._left: list[Session] = []  # of the round that is under way
        self._size = 0  # of its parts
        self._gathered = Buffers()
        self.told = Buffers()

    def __len__(self) -> int:
        return len(self._sessions)

    def look(self) -> Buffers:
        """Now, or within the last second."""
        if len(self._sessions) > ASKED_AT_ONCE:
            return self.told
        count, now_ms = len(self._sessions), self._clock.now_ms
        if self._looked is None or count != self._looked[0] or now_ms - self._looked[1] >= _KEPT_MS:
            self._looked = count, now_ms
            self.told = Buffers()
            self.told.add(self._sessions.values(), now_ms)
        return self.told

    def step(self) -> None:
        """Called by the cron, every 100 ms while there are many."""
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
        """When the next step is."""
        return 0 if len(self._sessions) > ASKED_AT_ONCE else math.inf
