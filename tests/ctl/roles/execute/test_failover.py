"""A failover waits out a replica's temporary refusals. The verb is tested on real nodes."""

from dataclasses import replace
from typing import Any
from unittest.mock import AsyncMock

import pytest
import trio

from ctl.errors import CtlError, UnreachableError
from ctl.roles.execute import failover
from ctl.roles.plan.failover import Failover, plan_failover
from ctl.snapshot import Address
from node.resp.client import ConnectionLost, ReplyError

NO_LINK = ReplyError("ERR Master is down or failed, please use CLUSTER FAILOVER FORCE")


class Replica:
    """A fleet with one node, which answers like this, and at last in the same way for ever."""

    def __init__(self, *replies: Exception | None) -> None:
        self._replies = list(replies)
        self.asked: list[tuple[str, ...]] = []

    async def call(self, _node: object, *args: str) -> bytes:
        await trio.lowlevel.checkpoint()
        self.asked.append(args)
        reply = self._replies.pop(0) if len(self._replies) > 1 else self._replies[0]
        if reply is not None:
            raise reply
        return b"OK"


class Roles:
    """A fleet with one node, whose ROLE is each of these in turn."""

    def __init__(self, *links: str) -> None:
        self._links = list(links)

    async def call(self, _node: object, *args: str) -> list[object]:
        await trio.lowlevel.checkpoint()
        assert args == ("ROLE",)
        link = self._links.pop(0)
        return [b"master", 0, []] if link == "" else [b"slave", b"10.0.0.1", 7000, link.encode(), 14]


@pytest.mark.parametrize(
    ("links", "was_linked", "becomes"),
    [
        (["connected", "connected", ""], True, True),
        (["connected", "connect"], True, False),
        (["connect", "sync", ""], False, True),  # the election goes on without the primary
    ],
)
async def test_a_takeover_that_was_undone_is_noticed(
    links: list[str], was_linked: bool, becomes: bool, autojump_clock: object
) -> None:
    """It may have lasted for a millisecond, but the replica has left its primary for that."""
    fleet: Any = Roles(*links)
    assert await failover._becomes_primary(fleet, Address("10.0.0.4", 7003), was_linked=was_linked) is becomes


@pytest.fixture
def planned(clusters: Any) -> Failover:
    return plan_failover(clusters.build(*clusters.three_shards()), "7003", "graceful")


async def command(planned: Failover, fleet: Any) -> None:
    assert planned.replica.address is not None
    await failover._command(planned, fleet, planned.replica.address)


async def test_failover_waits_for_a_bus_link_to_reconnect(planned: Failover, autojump_clock: object) -> None:
    """Soon after another failover a replica has no link to its new primary for a moment."""
    fleet = Replica(NO_LINK, NO_LINK, None)
    await command(planned, fleet)
    assert fleet.asked == [("CLUSTER", "FAILOVER")] * 3


async def test_a_replica_that_loads_is_waited_for(planned: Failover, autojump_clock: object) -> None:
    fleet = Replica(ReplyError("LOADING x"), NO_LINK, ReplyError("LOADING x"), None)
    await command(planned, fleet)
    assert len(fleet.asked) == 4


async def test_a_primary_that_stays_unreachable_is_reported(
    planned: Failover, autojump_clock: object
) -> None:
    fleet = Replica(NO_LINK)
    began = trio.current_time()
    with pytest.raises(CtlError, match=r"10\.0\.0\.4:7003 refused CLUSTER FAILOVER: ERR Master is down"):
        await command(planned, fleet)
    assert trio.current_time() - began == pytest.approx(failover.INTRODUCE_S, abs=0.1)


async def test_other_refusals_are_reported_immediately(planned: Failover) -> None:
    fleet = Replica(ReplyError("ERR I'm a replica but my master is unknown to me"))
    with pytest.raises(CtlError, match="unknown to me"):
        await command(planned, fleet)
    assert len(fleet.asked) == 1


async def test_a_missing_replica_is_reported_immediately(planned: Failover) -> None:
    with pytest.raises(UnreachableError, match="closed the connection"):
        await command(planned, Replica(ConnectionLost("10.0.0.4:7003", "closed the connection")))


@pytest.mark.parametrize(
    ("is_down", "text"), [(True, "the cluster is still down: 10.0.0.3"), (False, "after 2 s no write")]
)
async def test_a_timeout_after_the_promotion_says_that_it_has_happened(
    clusters: Any,
    planned: Failover,
    monkeypatch: pytest.MonkeyPatch,
    autojump_clock: object,
    is_down: bool,
    text: str,
) -> None:
    specs = clusters.three_shards()[1:]
    specs[1].answers = not is_down
    specs[2] = clusters.node("x", "10.0.0.4", "0-5460", epoch=4, info={"cluster_state": "fail"})
    after = clusters.build(*specs, edit={(each.name, "c"): {"flags": {"fail"}} for each in specs if is_down})
    monkeypatch.setattr(failover, "gather_only", AsyncMock(return_value=after))
    monkeypatch.setattr(failover, "_take_over", AsyncMock(return_value=0.0))
    monkeypatch.setattr(failover.WriteProbe, "run", AsyncMock())
    fleet: Any = None
    with pytest.raises(CtlError, match=f"is a primary now, but {text}"):
        await failover.run_failover(replace(planned, mode="takeover"), fleet, [], print, timeout_s=2)
