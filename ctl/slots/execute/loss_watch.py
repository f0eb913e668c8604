"""Notices a target of slots that may have crashed with the moved keys.

The run IDs of a target and its replicas are journaled before keys move there. If the target's process changes
before it has saved, and neither an AOF nor a replica has taken its place, the change fails. It does so only
once, since there may be no remedy. No keys are compared.
"""

from collections.abc import Iterable, Mapping

from ctl.changes.execute.journal.context import ChangeContext
from ctl.changes.execute.journal.journal import Journal, RunIds
from ctl.core.execute.connect.call import read_info
from ctl.errors import CtlError, UnreachableError
from ctl.slots.execute.receivers import require_working_aof
from ctl.slots.execute.slot_move import MoveRoute
from ctl.snapshot import ClusterSnapshot
from ctl.text import listed

REMEDY = (
    "A source's snapshot has the keys that it had saved, until its next save or sync. Copy it now; "
    "`ctl cluster import FILE --skip-existing` brings back those that are missing."
)


def may_have_lost_keys(snapshot: ClusterSnapshot, target: str, run_ids: RunIds) -> bool:
    """Whether `target` has restarted without an AOF or left, and no replica has taken over.

    False while it is down, since a replica may still do so.
    """
    own, *replicas = run_ids
    for view in snapshot.views:
        run_id = view.info.get("run_id", "")
        if run_id == own or (run_id in replicas and view.myself.is_primary):
            return False
    member = snapshot.member(target)
    return member is None or (member.view is not None and member.view.info.get("aof_enabled") != "1")


class LostKeysError(CtlError):
    """`targets` may have lost moved keys. It maps their IDs to their names."""

    def __init__(self, targets: Mapping[str, str]) -> None:
        names = listed(sorted(targets.values()), "has")
        super().__init__(f"{names} restarted or left, and may have lost moved keys", REMEDY)
        self.targets = targets


class LossWatch:
    """Watches the `unsaved` targets in one run of a change. The methods raise CtlError."""

    def __init__(self, context: ChangeContext, journal: Journal, unsaved: Mapping[str, RunIds]) -> None:
        self._context = context
        self._journal = journal
        self.unsaved = dict(unsaved)

    async def record(self, snapshot: ClusterSnapshot, route: MoveRoute, *, has_keys: bool) -> None:
        """Records the run IDs of the target and its replicas. Call it before a group of slots moves."""
        target, info = route.target_id, await read_info(self._context.fleet, route.target)
        if not info:
            raise UnreachableError(f"{route.target} does not answer")
        replicas = [member.view.info for member in snapshot.replicas_of(target) if member.view]
        run_ids = tuple(each.get("run_id", "") for each in (info, *replicas))
        if self.unsaved.get(target, run_ids)[0] != run_ids[0]:
            await self.check()
        if has_keys:
            require_working_aof(self._context.roster.name(target), info)
            if self.unsaved.get(target) != run_ids:
                self._journal.target(target, run_ids)
                self.unsaved[target] = run_ids

    async def check(self) -> None:
        """Raises LostKeysError if a target may have lost keys."""
        if not self.unsaved:
            return
        snapshot = await self._context.look()
        lost = [node for node, run_ids in self.unsaved.items() if may_have_lost_keys(snapshot, node, run_ids)]
        for member in map(snapshot.member, lost):
            if member and member.view and not member.view.state_ok:  # a replica may be about to take over
                raise UnreachableError(f"{member.name} has restarted, and does not serve yet")
        if lost:
            raise LostKeysError({node: self._context.roster.name(node) for node in lost})

    def forget(self, nodes: Iterable[str]) -> None:
        """Stops watching the shards of these nodes."""
        for node in nodes:
            for target in self.unsaved.keys() & self._context.roster.shard_of(node):
                self._journal.target(target, ())
                del self.unsaved[target]
