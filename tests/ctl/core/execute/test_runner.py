"""ctl.core.execute.runner and gather, against real nodes."""

import math
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.core.execute.read.gather import gather, gather_only, nobody_answers
from ctl.core.execute.runner import SAMPLE_NODES, PlanStoppedError, run
from ctl.core.plan.steps import (
    Await,
    AwaitEach,
    Event,
    Plan,
    Send,
    Stage,
    StageDone,
    StageStarted,
    UnmetCondition,
    Waiting,
)
from ctl.errors import UnreachableError
from ctl.snapshot import Address, NodeView
from node.resp.client import ReplyError


def plan_of(*steps: Send | Await | AwaitEach) -> Plan:
    return Plan("test", (Stage("try", steps),))


@pytest.fixture
def node(start_redis: Callable[..., Any]) -> Address:
    server = start_redis("--cluster-enabled", "yes")
    return Address(server.host, server.port)


async def test_stages_are_reported_and_run_in_order(node: Address) -> None:
    events: list[Event] = []
    plan = Plan(
        "test",
        (
            Stage("epoch", (Send(node, ("CLUSTER", "SET-CONFIG-EPOCH", 7)),)),
            Stage(
                "slots",
                (Send(node, ("CLUSTER", "ADDSLOTSRANGE", 0, 9)), Send(node, ("CLUSTER", "DELSLOTS", 3))),
            ),
        ),
    )
    async with Fleet(Credentials()) as fleet:
        await run(plan, fleet, events.append, timeout_s=10)
        snapshot = await gather(fleet, [node])
    assert snapshot.members[0].line.config_epoch == 7
    assert snapshot.members[0].line.slots.ranges() == [(0, 2), (4, 9)]
    assert [(type(event), event.title) for event in events if not isinstance(event, Waiting)] == [  # type: ignore[union-attr]
        (StageStarted, "epoch"),
        (StageDone, "epoch"),
        (StageStarted, "slots"),
        (StageDone, "slots"),
    ]


async def test_a_refusal_stops_the_plan_and_names_node_and_command(node: Address) -> None:
    async with Fleet(Credentials()) as fleet:
        with pytest.raises(PlanStoppedError) as caught:
            await run(plan_of(Send(node, ("CLUSTER", "NONSENSE"))), fleet, lambda _: None, timeout_s=10)
    assert caught.value.text.startswith(f"{node} refused CLUSTER NONSENSE: ERR")
    assert caught.value.stage == "try"


async def test_a_retryable_error_is_retried_until_the_timeout(node: Address, mock_clock: MockClock) -> None:
    mock_clock.rate = 1
    command = Send(node, ("CLUSTER", "REPLICATE", "0" * 40), retry_on="ERR Unknown node")
    refusals: list[Event] = []

    def let_time_pass(event: Event) -> None:
        if isinstance(event, Waiting):
            refusals.append(event)
            mock_clock.jump(100)

    async with Fleet(Credentials()) as fleet:
        with pytest.raises(PlanStoppedError, match=r"timed out at: try .*Unknown node"):
            await run(plan_of(command), fleet, let_time_pass, timeout_s=250)
    assert len(refusals) == 3


class Answering:
    """A fleet whose nodes give these replies, one after the other."""

    def __init__(self, *replies: str) -> None:
        self.replies = list(replies)
        self.asked: list[tuple[Address, tuple[Any, ...]]] = []

    async def call(self, node: Address, *args: Any) -> str:
        await trio.lowlevel.checkpoint()
        self.asked.append((node, args))
        reply = self.replies.pop(0)
        if reply != "OK":
            raise ReplyError(reply)
        return reply


async def test_a_node_that_loads_gets_the_command_again(autojump_clock: object) -> None:
    """A replica that has just been given its primary loads, and answers CLUSTER MEET by LOADING too."""
    where = Address("10.0.0.1", 7000)
    loading = "LOADING Redis is loading the dataset in memory"
    fleet: Any = Answering(loading, loading, "OK")
    events: list[Event] = []
    await run(plan_of(Send(where, ("CLUSTER", "MEET", "10.0.0.2", 7001))), fleet, events.append, timeout_s=10)
    assert fleet.asked == [(where, ("CLUSTER", "MEET", "10.0.0.2", 7001))] * 3
    assert Waiting(f"{where} says {loading}") in events


async def test_a_node_that_loads_for_ever_is_named(autojump_clock: object) -> None:
    fleet: Any = Answering(*["LOADING x"] * 10_000)
    with pytest.raises(PlanStoppedError, match=r"timed out at: try \(10.0.0.1:7000 says LOADING x\)"):
        await run(plan_of(Send(Address("10.0.0.1", 7000), ("PING",))), fleet, lambda _: None, timeout_s=10)


async def test_an_awaited_condition_is_polled_until_it_holds(node: Address) -> None:
    looks: list[int] = []

    def unmet(snapshot: object) -> str | None:
        looks.append(1)
        return "not yet" if len(looks) < 3 else None

    async with Fleet(Credentials()) as fleet:
        await run(plan_of(Await("it", (node,), unmet)), fleet, lambda _: None, timeout_s=10)
    assert len(looks) == 3


async def test_a_node_that_does_not_answer_stops_the_plan(free_port: Callable[[], int]) -> None:
    nobody = Address("127.0.0.1", free_port())
    async with Fleet(Credentials()) as fleet:
        with pytest.raises(PlanStoppedError, match=f"{nobody}: connection refused") as caught:
            await run(plan_of(Send(nobody, ("PING",))), fleet, lambda _: None, timeout_s=10)
    assert caught.value.status == 3


async def test_nodes_that_do_not_answer_are_recorded(node: Address, free_port: Callable[[], int]) -> None:
    nobody = Address("127.0.0.1", free_port())
    async with Fleet(Credentials()) as fleet:
        snapshot = await gather(fleet, [node, nobody])
        assert snapshot.unreachable == {nobody: "connection refused"}
        assert [view.address for view in snapshot.views] == [node]
        with pytest.raises(UnreachableError, match=f"^{nobody}: connection refused$"):
            await gather(fleet, [nobody])


async def test_a_server_that_is_no_cluster_node(start_redis: Callable[..., Any]) -> None:
    server = start_redis()
    async with Fleet(Credentials()) as fleet:
        with pytest.raises(UnreachableError, match="cluster support disabled") as caught:
            await gather(fleet, [Address(server.host, server.port)])
    assert "--cluster-enabled yes" in caught.value.hint


async def test_a_sentinel_that_is_taken_for_a_node() -> None:
    said = "ERR unknown command 'CLUSTER', with args beginning with: 'NODES'"
    error = nobody_answers({Address("10.0.0.1", 26379): said})
    assert error.text == "10.0.0.1:26379: it has no CLUSTER command"
    assert "`ctl sentinel`" in error.hint


async def test_a_broken_connection_is_reopened(node: Address) -> None:
    async with Fleet(Credentials()) as fleet:
        await (await fleet.client(node)).aclose()
        assert (await gather_only(fleet, [node])).views


class Learning:
    """Three nodes, of which the last lacks `missing(seconds)` facts. Counts the polls of each."""

    def __init__(self, clusters: Any, monkeypatch: pytest.MonkeyPatch) -> None:
        self.views = {view.address: view for view in clusters.build(*clusters.three_shards()[:3]).views}
        *_, self.slow = self.views
        self.polls: Counter[Address] = Counter()
        self.fleet: Any = Answering(*["OK"] * 10_000)
        monkeypatch.setattr("ctl.core.execute.read.gather.ask", self._ask)

    async def _ask(self, _fleet: Fleet, address: Address, *_sections: str) -> Any:
        await trio.lowlevel.checkpoint()
        self.polls[address] += 1
        return self.views[address]

    async def wait(self, missing: Callable[[float], int]) -> None:
        def lack(view: NodeView) -> UnmetCondition | None:
            count = missing(trio.current_time()) if view.address == self.slow else 0
            return UnmetCondition(f"lacks {count}", count, (Send(self.slow, ("PING",)),)) if count else None

        plan = plan_of(AwaitEach("it", tuple(self.views), lack))
        await run(plan, self.fleet, lambda _: None, timeout_s=math.inf, stall_s=3)


@pytest.fixture
def learning(clusters: Any, monkeypatch: pytest.MonkeyPatch) -> Learning:
    return Learning(clusters, monkeypatch)


async def test_slow_progress_is_awaited_and_only_the_slow_node_is_asked_again(
    learning: Learning, autojump_clock: object
) -> None:
    await learning.wait(lambda now_s: 10 - int(now_s / 2))
    assert trio.current_time() >= 20
    assert sorted(learning.polls.values())[:2] == [1, 1]
    assert learning.fleet.asked


async def test_no_remedy_is_sent_while_gossip_is_quick(learning: Learning, autojump_clock: object) -> None:
    await learning.wait(lambda _: 1024 >> learning.polls[learning.slow])
    assert learning.fleet.asked == []


async def test_of_many_nodes_only_a_sample_is_polled_until_gossip_is_slow(
    learning: Learning, autojump_clock: object
) -> None:
    view = learning.views[learning.slow]
    others = [Address("127.0.0.1", port) for port in range(1, 60)]
    learning.views = {at: replace(view, address=at) for at in (*others, learning.slow)}
    await learning.wait(
        lambda _: 0 if learning.fleet.asked else max(1024 >> learning.polls[learning.slow], 1)
    )
    assert learning.polls[learning.slow] > 10
    assert sum(learning.polls[at] for at in others) == len(others) + SAMPLE_NODES - 1
    assert len(learning.fleet.asked) == 1


async def test_going_back_and_forth_is_no_progress(learning: Learning, autojump_clock: object) -> None:
    with pytest.raises(PlanStoppedError, match=r"no progress for 3 s at: try \(lacks [56]\)"):
        await learning.wait(lambda now_s: 5 + int(now_s) % 2)
