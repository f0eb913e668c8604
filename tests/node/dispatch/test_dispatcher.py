"""Requests that come alone and those that come together are served alike."""

import pytest

from node.app.node import Node
from node.config.config import Config
from node.resp import encode

_REQUESTS = [
    [b"SET", b"k", b"v"],
    [b"GET", b"k"],
    [b"get", b"none"],
    [b"GeT", b"k"],
    [b"GET"],
    [b"NOSUCH", b"k"],
    [b"INCR", b"k"],
    [b"LPUSH", b"l", b"1", b"2"],
    [b"LPUSH", b"k", b"1"],
    [b"SPOP", b"none"],
    [b"SADD", b"s", b"only"],
    [b"SPOP", b"s"],
    [b"ZADD", b"z", b"nan", b"a"],
    [b"ZADD", b"z", b"000000000007", b"a"],
    [b"ZADD", b"z", b"9" * 400, b"a"],
    [b"ZSCORE", b"z", b"a"],
    [b"MSET", b"{a}1", b"x", b"b", b"2"],
    [b"SET", b"gone", b"x", b"PX", b"1"],
    [b"MULTI"],
    [b"INCR", b"n"],
    [b"EXEC"],
    [b"CLIENT", b"REPLY", b"SKIP"],
    [b"SET", b"unsaid", b"1"],
    [b"DBSIZE"],
    [b"HELLO", b"3"],
    [b"SUBSCRIBE", b"channel"],
    [b"PUBLISH", b"channel", b"message"],
    [b"CONFIG", b"SET", b"notify-keyspace-events", b"KEA"],
    [b"PSUBSCRIBE", b"__key*"],
    [b"SET", b"k", b"told"],
]


class _Served:
    """A new node, one client of it, and all that came out."""

    def __init__(self, make_client: type) -> None:
        self.node = Node(Config())
        self.node.clock.is_stopped = True
        self.client = make_client(self.node)
        self.server_side = self.client.server_side
        self.out: list[bytes] = []

    def serve(self, requests: list[list[bytes]]) -> None:
        self.out.append(self.client.feed(b"".join(map(encode.command, requests))))

    def counts(self) -> dict[str, object]:
        """What INFO and CLIENT LIST report for them."""
        stats = self.node.stats
        return {
            "calls": {
                command.name: (
                    command.counts.calls,
                    command.counts.failed,
                    command.counts.rejected,
                )
                for command in self.node.table.walk()
            },
            "processed": stats.commands_processed,
            "errors": stats.errors,
            "of the session": self.server_side.total_commands,
            "last": self.server_side.last_command and self.server_side.last_command.name,
            "changes": self.node.changes.total,
            "left of changes": (self.node.changes.log, self.node.changes.rewritten),
            "keys": self.node.databases[0].count,
        }


def test_a_request_alone_is_served_as_one_among_others(client):
    alone, together = _Served(type(client)), _Served(type(client))
    for request in _REQUESTS:
        alone.serve([request])
    together.serve(_REQUESTS)
    assert b"".join(alone.out) == b"".join(together.out)
    assert alone.counts() == together.counts()


@pytest.mark.parametrize("slower_than_us", [b"0", b"1000000"])
def test_a_call_alone_is_reported_when_it_is_slow(client, slower_than_us):
    served = _Served(type(client))
    served.serve([[b"CONFIG", b"SET", b"slowlog-log-slower-than", slower_than_us]])
    served.serve([[b"SLOWLOG", b"RESET"]])
    before = len(served.node.command_log.slow)
    served.serve([[b"SET", b"k", b"v"]])
    assert len(served.node.command_log.slow) - before == (slower_than_us == b"0")
