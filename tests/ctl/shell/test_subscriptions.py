"""Shards confirm a stream at different times, and one may send messages before the last has confirmed."""

from unittest.mock import Mock

import pytest
import trio.testing

from ctl.shell.execute import subscriptions
from ctl.snapshot import Address

EARLY, LATE = Address("127.0.0.1", 7000), Address("127.0.0.1", 7001)
EVENTS = b"__keyevent@0__:set"


@pytest.mark.parametrize(
    ("argv", "confirmation", "message"),
    [
        ([b"monitor"], b"OK", b'1.0 [0 lua] "SET" "a" "1"'),
        ([b"subscribe", EVENTS], [b"subscribe", EVENTS, 1], [b"message", EVENTS, b"a"]),
        ([b"psubscribe", b"__key*"], [b"psubscribe", b"__key*", 1], [b"pmessage", b"__key*", EVENTS, b"a"]),
    ],
    ids=["monitor", "subscribe", "psubscribe"],
)
async def test_a_stream_starts_with_its_confirmation(nursery, monkeypatch, argv, confirmation, message):
    channels, shown = {node: trio.open_memory_channel(0) for node in (EARLY, LATE)}, []

    async def nothing(*_):
        pass

    async def connect(node):
        return Mock(send=nothing, aclose=nothing, receive=channels[node][1].receive)

    async def primaries(_):
        return list(channels)

    monkeypatch.setattr(subscriptions, "reachable_primaries", primaries)
    topology = Mock(primaries=list(channels), update=nothing, is_own_query=lambda *_: False)
    router, spec = Mock(pool=Mock(connect=connect), topology=topology), Mock()
    spec.name = argv[0].decode()
    nursery.start_soon(
        subscriptions.Subscription(router, subscriptions.Request(spec, argv), shown.append).run
    )
    for node, reply in ((EARLY, confirmation), (EARLY, message), (LATE, confirmation), (EARLY, message)):
        await channels[node][0].send(reply)
        await trio.testing.wait_all_tasks_blocked()
    assert (shown[0], len(shown)) == (confirmation, 2)
