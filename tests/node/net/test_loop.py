"""The event loop: how long a turn takes, and in which order sockets are served."""

import os
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from typing import Any

import pytest
import trio
import trio.testing

from node.app.node import Node
from node.client.client import Client
from node.net.loop import EventLoop
from node.persistence import background
from waiting import wait_until_async

SLICE_S = 0.002  # as in turns.pyx


class Ready:
    """A socket that is always ready to be read, and takes a whole slice to serve."""

    def __init__(self, name: int, served: list[int], stack: ExitStack) -> None:
        self.ours, theirs = (stack.enter_context(end) for end in socket.socketpair())
        theirs.send(b"x")
        self.name = name
        self.served = served
        self.then: Callable[[], None] = lambda: None

    def readable(self) -> None:
        self.served.append(self.name)
        self.then()
        time.sleep(SLICE_S)

    def writable(self) -> None:
        raise AssertionError("nothing is sent")

    def hung_up(self) -> None:
        raise AssertionError("nobody hangs up")


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def loop(node: Node) -> EventLoop:
    return node.loop


def test_a_turn_begins_no_further_socket_after_its_end_and_the_next_continues_there(
    loop: EventLoop, stack: ExitStack
) -> None:
    """However many clients are busy, trio's other tasks get their time; nobody is served twice before all."""
    served: list[int] = []
    for name in range(5):
        source = Ready(name, served, stack)
        loop.add(source.ours.fileno(), source)
    for count in range(1, 6):
        assert loop.run_turns()
        assert len(served) == count
    assert sorted(served) == [0, 1, 2, 3, 4]
    for _ in range(5):
        assert loop.run_turns()
    assert sorted(served) == sorted([0, 1, 2, 3, 4] * 2)


def test_a_deferred_event_is_not_given_to_the_next_owner_of_the_descriptor(
    loop: EventLoop, stack: ExitStack
) -> None:
    served: list[int] = []
    first, second = Ready(1, served, stack), Ready(2, served, stack)
    for source in (first, second):
        loop.add(source.ours.fileno(), source)
    assert loop.run_turns()
    late = second if served == [1] else first
    descriptor = late.ours.fileno()
    loop.remove(descriptor)
    newcomer = Ready(3, served, stack)
    os.dup2(newcomer.ours.fileno(), descriptor, inheritable=False)
    newcomer.ours.recv(1)  # it has nothing to read
    loop.add(descriptor, newcomer)
    loop.run_turns()
    assert 3 not in served


class SlowSocket:
    """Takes long to send; `sent` is shared, so it shows who sent when."""

    def __init__(self, sent: list[bytes]) -> None:
        self._sent = sent

    def send(self, data: bytes) -> int:
        self._sent.append(data)
        time.sleep(0.0002)
        return len(data)


def _connect(node: Node, sent: list[bytes]) -> Client:
    return node.admission.connect(-1, SlowSocket(sent), b"127.0.0.1:1", b"127.0.0.1:2")


def test_messages_leave_behind_replies_and_for_a_bounded_time(node: Node, loop: EventLoop) -> None:
    """What is left is sent by the next turns, which come though no client asks for anything."""
    sent: list[bytes] = []
    messages = [b"message %d" % number for number in range(100)]
    for message in messages:
        _connect(node, sent).push(message)
    _connect(node, sent).send(b"reply")
    loop.end_turn()
    assert sent in ([b"reply", *messages[:16]], [b"reply", *messages[:32]])
    while len(sent) <= len(messages):
        assert not loop.park(True)
        assert loop.run_turns()
    assert sent[1:] == messages
    assert not loop.run_turns()
    assert loop.park(True), "nothing is left"


async def test_a_message_from_outside_of_a_turn_makes_one_follow(node: Node, loop: EventLoop) -> None:
    """The bus delivers what other nodes' clients publish, and settles nothing."""
    sent: list[bytes] = []
    client = _connect(node, sent)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(loop.run)
        for count in (1, 2):
            await trio.testing.wait_all_tasks_blocked()
            client.push(b"message")
            await trio.testing.wait_all_tasks_blocked()
            assert sent == [b"message"] * count
        nursery.cancel_scope.cancel()


async def test_a_tasks_replies_leave_at_its_next_await(node: Node, nursery: trio.Nursery) -> None:
    sent: list[bytes] = []
    client = _connect(node, sent)
    nursery.start_soon(node.loop.run)
    await trio.testing.wait_all_tasks_blocked()
    client.send(b"reply")
    await trio.lowlevel.checkpoint()
    assert sent == [b"reply"]
    node.loop.end_last_turn()
    client.send(b"too late")
    await trio.lowlevel.checkpoint()
    assert sent == [b"reply"]


async def test_a_failure_at_the_end_of_a_tasks_turn_ends_the_loop(node: Node, nursery: trio.Nursery) -> None:
    def fail() -> None:
        raise MemoryError

    async def reply() -> None:
        await trio.testing.wait_all_tasks_blocked()
        node.loop.before_sleep.append(fail)
        _connect(node, []).send(b"reply")

    nursery.start_soon(reply)
    with pytest.raises(MemoryError):
        await node.loop.run()


def test_a_message_made_in_a_turn_leaves_with_it(node: Node, loop: EventLoop, stack: ExitStack) -> None:
    sent: list[bytes] = []
    source = Ready(0, [], stack)
    source.then = lambda: _connect(node, sent).push(b"message")
    loop.add(source.ours.fileno(), source)
    assert loop.run_turns() == 1
    assert sent == [b"message"]


class Visitor:
    """A bus handler that notes its calls."""

    def __init__(self, loop: EventLoop, stack: ExitStack) -> None:
        self.ours, self.theirs = (stack.enter_context(end) for end in socket.socketpair())
        self.calls: list[str] = []
        self._loop, loop.bus_handler = loop, self
        loop.poll_bus(self.ours.fileno())

    def readable(self) -> None:
        self.calls.append(self.ours.recv(100).decode())

    def due(self) -> None:
        self.calls.append("due")
        self._loop.call_bus_in(3600)


@pytest.mark.parametrize("is_busy", [False, True], ids=["parked", "busy"])
async def test_the_bus_is_served_when_readable_and_when_due(
    loop: EventLoop, stack: ExitStack, nursery: trio.Nursery, is_busy: bool
) -> None:
    bus = Visitor(loop, stack)
    if is_busy:
        source = Ready(0, [], stack)
        loop.add(source.ours.fileno(), source)
    nursery.start_soon(loop.run)
    loop.call_bus_in(0.01)
    await wait_until_async(lambda: bus.calls == ["due"], "its deadline has passed")
    bus.theirs.send(b"first")
    await wait_until_async(lambda: bus.calls == ["due", "first"], "it has read")
    loop.poll_bus(-1)
    bus.theirs.send(b"second")
    loop.call_bus_in(0.01)
    await wait_until_async(lambda: bus.calls == ["due", "first", "due"], "only its deadline counts")
    loop.poll_bus(bus.ours.fileno())
    await wait_until_async(lambda: bus.calls[-1] == "second", "it is polled again")


async def test_a_snapshot_takes_many_steps_after_a_slow_request(
    node: Node, client: Any, stack: ExitStack, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    def serve_slowly() -> None:
        end_s = time.process_time() + 0.02
        while time.process_time() < end_s:
            client.call("PING")

    monkeypatch.setattr(background, "PIECE_BYTES", 1)  # one key for each step
    client.call("MSET", *range(400))
    busy = Ready(0, [], stack)
    busy.then = serve_slowly
    node.loop.add(busy.ours.fileno(), busy)
    nursery.start_soon(node.loop.run)
    nursery.start_soon(node.snapshots.run)
    await wait_until_async(lambda: busy.served)
    with closing(node.snapshots.start("test", node.snapshots.rdb())) as snapshot:
        while await snapshot.read():
            pass
    count = len(busy.served)
    assert count < snapshot.key_count
    await wait_until_async(lambda: len(busy.served) > count)


def test_a_connection_that_has_ended_is_not_handed_over(node: Node, loop: EventLoop) -> None:
    with pytest.raises(OSError, match="has ended"):
        loop.hand_over(node.new_client(1), node.new_client(2))
