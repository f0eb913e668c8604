"""The grace period: a primary that expects its replicas back soon pauses writes instead of refusing them.

Planned work has two such cases. After a planned failover they must connect to the new primary;
that period ends as soon as enough have. Before a replica is restarted, ctl announces it with
`REPLCONF GRACE-PERIOD ms`; that period lasts for the given time, because the replica has yet to leave. A
primary that hands over its last slots announces one to itself, so that writers wait for their redirection.
So do the writers of a primary that is stepping down: its replica leaves before it hears of the election.

In a shard with a record, a period also begins with every election, and whenever a needed replica disconnects.
It counts only while enough nodes are alive: nobody waits for a dead one.

Paused writes have not run, so they are refused as usual if the period expires.
"""

from collections.abc import Callable

from node.base.integers import INT64_MAX
from node.base.timers import Timer
from node.context import NodeContext

FAILOVER_MS = 10_000
ANNOUNCED_MS_MAX = 3_600_000
_REASON = "waiting_for_replicas"


class GracePeriod:
    """Pauses writes for a while, if the primary is short of replicas.

    `on_change` is called when a period is announced or expires, and must call `update`.
    """

    def __init__(self, context: NodeContext, *, on_change: Callable[[], None]) -> None:
        self._clock = context.clock
        self._timers = context.timers
        self._clients = context.clients
        self._on_change = on_change
        self._timer: Timer | None = None
        self._is_announced = self._is_planned = False
        self.has_live_replicas = False
        self.is_stepping_down = False
        self.is_pausing = False

    @property
    def is_active(self) -> bool:
        is_running = self._timer is not None and (self._is_planned or self.has_live_replicas)
        return is_running or self.is_stepping_down

    def announce(self, duration_ms: int) -> None:
        """Replaces the current period; 0 ends it."""
        self._set(duration_ms)
        self._is_announced = self._is_planned = True
        self._on_change()

    def role_changed(self, *, expects_replicas: bool) -> None:
        self._set(FAILOVER_MS if expects_replicas else 0)
        self._is_announced = self.is_stepping_down = False
        self._is_planned = expects_replicas

    def begin_unplanned(self, duration_ms: int) -> None:
        """Starts a period that needs `has_live_replicas`, unless a planned one is running."""
        if self._timer is None or not self._is_planned:
            self._set(duration_ms)
            self._is_announced = self._is_planned = False

    def update(self, *, has_too_few: bool) -> None:
        """Pauses or resumes writes."""
        if not (has_too_few or self._is_announced):
            self._set(0)
        was_pausing, self.is_pausing = self.is_pausing, has_too_few and self.is_active
        if not self.is_pausing:
            self._clients.unpause(_REASON)
        elif not was_pausing:  # without a deadline: it must not end before writes are refused again
            self._clients.pause(_REASON, INT64_MAX, all_commands=False)

    def _set(self, duration_ms: int) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if duration_ms:
            self._timer = self._timers.at(self._clock.update_steady() + duration_ms, self._expire)

    def _expire(self) -> None:
        self._timer = None
        self._on_change()
