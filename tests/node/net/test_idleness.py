"""Whoever waits beside trio must know of all that it has to do."""

import select

import trio
import trio.testing

from node.net.idleness import Idleness


async def _begun() -> Idleness:
    idleness = Idleness()
    assert not idleness.may_wait()
    await idleness.begin()
    assert idleness.descriptor >= 0, "this version of trio keeps its descriptor elsewhere"
    return idleness


async def test_it_lasts_until_the_next_deadline() -> None:
    idleness = await _begun()
    with trio.move_on_after(1000) as outer:
        assert 1000 >= idleness.seconds() >= outer.deadline - trio.current_time()
        with trio.move_on_after(100) as inner:
            assert 100 >= idleness.seconds() >= inner.deadline - trio.current_time()


async def test_tasks_that_woke_up_together_know_of_each_other() -> None:
    """The later one stands in no queue of trio's while the first runs."""
    idleness, event, seen = await _begun(), trio.Event(), []

    async def look() -> None:
        await event.wait()
        seen.append(not idleness.runnable)

    with trio.move_on_after(100):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(look)
            nursery.start_soon(look)
            await trio.testing.wait_all_tasks_blocked()
            event.set()
            assert len(idleness.runnable) == 2
    assert seen[0] is False


async def test_other_threads_make_its_descriptor_readable() -> None:
    idleness = await _begun()
    token = trio.lowlevel.current_trio_token()
    poll = select.poll()
    poll.register(idleness.descriptor, select.POLLIN)
    assert not poll.poll(0)
    await trio.to_thread.run_sync(lambda: None)
    token.run_sync_soon(lambda: None)
    assert poll.poll(0)


async def test_a_task_that_waits_for_an_idle_moment_gets_it(autojump_clock: trio.testing.MockClock) -> None:
    idleness = await _begun()
    with trio.move_on_after(100):
        assert not idleness.may_wait()
