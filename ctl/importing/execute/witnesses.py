"""Tells a harmless CONFIG RESETSTAT from one that hides a flush, while the source takes writes.

A flush takes all keys of a node's database, so it takes the first ones that the import has read or written
there. Those are its *witnesses*. If they are still there, the import has lost nothing on that node.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from ctl.backup.execute.restore.load import KeyLoader
from ctl.backup.plan.restore import Existing, RestoreResult
from ctl.execute.fleet import Fleet, as_ctl_errors
from ctl.execute.rdb import Entry
from ctl.execute.routes import RoutedReply, SlotRouter
from ctl.plan.optional_types import EXPIRING_FIELDS
from ctl.snapshot import Address
from ctl.sources.execute.clocks import AGREEING_MS
from ctl.sources.execute.losses import PossibleLoss


class Witnesses:
    """Those of one side. They vouch for a database if `share` of those that have not expired are left."""

    def __init__(self, fleet: Fleet, loader: KeyLoader, *, share: float) -> None:
        self._fleet = fleet
        self._loader = loader
        self._share = share
        self._expiries: dict[tuple[Address, int], dict[bytes, int | None]] = {}

    def note(self, node: Address, db: int, entries: Sequence[Entry]) -> None:
        if entries and (node, db) not in self._expiries:
            self._expiries[node, db] = {e.key: e.expire_at_ms for e in entries if e.kind != EXPIRING_FIELDS}

    async def unresolved(self, losses: Iterable[PossibleLoss]) -> list[PossibleLoss]:
        """The losses that they do not rule out. The others become notes. Raises CtlError."""
        left = []
        for loss in losses:
            if loss.is_hidden and await self._vouch_for(loss.node):
                self._loader.outcome.notes.append(f"{loss.text}. The keys copied first are still there.")
            else:
                left.append(loss)
        return left

    async def _vouch_for(self, node: Address) -> bool:
        soon_ms = self._loader.expired_until_ms() + AGREEING_MS
        for (its_node, db), expiries in self._expiries.items():
            if its_node == node:
                keys = [key for key, at_ms in expiries.items() if at_ms is None or at_ms > soon_ms]
                with as_ctl_errors():
                    replies = await self._fleet.pipeline(node, [("EXISTS", key) for key in keys], db=db)
                if not keys or replies.count(1) < self._share * len(keys):
                    return False
        return True


class WitnessingLoader(KeyLoader):
    """Has the witnesses of the cluster, where nobody should delete an imported key yet."""

    def __init__(
        self,
        routes: SlotRouter,
        existing: Existing,
        outcome: RestoreResult,
        on_written: Callable[[int, int], None],
    ) -> None:
        super().__init__(routes, existing, outcome, on_written)
        self.witnesses = Witnesses(routes.fleet, self, share=1)

    async def _write(self, slots: Sequence[int], entries: Sequence[Entry], db: int) -> list[RoutedReply]:
        if slots:
            self.witnesses.note(self.routes.owner(slots[0]), db, entries)
        return await super()._write(slots, entries, db)
