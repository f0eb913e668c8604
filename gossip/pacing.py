"""When a node should read its links in batches, and when it should send less.

When many nodes join or fail at once, every node gets hundreds of messages, one at a time. Waking up for a
message costs more than handling it, and each vote costs a write to disk. So while a large cluster changes
that fast, a node *rests* between two readings of its links, and then handles all that has come together.
A replica whose own primary is in trouble does not rest, because the next candidate waits for its request.
Nor does a named voter, for which every election waits.

The bus is *congested* during such changes, and while many PONGs take long. Nodes that do not answer at all
are no sign of that, so a silent zone is detected as quickly as a single node.
"""

from collections import deque

from gossip.member import Member

MEMBERS_MIN = 8
"""Events about so many members within WINDOW_MS start the rests. A few failovers in a row concern fewer."""
WINDOW_MS = 1_000
REST_MS_MAX = 200
SLOW_MS = 500
PONGS_KEPT = 8


class BusPacer:
    def __init__(self) -> None:
        self._events_ms: dict[Member | None, int] = {}  # of the latest members, the oldest first
        self._until_ms = 0
        self._were_slow: deque[bool] = deque(maxlen=PONGS_KEPT)

    def note(self, about: Member | None, now_ms: int) -> None:
        """Record an event that concerns a member of another shard, or an unknown node."""
        events_ms = self._events_ms
        events_ms.pop(about, None)
        events_ms[about] = now_ms
        if len(events_ms) == MEMBERS_MIN:
            self._until_ms = events_ms.pop(next(iter(events_ms))) + WINDOW_MS

    def answered(self, after_ms: int) -> None:
        """Record the round-trip time of a PING."""
        self._were_slow.append(after_ms > SLOW_MS)

    def is_congested(self, now_ms: int) -> bool:
        return now_ms <= self._until_ms or sum(self._were_slow) >= PONGS_KEPT // 2

    def rest_ms(self, me: Member, member_count: int, now_ms: int) -> int:
        """A millisecond per member, or 0."""
        if now_ms > self._until_ms:
            return 0
        primary = me.primary
        if primary is not None and (primary.unreachable or not (primary.link and primary.link.is_open)):
            return 0
        return min(member_count, REST_MS_MAX)
