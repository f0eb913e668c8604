"""The autopilot's reports, holds and the pause, on nodes that refuse all writes."""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from dataclasses import replace

import pytest
import trio

from ctl.changes.execute.journal.autopilot_status import (
    holding_autopilot,
    pause,
    publishing,
    read_status,
    unpause,
)
from ctl.changes.plan.autopilot_status import AutopilotStatus, Report
from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.core.execute.read.gather import gather
from ctl.core.execute.read.inspection import inspection_of
from ctl.core.execute.read.users import shared_users
from ctl.errors import CtlError
from ctl.health.plan.findings.drift import user_drift
from ctl.inspection import PAUSE_USER
from ctl.snapshot import Address, ClusterSnapshot
from shoal.testing import Cluster
from waiting import PAUSE_S, TIMEOUT_S

SETTLED = Report("ada", "settled", "3 shards")
ACTING = SETTLED.started("attach a replica", "a node is lost", 1)


@pytest.fixture(scope="module", params=["shoal", "redis"])
def cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """Two nodes. They need not know each other, since ctl is given both."""
    server = request.getfixturevalue("redis_server_path") if request.param == "redis" else None
    config = {"min-replicas-to-write": 1}
    with Cluster(shards=2, replicas=0, joined=False, server=server, config=config) as cluster:
        yield cluster


@pytest.fixture
async def fleet() -> AsyncIterator[Fleet]:
    async with Fleet(Credentials(), timeout_s=TIMEOUT_S) as fleet:
        yield fleet


@pytest.fixture
async def snapshot(cluster: Cluster, fleet: Fleet) -> ClusterSnapshot:
    for node in cluster.nodes:
        node.call("ACL", "DELUSER", PAUSE_USER, "limited")
    addresses = [Address(node.host, node.port) for node in cluster.nodes]
    for address in addresses:
        await becomes([], fleet.call, address, "PUBSUB", "CHANNELS")
    return await gather(fleet, addresses)


async def becomes(expected: object, read: Callable[..., Awaitable[object]], *arguments: object) -> None:
    deadline = trio.current_time() + TIMEOUT_S
    while (found := await read(*arguments)) != expected:
        assert trio.current_time() < deadline, found
        await trio.sleep(PAUSE_S)


def only(snapshot: ClusterSnapshot, index: int) -> ClusterSnapshot:
    return ClusterSnapshot((snapshot.views[index],))


def limited(cluster: Cluster, *rules: str) -> Credentials:
    for node in cluster.nodes:
        node.call("ACL", "SETUSER", "limited", "reset", "on", ">secret", *rules)
    return Credentials("limited", "secret")


async def test_reports_last_as_long_as_their_autopilots(fleet: Fleet, snapshot: ClusterSnapshot) -> None:
    other = replace(SETTLED, who="bob")
    async with publishing(Credentials()) as first, publishing(Credentials()) as second:
        assert await second.publish(snapshot, other) == ""
        for report in (SETTLED, ACTING):
            await first.publish(snapshot, report)
            assert (await read_status(fleet, snapshot)).reports == (report, other)
        assert await first.reason_to_pause(fleet, snapshot) == ""
        for view in snapshot.views:
            assert await fleet.pipeline(view.address, [("DBSIZE",), ("ACL", "USERS")]) == [0, [b"default"]]
    await becomes(AutopilotStatus(), read_status, fleet, snapshot)


async def test_a_report_follows_the_members(fleet: Fleet, snapshot: ClusterSnapshot) -> None:
    async with publishing(Credentials()) as publisher:
        await publisher.publish(only(snapshot, 0), ACTING)
        await publisher.publish(only(snapshot, 1), SETTLED)
        await becomes(AutopilotStatus((SETTLED,)), read_status, fleet, snapshot)


@pytest.mark.parametrize("kind", ["normal", "pubsub"])
async def test_a_report_returns_after_its_connection_is_killed(
    fleet: Fleet, snapshot: ClusterSnapshot, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    monkeypatch.setattr("ctl.core.execute.read.announcements.RENEW_EVERY_S", PAUSE_S)
    async with publishing(Credentials()) as publisher:
        await publisher.publish(snapshot, SETTLED)
        for view in snapshot.views:
            await fleet.call(view.address, "CLIENT", "KILL", "TYPE", kind)
        await becomes(AutopilotStatus((SETTLED,)), read_status, fleet, snapshot)


async def test_an_idle_report_expires(
    fleet: Fleet, snapshot: ClusterSnapshot, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ctl.core.execute.read.announcements.LEASE_S", -1)
    async with publishing(Credentials()) as publisher:
        await publisher.publish(snapshot, SETTLED)
        assert not await read_status(fleet, snapshot)


async def test_a_hold_waits_for_the_action_and_prevents_others(
    fleet: Fleet, snapshot: ClusterSnapshot
) -> None:
    waiting, holding = trio.Event(), trio.Event()

    async def drill() -> None:
        async with holding_autopilot(Credentials(), snapshot, "a drill", lambda _: waiting.set()):
            holding.set()
            await trio.sleep_forever()

    async with publishing(Credentials()) as publisher:
        await publisher.publish(snapshot, ACTING)
        with trio.fail_after(TIMEOUT_S):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(drill)
                await waiting.wait()
                assert (await publisher.reason_to_pause(fleet, snapshot)).endswith("is running a drill")
                assert not holding.is_set()
                await publisher.publish(snapshot, SETTLED)
                await holding.wait()
                nursery.cancel_scope.cancel()
        await becomes("", publisher.reason_to_pause, fleet, snapshot)


async def test_a_pause_survives_a_restart(cluster: Cluster, fleet: Fleet, snapshot: ClusterSnapshot) -> None:
    assert await pause(fleet, snapshot) == []
    await fleet.disconnect()
    for node in cluster.nodes:
        node.restart()
    async with publishing(Credentials()) as publisher:
        assert (await publisher.reason_to_pause(fleet, snapshot)).startswith(f"paused by {publisher.who} at ")


async def test_the_autopilot_spreads_a_pause_and_a_resume(fleet: Fleet, snapshot: ClusterSnapshot) -> None:
    first, second = only(snapshot, 0), only(snapshot, 1)
    async with publishing(Credentials()) as publisher:
        await pause(fleet, first)
        assert await publisher.reason_to_pause(fleet, first)
        await fleet.call(first.views[0].address, "ACL", "DELUSER", PAUSE_USER)
        assert await publisher.reason_to_pause(fleet, snapshot)
        assert (await read_status(fleet, second)).pause
        await unpause(fleet, first)
        assert not await read_status(fleet, snapshot)
        assert not await publisher.reason_to_pause(fleet, snapshot)
        assert not await read_status(fleet, second)


async def test_a_pause_is_not_among_the_users(fleet: Fleet, snapshot: ClusterSnapshot) -> None:
    await pause(fleet, only(snapshot, 0))
    assert not list(user_drift(await inspection_of(fleet, snapshot)))
    assert list(await shared_users(fleet, [snapshot.views[0].address])) == ["default"]


async def test_an_unsaved_pause_is_reported(cluster: Cluster, snapshot: ClusterSnapshot) -> None:
    async with Fleet(limited(cluster, "+@all", "-config")) as fleet:
        notes = await pause(fleet, snapshot)
    is_shared = snapshot.members[0].server.startswith("shoal")
    lost = "The pause is lost if the autopilot and all nodes restart"
    assert [note.partition(":")[0] for note in notes] == ([] if is_shared else [lost])


async def test_a_restricted_user_can_neither_pause_nor_act(
    cluster: Cluster, snapshot: ClusterSnapshot
) -> None:
    credentials = limited(cluster, "+cluster", "+info")
    async with Fleet(credentials) as fleet, publishing(credentials) as publisher:
        assert "NOPERM" in await publisher.publish(snapshot, SETTLED)
        with pytest.raises(CtlError, match="cannot pause the autopilot"):
            await pause(fleet, snapshot)
        with pytest.raises(CtlError, match="cannot tell whether the autopilot is paused"):
            await publisher.reason_to_pause(fleet, snapshot)
        async with holding_autopilot(credentials, snapshot, "a drill"):
            assert not await read_status(fleet, snapshot)


async def test_a_refused_hold_is_an_error_if_an_autopilot_runs(
    cluster: Cluster, snapshot: ClusterSnapshot
) -> None:
    async with publishing(Credentials()) as publisher:
        await publisher.publish(snapshot, SETTLED)
        with pytest.raises(CtlError, match="cannot hold off the autopilot"):
            async with holding_autopilot(limited(cluster, "+@all", "-subscribe"), snapshot, "a drill"):
                pytest.fail("the drill has started")
