"""Makes the targets of a move save its keys, before the source's next snapshot or sync drops them."""

from collections.abc import Callable, Collection, Mapping, Sequence

import trio

from ctl.changes.execute.journal.context import ChangeContext
from ctl.changes.execute.journal.journal import AUTOPILOT
from ctl.changes.plan.change import Move
from ctl.core.execute.read.aof import has_failing_aof
from ctl.core.execute.read.settings import readable_settings
from ctl.errors import CtlError
from ctl.local.execute.node_files import save_data
from ctl.snapshot import ClusterSnapshot, NodeView
from node.resp.client import ReplyError


def require_working_aof(name: str, info: Mapping[str, str]) -> None:
    """Raises CtlError for a target with this INFO whose moved keys would be only in memory."""
    if has_failing_aof(info):
        hint = "Repair its disk, and do not restart it before its AOF works again."
        raise CtlError(f"{name} cannot write its AOF, so moved keys would be in no file", hint)


def require_working_aofs(snapshot: ClusterSnapshot, moves: Sequence[Move]) -> None:
    """`require_working_aof` for the targets of planned moves."""
    targets = {move.target for move in moves}
    for view in snapshot.views:
        if view.myself.node_id in targets:
            require_working_aof(str(view.address), view.info)


async def relies_on_snapshots(context: ChangeContext, node: NodeView) -> bool:
    if node.info.get("aof_enabled") == "1":
        return False
    settings = await readable_settings(context.fleet, node.address, "save")
    if "save" not in settings:
        context.note_once(f"{node.address} was not saved, since ctl cannot read its save points. Run BGSAVE.")
    return bool(settings.get("save"))


async def save_receiver(context: ChangeContext, node: NodeView, *, is_required: bool) -> bool:
    """Makes a target take a snapshot, and returns whether it has.

    Raises CtlError if a required save fails, unless BGSAVE is refused.
    """
    context.say(f"save {node.address}")
    try:
        await save_data(context.fleet, node.address)
    except CtlError as error:
        has_failed = not isinstance(error.__cause__, ReplyError)
        if is_required and has_failed:
            raise
        effect = " It may refuse writes until then." if has_failed else ""
        context.note_once(f"Moved keys are in no file until the next snapshot: {error.text}.{effect}")
        return False
    return True


async def repeat_failed_saves(
    context: ChangeContext, snapshot: ClusterSnapshot, emptied: Collection[str]
) -> None:
    """Repeats the primaries' failed snapshots for an autopilot, which has no journal. Raises CtlError."""
    for owner in snapshot.slot_owners if context.verb == AUTOPILOT else ():
        if (view := owner.view) is None or owner.node_id in emptied:
            continue
        if view.info.get("rdb_last_bgsave_status") == "err" and await relies_on_snapshots(context, view):
            await save_receiver(context, view, is_required=True)


class UnsavedMoves:
    """Moves that count as done once their target has saved. One snapshot serves all moves to a node.

    `saved` has the targets whose latest snapshot has succeeded.
    """

    def __init__(self, context: ChangeContext, on_done: Callable[[int], None]) -> None:
        self._context = context
        self._on_done = on_done
        self._by_target: dict[str, list[int]] = {}
        self._saving = trio.Lock()
        self.saved: set[str] = set()

    def add(self, number: int, target: str) -> None:
        self._by_target.setdefault(target, []).append(number)

    async def save(self, *, is_required: bool, but: str = "") -> None:
        """Saves the targets one after another, since they may share a machine. Raises CtlError."""
        async with self._saving:
            targets = sorted(self._by_target.keys() - {but})
            if not targets:
                return
            snapshot = await self._context.look()
            for target in targets:
                numbers = self._by_target.pop(target)
                view = self._context.primary(snapshot, target).view
                assert view is not None, "it is healthy"
                self.saved.discard(target)
                if await save_receiver(self._context, view, is_required=is_required):
                    self.saved.add(target)
                for number in numbers:
                    self._on_done(number)
