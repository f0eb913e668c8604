"""When a node should read its links in batches.

When many nodes join or fail at once, every node gets hundreds of messages, one at a time. Waking up for a
message costs more than handling it, and each vote costs a write to disk. So while a large cluster changes
that fast, a node *rests* between two readings of its links, and then handles all that has come together.
A replica whose own primary is in trouble does not rest, because the next candidate waits for its request.
"""

from __future__ import annotations

from collections import deque

from gossip.member import Member

EVENTS_MIN = 12
"""So many events within WINDOW_MS start the rests. One fail-over has fewer."""
WINDOW_MS = 1_000
REST_MS_MAX = 200


class Pace:
    def __init__(self) -> None:
        self._events_ms = deque([0] * EVENTS_MIN, maxlen=EVENTS_MIN)

    def note(self, now_ms: int) -> None:
        """Something has happened to another shard."""
        self._events_ms.append(now_ms)

    def rest_ms(self, me: Member, member_count: int, now_ms: int) -> int:
        """A millisecond per member, or 0."""
        if now_ms - self._events_ms[0] > WINDOW_MS:
            return 0
        primary = me.primary
        if primary is not None and (primary.unreachable or not (primary.link and primary.link.is_open)):
            return 0
        return min(member_count, REST_MS_MAX)
