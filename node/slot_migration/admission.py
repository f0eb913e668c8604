"""Decides when an import may start, so that imports do not starve full syncs and AOF rewrites.

Staged keys are in no snapshot, so those wait until no import is running. In return, a new import waits for
the ones that are already pending. The wait is bounded, because a source gives up after repl-timeout.
"""

from collections.abc import Callable

import trio

from node.config import table as directives
from node.context import NodeContext
from node.persistence.aof.service import Aof
from node.replication.primary import Primary

LAG_BYTES = 8 << 20  # the lags of successive imports would add up until the replica is dropped
POLL_S = 0.02


class ImportAdmission:
    """Decides when an import may start. `is_cleaning_up` returns whether a failed import is being deleted."""

    def __init__(
        self, context: NodeContext, *, primary: Primary, aof: Aof, is_cleaning_up: Callable[[], bool]
    ) -> None:
        self._config = context.config
        self._log = context.log
        self._primary = primary
        self._aof = aof
        self._is_cleaning_up = is_cleaning_up

    def obstacle(self) -> str | None:
        """What a new import has to wait for."""
        if self._primary.replicas.waiting() or self._primary.needed_for_writes():
            return "a replica's full sync"
        if any(replica.unsent_bytes() > LAG_BYTES for replica in self._primary.replicas):
            return "a replica to catch up"
        if self._aof.scheduled:
            return "an AOF rewrite"
        return "the cleanup of a failed import" if self._is_cleaning_up() else None

    async def wait(self) -> None:
        """Returns when an import may start."""
        if obstacle := self.obstacle():
            self._log.notice(f"A slot import is waiting for {obstacle}.")
        with trio.move_on_after(self._config[directives.REPL_TIMEOUT] / 2):
            while self.obstacle():
                await trio.sleep(POLL_S)
