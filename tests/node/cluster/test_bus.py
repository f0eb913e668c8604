"""The links of the cluster bus, when sockets are slow or scarce."""

import errno
import socket
from collections.abc import Callable
from itertools import count
from typing import Any
from unittest.mock import Mock

import pytest
import trio
import trio.testing

from gossip import wire
from gossip.messages import AuthRequest, Header, Module, Publish
from gossip.slots import SlotSet
from node.base.clock import Clock
from node.client.table import ClientTable
from node.cluster import bus
from node.cluster.bus import Bus
from node.cluster.link import Traffic
from node.dispatch.channels import Channels
from node.net.loop import EventLoop
from waiting import wait_until_async

NEWS = Module(None, 1, 0, b"hello")


async def running(
    nursery: trio.Nursery,
    events: Any,
    listeners: list[socket.socket],
    secure: Callable[..., Any],
    rest_s: float = 0,
) -> Bus:
    loop = EventLoop(Clock())
    made = Bus(
        events,
        loop,
        Traffic(loop, Channels(ClientTable.__new__(ClientTable))),
        timeout_s=lambda: 60,
        rest_s=lambda: rest_s,
        source_address=str,
        secure=secure,
        proofs=Mock(keyring=Mock(keys=[], passwords=[])),  # a node without a password
        warn=events.warn,
        serve_in=loop.call_bus_in,
    )

    def due() -> None:
        loop.call_bus_in(3600)
        made.serve()

    loop.bus_handler = Mock(readable=made.serve, due=due)
    nursery.start_soon(loop.run)
    events.round = lambda serve: serve()
    events.accepted.side_effect = count(1)
    for listener in listeners:
        listener.setblocking(False)
    started = trio.Event()
    nursery.start_soon(made.run, listeners, started.set)
    await started.wait()
    return made


def plain(*_: Any, **__: Any) -> None:
    return None


class Stalling:
    """Stands in for TLS: `send` takes the number of bytes that the test says, or raises."""

    def __init__(self, plain: socket.socket, send: Mock) -> None:
        self.fileno, self.recv, self.close, self.send = plain.fileno, plain.recv, plain.close, send

    def handshake(self) -> int:
        return 0


async def sent_by(nursery: trio.Nursery, send: Mock, frames: int) -> None:
    """Sends frames in one turn, on a link whose socket has this `send`."""
    events, listener = Mock(), socket.create_server(("127.0.0.1", 0))
    links = await running(nursery, events, [listener], lambda peer, **_: Stalling(peer, send))
    with socket.create_connection(listener.getsockname()) as peer:
        peer.sendall(wire.encode(NEWS))
        await wait_until_async(lambda: events.received.called, "the link is open")
        for _ in range(frames):
            links.send(1, NEWS)
        links.flush()
        await wait_until_async(lambda: not links.send_buffer_bytes(1), "all is sent")


async def test_queued_messages_survive_a_send_that_would_block(nursery: trio.Nursery) -> None:
    """A TLS socket raises BlockingIOError after a partial send, even if it was writable."""
    frame = wire.encode(NEWS)
    send = Mock(side_effect=[BlockingIOError, 3, BlockingIOError, len(frame) - 3])
    await sent_by(nursery, send, 1)
    assert [bytes(call.args[0]) for call in send.call_args_list] == [frame, frame, frame[3:], frame[3:]]


async def test_the_frames_of_a_turn_take_one_send(nursery: trio.Nursery) -> None:
    send = Mock(side_effect=len)
    await sent_by(nursery, send, 50)
    send.assert_called_once_with(wire.encode(NEWS) * 50)


async def test_messages_that_wait_together_come_in_the_order_of_their_epochs(nursery: trio.Nursery) -> None:
    """Otherwise a voter that is behind would refuse the earlier of two requests. A link keeps its order."""
    events, listener = Mock(), socket.create_server(("127.0.0.1", 0))
    await running(nursery, events, [listener], plain)
    first, second, third = (AuthRequest(Header("a" * 40, 0, epoch, 0, 0, SlotSet())) for epoch in (1, 2, 3))
    address = listener.getsockname()
    with socket.create_connection(address) as one, socket.create_connection(address) as other:
        await wait_until_async(lambda: events.accepted.call_count == 2, "both links are accepted")
        one.sendall(b"".join(map(wire.encode, (first, third, NEWS))))
        other.sendall(wire.encode(second))
        await wait_until_async(lambda: events.received.call_count == 4, "all messages are reported")
    assert [call.args[1] for call in events.received.call_args_list] == [first, second, third, NEWS]


async def test_links_are_not_read_during_a_rest(nursery: trio.Nursery) -> None:
    events, listener = Mock(), socket.create_server(("127.0.0.1", 0))
    await running(nursery, events, [listener], plain, rest_s=0.2)
    start_s = trio.current_time()
    with socket.create_connection(listener.getsockname()) as peer:
        peer.sendall(wire.encode(NEWS))
        await wait_until_async(lambda: events.received.called, "the first message is reported")
        peer.sendall(wire.encode(NEWS) * 500)
        await wait_until_async(lambda: events.received.call_count == 501, "the others are reported")
    assert trio.current_time() - start_s >= 0.2


async def test_a_published_message_does_not_overtake_the_frames_before_it(nursery: trio.Nursery) -> None:
    events, listener = Mock(), socket.create_server(("127.0.0.1", 0))
    events.admits.return_value = False
    await running(nursery, events, [listener], plain)
    with socket.create_connection(listener.getsockname()) as peer:
        peer.sendall(wire.encode(NEWS) + wire.encode(Publish(None, b"news", b"hello")))
        await wait_until_async(lambda: events.admits.called, "the core is asked")
    assert [call[0] for call in events.mock_calls[:3]] == ["accepted", "received", "admits"]


async def test_a_refused_connection_is_reported_as_such(nursery: trio.Nursery) -> None:
    events = Mock()
    links = await running(nursery, events, [], plain)
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        links.open(1, *deaf.getsockname(), is_probe=False)
        await wait_until_async(lambda: events.failed.called, "the attempt has failed")
    events.failed.assert_called_once_with(1, refused=True)


async def test_a_link_fails_when_no_descriptor_is_left(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    events = Mock()
    links = await running(nursery, events, [], plain)
    monkeypatch.setattr(bus.socket, "socket", Mock(side_effect=OSError(errno.EMFILE, "Too many open files")))
    links.open(1, "127.0.0.1", 1, is_probe=False)
    await trio.testing.wait_all_tasks_blocked()
    events.failed.assert_called_once_with(1, refused=False)


async def test_two_listeners_share_the_limit_of_handshakes(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A client of the second waits while those of the first use up the limit."""
    shaking: list[socket.socket] = []
    may_end = trio.Event()

    async def shaken(peer: socket.socket) -> str:
        shaking.append(peer)
        await may_end.wait()
        return "refused"

    monkeypatch.setattr(bus, "HANDSHAKES_MAX", 1)
    monkeypatch.setattr(bus, "_do_handshake", shaken)
    listeners = [socket.create_server(("127.0.0.1", 0)) for _ in range(2)]
    await running(nursery, Mock(), listeners, lambda peer, **_: peer)
    for listener in listeners:
        await trio.testing.wait_all_tasks_blocked()
        socket.create_connection(listener.getsockname()).close()
    await trio.testing.wait_all_tasks_blocked(0.01)
    assert len(shaking) == 1
    may_end.set()
    await trio.testing.wait_all_tasks_blocked(0.01)
    assert len(shaking) == 2
