"""The thresholds for large requests and replies, and the costs per key while HOTKEYS is tracking.

`node.dispatch.observers` applies them to each call.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

from node.client.client import Client
from node.config.config import Config
from node.config.table import COMMANDLOG_REPLY_LARGER_THAN, COMMANDLOG_REQUEST_LARGER_THAN
from node.registry.command import Command

if TYPE_CHECKING:
    from node.observe.key_costs import KeyCosts

_NEVER_BYTES = 1 << 62

OnLarge = Callable[[Client, Command, list[bytes], int, int], None]
"""Client, command, request, and the sizes of request and reply, at least one of which is large."""


class CallCosts:
    """Decides which costs of calls are recorded.

    Requests from `request_bytes` and replies from `reply_bytes` up are large. `costs` holds the costs per
    key; it is None while keys are not tracked.
    """

    def __init__(self, config: Config, on_large: OnLarge) -> None:
        self._config = config
        self.on_large = on_large
        self.costs: KeyCosts | None = None
        self.on_change: list[Callable[[], None]] = []
        config.on_change_of((COMMANDLOG_REQUEST_LARGER_THAN, COMMANDLOG_REPLY_LARGER_THAN), self._follow)
        self._follow()

    def _follow(self) -> None:
        self.request_bytes = _limit(self._config[COMMANDLOG_REQUEST_LARGER_THAN])
        self.reply_bytes = _limit(self._config[COMMANDLOG_REPLY_LARGER_THAN])
        for changed in self.on_change:
            changed()

    def track(self, costs: KeyCosts | None) -> None:
        """Starts timing every call with keys, and reporting it to `costs`."""
        self.costs = costs
        self._follow()


def _limit(directive_bytes: int) -> int:
    return _NEVER_BYTES if directive_bytes < 0 else directive_bytes
