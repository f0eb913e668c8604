"""Background work."""

import math
from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from node.app.node import Node


@pytest.fixture
async def rounds(node: Node, autojump_clock: MockClock) -> AsyncIterator[list[float]]:
    """The cron runs; when its rounds were."""
    times: list[float] = []
    node.cron.every_round.append(lambda: times.append(trio.current_time()))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(node.cron.run)
        await wait_all_tasks_blocked()
        yield times
        nursery.cancel_scope.cancel()


def test_active_expire_effort_gives_expired_keys_more_time(node: Node, client: Any) -> None:
    """From 1 to 10, and never so much that a turn is long."""
    slices = []
    for effort in ("1", "5", "10"):
        client.call("CONFIG", "SET", "active-expire-effort", effort)
        slices.append(node.cron.expire_slice_s)
    assert slices == sorted(set(slices))
    assert slices[-1] < 0.01


@pytest.mark.usefixtures("nothing_waits")
async def test_rounds_are_rare_until_something_happens(
    node: Node, rounds: list[float], autojump_clock: MockClock
) -> None:
    await trio.sleep(5.5)
    assert rounds == [0, 1, 2, 3, 4, 5]
    node.loop.end_turn()
    await trio.sleep(0.4)
    assert rounds[6:] == pytest.approx([5.6])


@pytest.mark.usefixtures("nothing_waits")
async def test_acknowledgements_alone_are_no_activity(
    node: Node, rounds: list[float], autojump_clock: MockClock
) -> None:
    await trio.sleep(0.5)
    node.stats.commands_processed += 1
    node.cron.turn_ended(ack_count=1)
    await trio.sleep(0.2)
    assert rounds == [0]
    node.stats.commands_processed += 2
    node.cron.turn_ended(ack_count=2)
    await trio.sleep(0.2)
    assert rounds == pytest.approx([0, 0.8])


@pytest.mark.usefixtures("nothing_waits")
async def test_idle_rounds_fall_in_step_with_heartbeats_and_go_on_without(
    node: Node, rounds: list[float], autojump_clock: MockClock
) -> None:
    for second in range(12):
        await trio.sleep_until(second + 0.55)
        node.cron.after_heartbeat()
    await trio.sleep(1.5)
    assert len(rounds) == 13
    assert rounds[-4:] == pytest.approx([9.55, 10.55, 11.55, 12.65])


async def test_a_part_gets_its_round_in_time(
    node: Node, rounds: list[float], autojump_clock: MockClock
) -> None:
    """But at most ten a second: what cannot be done yet stays due."""
    due_s = 0.3
    node.cron.due_in_s.append(lambda: due_s - trio.current_time())
    node.loop.end_turn()
    await trio.sleep(0.55)
    assert rounds == pytest.approx([0, 0.1, 0.3, 0.4, 0.5])
    due_s = math.inf
    await trio.sleep(2)
    assert rounds[5:] == pytest.approx([0.6, 1, 2])


async def test_keys_expire_in_time_while_nothing_happens(
    node: Node, rounds: list[float], client: Any, autojump_clock: MockClock
) -> None:
    start_ms = node.clock.now_ms

    def update() -> int:
        node.clock.now_ms = start_ms + round(trio.current_time() * 1000)
        return node.clock.now_ms

    node.cron._clock = SimpleNamespace(update=update)  # type: ignore[assignment]
    await trio.sleep(0.5)
    update()
    client.call("PSETEX", "a", 1234, "x")
    client.call("PSETEX", "b", 20, "x")
    node.loop.end_turn()
    await trio.sleep(0.101)
    assert node.databases[0].count == 1
    await trio.sleep(1.13)
    assert node.databases[0].count == 1
    await trio.sleep(0.01)
    assert node.databases[0].count == 0


async def test_while_clients_keep_asking_the_task_sleeps(
    node: Node, rounds: list[float], autojump_clock: MockClock
) -> None:
    tasks: list[trio.lowlevel.Task] = []
    node.cron.every_round.append(lambda: tasks.append(trio.lowlevel.current_task()))
    for _ in range(45):
        node.cron.keep_up()
        node.loop.end_turn()
        await trio.sleep(0.02)
    assert rounds == pytest.approx([0.08 * number for number in range(12)])
    assert set(tasks) == {trio.lowlevel.current_task()}
    await trio.sleep(0.09)
    assert rounds[12:] == pytest.approx([0.98]), "the last request is followed by a round, too"


async def test_keys_that_expire_one_after_the_other_are_gathered(
    node: Node, rounds: list[float], client: Any, autojump_clock: MockClock
) -> None:
    start_ms, passes = node.clock.now_ms, []

    def update() -> int:
        node.clock.now_ms = start_ms + round(trio.current_time() * 1000)
        return node.clock.now_ms

    node.cron._clock = SimpleNamespace(update=update)  # type: ignore[assignment]
    node.cron.expire_slice_s = math.inf  # it is real time, and a pass that is cut short needs another
    node.cron.on_expired.append(passes.append)
    for ms in range(1, 501):
        client.call("PSETEX", ms, ms, "x")
    node.loop.end_turn()
    await trio.sleep(0.56)
    assert node.databases[0].count == 0
    assert len(passes) <= 11
