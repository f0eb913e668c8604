"""Records changes of a cluster's catalog in the replication stream, for `ctl cluster archive`.

Replicas learn of them on the bus, and may be servers without search. So they are sent as the argument of a
PING, which every replica ignores. A new replication history starts with the whole catalog, since the previous
primary may have missed changes.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from node.base.state import StateFlag
from node.context import NodeContext
from node.formats.rdb.foreign import CATALOG
from node.search.catalog.catalog import CatalogEntry, CatalogOwner, Key, encode

if TYPE_CHECKING:
    from node.replication.service import Replication


class CatalogFeed:
    def __init__(self, context: NodeContext, search: CatalogOwner, replication: Replication) -> None:
        self._state = context.server_state
        self._timers = context.timers
        self._search = search
        self._replication = replication
        self._unsent: dict[Key, CatalogEntry] = {}
        self._replid = b""  # of the history that has the whole catalog

    def add(self, entries: Sequence[CatalogEntry]) -> None:
        """Sends them after the running command: a removal must not precede the flush that caused it."""
        if not self._unsent:
            self._timers.after(0, self.send)
        self._unsent.update((entry.key, entry) for entry in entries)

    def send(self) -> None:
        """Also called every second, because the offset must stand still while writes are paused."""
        stream, primary = self._replication.stream, self._replication.primary
        if primary.offset_held or StateFlag.PAUSED in self._state:
            return
        batches, self._unsent = [list(self._unsent.values())], {}
        if not stream.is_produced:
            return
        if stream.replid != self._replid:
            batches, self._replid = list(self._search.open_catalog().batches()), stream.replid
        for batch in filter(None, batches):
            stream.feed_bare([b"PING", CATALOG + encode(batch)])
            primary.flush()
