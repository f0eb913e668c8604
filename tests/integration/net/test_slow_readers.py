"""A client that stops reading is closed at its output limit, whatever it listens to."""

from collections.abc import Callable
from typing import Any

import hiredis
import pytest

from waiting import wait_until

Start = Callable[..., Any]
Request = tuple[bytes | str | int, ...]

LONG = b"x" * 100_000
LIMITS = ("--client-output-buffer-limit", "normal 1mb 0 0 pubsub 1mb 0 0")
SLOW_COUNT = 2
TRACKING = [("HELLO", 3), ("CLIENT", "TRACKING", "ON", "BCAST")]

CASES: dict[str, tuple[list[Request], Request]] = {
    "channel": ([("SUBSCRIBE", "c")], ("PUBLISH", "c", LONG)),
    "pattern": ([("PSUBSCRIBE", "c*")], ("PUBLISH", "c", LONG)),
    "channel and pattern": ([("SUBSCRIBE", "c"), ("PSUBSCRIBE", "c*")], ("PUBLISH", "c", LONG)),
    "two patterns": ([("PSUBSCRIBE", "c*"), ("PSUBSCRIBE", "*c")], ("PUBLISH", "c", LONG)),
    "shard channel": ([("SSUBSCRIBE", "c")], ("SPUBLISH", "c", LONG)),
    "script": ([("SUBSCRIBE", "c")], ("EVAL", "redis.call('PUBLISH', 'c', ARGV[1])", 0, LONG)),
    "monitor": ([("MONITOR",)], ("SET", "k", LONG)),
    "keyspace events": ([("PSUBSCRIBE", "__key*")], ("SET", LONG, "v")),
    "tracking": (TRACKING, ("SET", LONG, "v")),
    "two prefixes": (
        [("HELLO", 3), ("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "x", "PREFIX", "y")],
        ("MSET", LONG, "v", b"y" + LONG, "v"),
    ),
}


def _closed_count(client: Any) -> int:
    info = client.call("INFO", "stats").decode()
    return int(info.partition("client_output_buffer_limit_disconnections:")[2].split()[0])


def _send_until_closed(sender: Any, data: bytes, reply_count: int, slow_count: int) -> None:
    for _ in range(2000):
        sender.send(data)
        for _ in range(reply_count):
            assert not isinstance(sender.reply(), hiredis.ReplyError)
        if _closed_count(sender) >= slow_count:
            break
    assert _closed_count(sender) == slow_count
    wait_until(lambda: sender.call("CLIENT", "LIST").count(b"\n") == 1, "only the sender is left")


@pytest.mark.parametrize("form", ["ordinary", "inline", "in a transaction"])
@pytest.mark.parametrize("case", CASES)
def test_slow_listeners_are_closed(ready_node: Start, case: str, form: str) -> None:
    """An inline request before it keeps a request away from the compiled data plane."""
    subscriptions, request = CASES[case]
    node = ready_node(*LIMITS, "--notify-keyspace-events", "KEA" if case == "keyspace events" else "")
    for _ in range(SLOW_COUNT):
        slow = node.connect()
        for subscription in subscriptions:
            slow.call(*subscription)
    data = hiredis.pack_command(request)
    data, reply_count = {
        "ordinary": (data, 1),
        "inline": (b"PING\r\n" + data, 2),
        "in a transaction": (b"MULTI\r\n" + data * 3 + b"EXEC\r\n", 5),
    }[form]
    _send_until_closed(node.connect(), data, reply_count, SLOW_COUNT)


def test_a_slow_subscriber_of_large_messages_with_default_settings(ready_node: Start) -> None:
    node = ready_node()
    node.connect().call("SUBSCRIBE", "c")
    _send_until_closed(node.connect(), hiredis.pack_command(("PUBLISH", "c", b"x" * (1 << 20))), 1, 1)


def test_a_subscriber_that_reads_misses_nothing_when_a_slow_one_is_closed(ready_node: Start) -> None:
    node = ready_node(*LIMITS)
    slow, reader, publisher = node.connect(), node.connect(), node.connect()
    for subscriber in (slow, reader):
        subscriber.call("PSUBSCRIBE", "c*")
    receivers = 2
    while receivers == 2:
        publisher.send(b"PING\r\n" + hiredis.pack_command(("PUBLISH", "c", LONG)))
        publisher.reply()
        receivers = publisher.reply()
        assert reader.reply() == [b"pmessage", b"c*", b"c", LONG]
    assert receivers == 1


def test_slow_replicas_are_closed(ready_node: Start) -> None:
    node = ready_node("--client-output-buffer-limit", "replica 1mb 0 0", "--repl-backlog-size", "16kb")
    for _ in range(SLOW_COUNT):
        node.connect().call("PSYNC", "?", -1)
    _send_until_closed(node.connect(), hiredis.pack_command(("SET", "k", LONG)), 1, SLOW_COUNT)
