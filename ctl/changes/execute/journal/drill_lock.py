"""Keeps a drill apart from changes and from other drills.

A drill cannot hold the cluster's lock: it stops the key's own node, and may need the autopilot. So it
announces itself on several nodes and then looks for the lock. A change takes the lock and then looks for that
announcement. So one sees the other.

Repairs stay possible, since a drill's commands may make them.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress

from ctl.changes.execute.journal.autopilot_status import read_holds
from ctl.changes.execute.journal.context import addresses, primary_addresses
from ctl.changes.execute.journal.journal import AUTOPILOT
from ctl.changes.execute.journal.lock import LockedError, LockOwner, require_unlocked
from ctl.changes.plan.autopilot_status import Hold, encode
from ctl.changes.plan.change import Change
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.announcements import Announcer, announcing
from ctl.errors import CtlError
from ctl.snapshot import FEW_NODES, Address, ClusterSnapshot

DRILLS = "shoal-ctl:drill"
_TOLERATED = (AUTOPILOT, "import")
"""The first has holds of its own. The second may run for days, and follows failovers."""


class DrillLock:
    """Announces a drill and checks for other work, as far as the user's permissions allow."""

    def __init__(self, fleet: Fleet, announcer: Announcer) -> None:
        self._fleet, self._announcer = fleet, announcer
        self._own = Hold(LockOwner.me("drill").who, "a drill")

    async def take(self, snapshot: ClusterSnapshot) -> None:
        """Takes the lock; may be called again. Raises LockedError."""
        await self._announcer.announce(addresses(snapshot)[:FEW_NODES], encode(self._own))
        await _require_no_other(self._fleet, snapshot, self._own)
        try:
            await require_unlocked(self._fleet, tuple(primary_addresses(snapshot)), len(snapshot.views))
        except CtlError as error:
            if isinstance(error, LockedError) and error.verb not in _TOLERATED:
                raise

    def follow(self, nodes: Sequence[Address]) -> None:
        self._announcer.move_to(nodes[:FEW_NODES])


@asynccontextmanager
async def drill_lock(fleet: Fleet) -> AsyncIterator[DrillLock]:
    """Gives a DrillLock, which is released with the block."""
    async with announcing(fleet.credentials, DRILLS) as announcer:
        yield DrillLock(fleet, announcer)


async def require_no_drill(fleet: Fleet, snapshot: ClusterSnapshot, change: Change) -> None:
    """Raises LockedError if an operator's change would move slots or restart nodes during a drill."""
    if (change.moves or change.restarts) and change.verb != AUTOPILOT:
        await _require_no_other(fleet, snapshot, None)


async def _require_no_other(fleet: Fleet, snapshot: ClusterSnapshot, own: Hold | None) -> None:
    others: list[str] = []
    with suppress(CtlError):
        others = [each.who for each in await read_holds(fleet, addresses(snapshot), DRILLS) if each != own]
    if others:
        raise LockedError(f"another ctl is running here: drill, by {min(others)}", "Wait for it or stop it.")
