"""The pause fields of INFO clients, named as in Valkey."""

from node.base.clock import Clock
from node.client.registry import Clients
from node.observe.info import If, Of, Sources

_REASONS = {
    "client": "client_pause",
    "shutdown": "shutdown_in_progress",
    "failover": "failover_in_progress",
    "promotion": "failover_in_progress",
    "failover command": "failover_in_progress",
}


class PauseInfo:
    """Provides the pause fields of INFO.

    If there are several pauses, reports the strictest one, and among equals the longest.
    """

    def __init__(self, clients: Clients, clock: Clock) -> None:
        self._clients = clients
        self._clock = clock
        self._reason = self._actions = "none"
        self._until_ms = 0
        clients.on_pause.append(self._recheck)

    def _recheck(self) -> None:
        pauses = self._clients.pauses()
        if not pauses:
            self._reason, self._actions, self._until_ms = "none", "none", 0
            return
        is_all, self._until_ms, reason = max((p.all_commands, p.until_ms, why) for why, p in pauses.items())
        self._reason, self._actions = _REASONS.get(reason, reason), "all" if is_all else "write"

    def _left_ms(self) -> int:
        return max(0, self._until_ms - self._clock.steady_ms)

    def fields(self) -> Sources:
        return {
            "paused_reason": Of(self, "_reason"),
            "paused_actions": Of(self, "_actions"),
            "paused_timeout_milliseconds": If(Of(self, "_until_ms"), self._left_ms, 0),
        }
