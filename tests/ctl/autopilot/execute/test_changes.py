"""The watchdog of a change, on a clock that jumps; yielding to other changes."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trio

from ctl.autopilot.execute.changes import OvertakenError, WatchedChange, yield_to_others
from ctl.changes.execute.change import ChangeTarget
from ctl.changes.execute.journal.context import ChangeContext
from ctl.changes.execute.journal.journal import Journal, unfinished
from ctl.changes.execute.journal.lock import LockedError
from ctl.changes.plan.change import Attach, Change, Failover, Move, Restart, Roster, SetVoters, Start
from ctl.core.execute.connect.fleet import Credentials
from ctl.errors import CtlError
from ctl.roles.execute.successors import SuccessorCheck
from ctl.snapshot import ClusterSnapshot
from gossip.slots import SlotSet
from node.resp.client import LinkError

WHERE = ChangeTarget((), Credentials(), None, timeout_s=10, ignore_maxmemory=True)


@pytest.fixture
def before(clusters: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    return clusters.build(*clusters.three_shards())


@pytest.fixture
def change(before: ClusterSnapshot) -> Change:
    return Change("autopilot", "attach", Roster.of(before), (Attach("x", None, "a", None),))


@pytest.fixture
def run(before: ClusterSnapshot, change: Change, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Runs a step that takes 100 s, while the cluster looks like `now`."""

    async def run(now: ClusterSnapshot, reason: str = "", change: Change = change) -> None:
        async def gather(*_: object, **__: object) -> ClusterSnapshot:
            return now

        async def objection(_: ClusterSnapshot) -> str:
            return reason

        monkeypatch.setattr("ctl.changes.execute.journal.deployment.gather", gather)
        monkeypatch.setattr("ctl.changes.execute.steps.do", lambda *_: trio.sleep(100))
        context = ChangeContext(WHERE.deployment(), (), change.roster, None, 10, lambda: None, print)
        await WatchedChange(replace(WHERE, compare=print), before, change, print).run(context, objection)

    return run


async def test_only_a_sync_outlasts_the_timeout(
    run: Any, before: ClusterSnapshot, clusters: Any, autojump_clock: object
) -> None:
    with pytest.raises(CtlError, match="no progress for 10 s"):
        await run(before)
    assert not list(WHERE.journals[0].iterdir())
    *others, last = clusters.three_shards()
    await run(clusters.build(*others, replace(last, info={"master_sync_in_progress": "1"})))


async def test_a_failure_or_a_pause_stops_a_change(
    run: Any, before: ClusterSnapshot, clusters: Any, autojump_clock: object
) -> None:
    with pytest.raises(OvertakenError, match="7000 has failed"):
        await run(clusters.build(*clusters.three_shards(), edit={("b", "a"): {"flags": {"fail"}}}))
    with pytest.raises(OvertakenError, match="paused"):
        await run(before, "paused")


async def test_a_long_comparison_is_no_stall_but_yields_to_a_pause(
    run: Any, before: ClusterSnapshot, change: Change, monkeypatch: pytest.MonkeyPatch, autojump_clock: object
) -> None:
    async def difference(*_: object) -> str:
        await trio.sleep(100)
        return "it differs"

    monkeypatch.setattr(SuccessorCheck, "difference", difference)
    failover = replace(change, steps=(Failover(before.replicas[0].node_id),))
    with pytest.raises(CtlError, match="it differs"):
        await run(before, "", failover)
    with pytest.raises(OvertakenError, match="paused"):
        await run(before, "paused", failover)


async def test_a_change_does_not_wait_for_a_node_that_most_suspect(
    change: Change, clusters: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ctl.core.execute.connect.fleet.Fleet.connect", lambda *_: pytest.fail("it connects"))
    *others, last = clusters.three_shards()
    suspicions = {(viewer, last.name): {"flags": {"fail?"}} for viewer in "axy"}
    snapshot = clusters.build(*others, replace(last, answers=False), edit=suspicions)
    async with WatchedChange(WHERE, snapshot, change, print)._connect() as deployment:
        with pytest.raises(LinkError, match="it has failed"):
            await deployment.fleet.connect(*snapshot.unreachable)


def test_an_autopilots_journal_counts_only_while_it_runs(before: ClusterSnapshot, change: Change) -> None:
    journal = Journal.create(WHERE.journals[0], change)
    with pytest.raises(LockedError):
        yield_to_others(WHERE, before, change)
    journal.close()
    assert unfinished(WHERE.journals, before) == []


def test_an_unfinished_move_allows_only_a_new_replica(before: ClusterSnapshot, change: Change) -> None:
    reshard = replace(change, verb="reshard", steps=(Move("a", "b", SlotSet([1])),))
    journal = Journal.create(WHERE.journals[0], reshard)
    yield_to_others(WHERE, before, change)
    with pytest.raises(LockedError):
        yield_to_others(WHERE, before, replace(change, steps=(Attach("x", None, "a", "b"),)))
    journal.close()
    yield_to_others(WHERE, before, change)
    with pytest.raises(CtlError, match="a reshard was not finished"):
        yield_to_others(WHERE, before, replace(change, steps=(Failover("x"),)))


def test_a_change_of_the_voters_holds_up_no_repair(before: ClusterSnapshot, change: Change) -> None:
    journal = Journal.create(WHERE.journals[0], replace(change, verb="voters", steps=(SetVoters((), ()),)))
    yield_to_others(WHERE, before, replace(change, steps=(Start(before.members[0].address),)))
    journal.close()
    yield_to_others(WHERE, before, change)
    with pytest.raises(CtlError, match="a change of the voters was not finished"):
        yield_to_others(WHERE, before, replace(change, steps=(Failover("x"),)))


def test_a_node_that_an_upgrade_restarts_is_left_to_it(before: ClusterSnapshot, change: Change) -> None:
    upgraded, other, *_ = before.members
    upgrade = replace(change, verb="upgrade", steps=(Restart(upgraded.node_id, (), (), "", "", ""),))
    journal = Journal.create(WHERE.journals[0], upgrade)
    yield_to_others(WHERE, before, replace(change, steps=(Start(other.address),)))
    with pytest.raises(LockedError):
        yield_to_others(WHERE, before, replace(change, steps=(Start(upgraded.address),)))
    journal.close()
