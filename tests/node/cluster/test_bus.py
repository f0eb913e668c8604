"""The links of the cluster bus, when sockets are slow or scarce."""

from __future__ import annotations

import errno
import socket
from collections.abc import Callable
from typing import Any
from unittest.mock import Mock

import pytest
import trio
import trio.testing

from node.cluster import bus
from node.cluster.bus import Bus, BusLink


async def running(
    nursery: trio.Nursery, events: Any, listeners: list[socket.socket], secure: Callable[..., Any]
) -> Bus:
    made = Bus(
        events,
        timeout_s=lambda: 60,
        send_limit_bytes=int,
        source_address=str,
        secure=secure,
        warn=events.warn,
    )
    started = trio.Event()
    nursery.start_soon(made.run, listeners, started.set)
    await started.wait()
    return made


def plain(*_: Any, **__: Any) -> None:
    return None


async def test_queued_messages_survive_a_send_that_would_block(nursery: trio.Nursery) -> None:
    """A TLS socket raises BlockingIOError after a partial send, even if it was writable."""
    ours, theirs = socket.socketpair()
    with ours, theirs:
        link = BusLink()
        link.socket = Mock(
            fileno=ours.fileno, send=Mock(side_effect=[BlockingIOError, 3, BlockingIOError, 4])
        )
        link.out += b"message"
        await (await running(nursery, Mock(), [], plain))._write(link)
    sent = [bytes(call.args[0]) for call in link.socket.send.call_args_list]
    assert sent == [b"message", b"message", b"sage", b"sage"]


async def test_a_link_fails_when_no_descriptor_is_left(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    events = Mock()
    links = await running(nursery, events, [], plain)
    monkeypatch.setattr(bus.socket, "socket", Mock(side_effect=OSError(errno.EMFILE, "Too many open files")))
    links.open(1, "127.0.0.1", 1)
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
    monkeypatch.setattr(bus, "_shaken", shaken)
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
