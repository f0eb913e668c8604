"""import-mode: data is being copied here from another server, which decides when keys expire.

In this mode, keys are neither expired nor evicted. As on a replica, clients do not see expired keys; a write
to such a key finds it missing and removes it. The copying client (CLIENT IMPORT-SOURCE) sees all keys,
because its commands apply to the keys as the other server has them. When the mode ends, keys expire again.

While the mode lasts, writes take the dispatcher's full path, which runs commands through `run`.

Source: valkey.conf, "import-mode"; https://valkey.io/commands/client-import-source/
"""

from __future__ import annotations

from collections.abc import Callable

from node.base.guards import Guard, Guards
from node.config.config import Config
from node.config.table import IMPORT_MODE
from node.keyspace.database import Policy
from node.registry.registry import Command
from node.dispatch.dispatcher import Dispatcher
from node.client.session import Block, Session


class Importing:
    """Follows the directive. `keys_expire` says whether keys expire here outside the mode; `choose_expiry` is
    called when the mode starts or ends.
    """

    def __init__(
        self,
        config: Config,
        guards: Guards,
        policy: Policy,
        dispatcher: Dispatcher,
        keys_expire: Callable[[], bool],
        choose_expiry: Callable[[], None],
    ) -> None:
        self._guards = guards
        self._policy = policy
        self._dispatcher = dispatcher
        self._keys_expire = keys_expire
        self._choose_expiry = choose_expiry
        config.on_change(IMPORT_MODE, self._follow)
        if config[IMPORT_MODE]:
            self._follow(True)

    def _follow(self, is_on: bool) -> None:
        self._policy.imports = is_on
        self._choose_expiry()
        self._dispatcher.run_command = self.run if is_on else None
        self._guards.set(Guard.IMPORTING, is_on)

    def run(self, session: Session, command: Command, argv: list[bytes]) -> bytes | Block:
        """Runs a command with the view of expired keys that its client should have."""
        reply: bytes | Block
        policy = self._policy
        if session.imports and not policy.obeys:
            policy.obeys = True
            try:
                reply = command.run(session.call, argv)
            finally:
                policy.obeys = False
        elif command.is_write and not policy.obeys:
            policy.expires = self._keys_expire()
            try:
                reply = command.run(session.call, argv)
            finally:
                policy.expires = False
        else:
            reply = command.run(session.call, argv)
        return reply
