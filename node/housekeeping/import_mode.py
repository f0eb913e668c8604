"""import-mode: data is being copied here from another server, which decides when keys expire.

In this mode, keys are neither expired nor evicted. As on a replica, clients do not see expired keys; a write
to such a key finds it missing and removes it. The copying client (CLIENT IMPORT-SOURCE) sees all keys,
because its commands apply to the keys as the other server has them. When the mode ends, keys expire again.

A client that subscribes to `ANNOUNCEMENT` before it turns the mode on ties the mode to its own life: the mode
ends a few seconds after the last subscriber has gone. ctl does that, since it may be killed.

Source: valkey.conf, "import-mode"; https://valkey.io/commands/client-import-source/
"""

from collections.abc import Callable

from node.base.state import StateFlag
from node.client.modes import Kind
from node.config.table import IMPORT_MODE
from node.context import NodeContext
from node.dispatch.channels import Channels

ANNOUNCEMENT = b"shoal-ctl-import"
GRACE_S = 4
"""Long enough for ctl to replace a broken connection."""


class ImportMode:
    """Applies the directive, now and when it changes. The dispatcher gives each command its view of keys."""

    def __init__(self, context: NodeContext, channels: Channels, choose_expiry: Callable[[], None]) -> None:
        self._context = context
        self._channels = channels
        self._choose_expiry = choose_expiry
        self._is_tied = False
        self._absent_s = 0
        context.config.on_change(IMPORT_MODE, self._follow)
        if context.config[IMPORT_MODE]:
            self._follow(True)

    def every_second(self) -> None:
        if not self._is_tied:
            return
        self._absent_s = 0 if self._is_announced() else self._absent_s + 1
        if self._absent_s >= GRACE_S:
            self._context.log.warning("The ctl that turned import-mode on is gone. Keys expire again.")
            self._context.config.set_many([(IMPORT_MODE.name.encode(), b"no")], is_loading=False)

    def _follow(self, is_on: bool) -> None:
        self._context.policy.imports = is_on
        self._choose_expiry()
        self._context.server_state.set(StateFlag.IMPORT_MODE, is_on)
        self._is_tied, self._absent_s = is_on and self._is_announced(), 0

    def _is_announced(self) -> bool:
        return ANNOUNCEMENT in self._channels.names(Kind.CHANNEL)
