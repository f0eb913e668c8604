"""ctl.slots.execute.move_step"""

from types import SimpleNamespace
from typing import Any

import pytest
import trio

from ctl.changes.execute.journal.leftovers import Leftovers
from ctl.changes.plan.change import Move, Roster
from ctl.slots.execute.move_step import MoveMeter, MoverSelector, NumberedMove
from ctl.snapshot import ClusterSnapshot
from gossip.slots import SlotSet


@pytest.mark.parametrize(("targets", "at_once"), [(1, 4), (40, 8)])
async def test_only_a_few_of_many_moves_run_at_once(
    monkeypatch: pytest.MonkeyPatch, autojump_clock: object, targets: int, at_once: int
) -> None:
    async def look() -> ClusterSnapshot:
        await trio.lowlevel.checkpoint()
        return ClusterSnapshot(())

    monkeypatch.setattr(MoverSelector, "_one", lambda *_: trio.sleep(1))
    monkeypatch.setattr(MoverSelector, "_may_have_file", lambda *_: False)
    monkeypatch.setattr("ctl.slots.execute.move_step.KeyMover", lambda *_, **__: None)
    context: Any = SimpleNamespace(
        look=look, fleet=None, credentials=None, check_lock=None, ignore_maxmemory=False, roster=Roster(())
    )
    moves = [NumberedMove(n, Move(f"source {n}", f"target {n % targets}", SlotSet([n]))) for n in range(40)]
    done: list[int] = []
    movers = MoverSelector(
        context, MoveMeter(40, None, None, lambda _: None), Leftovers(), resumed=False, backward=False
    )
    await movers.run(moves, lambda *_: None, done.append)
    assert sorted(done) == list(range(40))
    assert trio.current_time() == 40 / at_once
