"""ctl.dashboard.plan.change_progress: how far a change has got."""

from typing import Any

from ctl.changes.plan.change import Change, Move, Roster
from ctl.dashboard.plan.change_progress import ProgressTracker


def test_progress_is_derived_from_slot_ownership(clusters: Any) -> None:
    specs = clusters.three_shards()
    first = clusters.build(*specs)
    a, b = clusters.node_id("a"), clusters.node_id("b")
    move = Move(a, b, clusters.slots("0-99"))
    change = Change("reshard", "move 100 slots", Roster.of(first), (move,))
    progress = ProgressTracker()
    seen = progress.of("j", change, first, 10.0, working=True, back=False)
    assert (seen.slots_done, seen.left_s) == (0, None)
    specs[0].slots, specs[1].slots = "25-5460", "0-24 5461-10922"
    later = clusters.build(*specs)
    seen = progress.of("j", change, later, 12.0, working=True, back=False)
    assert (seen.slots_done, seen.left_s) == (25, 6.0)
    undone = progress.of("j", change, later, 13.0, working=True, back=True)
    assert (undone.slots_done, undone.slots, undone.left_s) == (0, 25, None)
    undone = progress.of("j", change, first, 14.0, working=True, back=True)
    assert (undone.slots_done, undone.slots, undone.left_s) == (25, 25, 0.0)
    assert progress.of("j", change, later, 15.0, working=False, back=False).left_s is None
