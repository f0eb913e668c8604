"""import-mode: data is being copied here from another server, which decides when keys expire.

In this mode, keys are neither expired nor evicted. As on a replica, clients do not see expired keys; a write
to such a key finds it missing and removes it. The copying client (CLIENT IMPORT-SOURCE) sees all keys,
because its commands apply to the keys as the other server has them. When the mode ends, keys expire again.

Source: valkey.conf, "import-mode"; https://valkey.io/commands/client-import-source/
"""

from __future__ import annotations

from collections.abc import Callable

from node.base.state import ServerState, StateFlag
from node.config.config import Config
from node.config.table import IMPORT_MODE
from node.dataset.database import Policy


def follow_import_mode(
    config: Config, server_state: ServerState, policy: Policy, choose_expiry: Callable[[], None]
) -> None:
    """Applies the directive, now and when it changes. The dispatcher gives each command its view of keys."""

    def follow(is_on: bool) -> None:
        policy.imports = is_on
        choose_expiry()
        server_state.set(StateFlag.IMPORT_MODE, is_on)

    config.on_change(IMPORT_MODE, follow)
    if config[IMPORT_MODE]:
        follow(True)
