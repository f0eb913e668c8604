"""Findings about a change that ctl started but did not finish."""

from typing import TYPE_CHECKING

from ctl.health.plan.findings.finding import Finding, a_change, count, names
from ctl.snapshot import ClusterSnapshot
from ctl.text import shortened
from gossip.slots import SlotSet

if TYPE_CHECKING:
    from ctl.changes.plan.change import Change


def _go_on(program: str = "ctl cluster") -> str:
    return f"{program} resume finishes it, {program} rollback undoes it"


def begun(change: Change, program: str = "ctl cluster", *, under_way: bool, rests: bool = False) -> Finding:
    """Reports an unfinished change that has a journal. `under_way`: a local ctl is running it. `rests`: it
    waited for clients.
    """
    if rests and not under_way:
        return Finding(
            "warning",
            "unfinished-change",
            f"a change waits for clients: {change.title}",
            "The old and new credentials both work, and other changes are possible.",
            action=_go_on(program),
        )
    if under_way:
        return Finding(
            "info", "change-under-way", f"{a_change(change.verb)} is in progress: {change.title}", ""
        )
    return Finding(
        "warning",
        "unfinished-change",
        f"{a_change(change.verb)} was interrupted: {change.title}",
        "Clients are unaffected. Finish or undo this change first.",
        action=_go_on(program),
    )


def left_open(snapshot: ClusterSnapshot) -> list[Finding]:
    """A finding for the open slots, used when there is no journal."""
    at = [member for member in snapshot.members if member.line.migrating or member.line.importing]
    slots = SlotSet(slot for member in at for slot in (*member.line.migrating, *member.line.importing))
    if not slots:
        return []
    return [
        Finding(
            "warning",
            "open-slots",
            f"{count(len(slots), 'slot')} open at {names(at)}: {shortened(slots)}",
            "Slots are being moved, or a move was interrupted.",
            tuple(member.node_id for member in at),
            f"If no move is in progress: {_go_on()}",
            slots,
        )
    ]
