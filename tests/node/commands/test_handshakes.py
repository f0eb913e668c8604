"""What clients send first is answered and counted alike, whether or not it is pipelined."""

import random
from typing import Any

import pytest

from node.resp.encode import command

FIRST = [
    [b"HELLO"],
    [b"HELLO", b"2"],
    [b"HELLO", b"3", b"SETNAME", b"me"],
    [b"HELLO", b"3", b"AUTH", b"default", b"secret"],
    [b"HELLO", b"4"],
    [b"AUTH", b"secret"],
    [b"AUTH", b"nobody", b"secret"],
    [b"SELECT", b"1"],
    [b"select", b"0"],
    [b"SELECT", b"99"],
    [b"CLIENT", b"SETINFO", b"LIB-NAME", b"redis-py"],
    [b"client", b"setinfo", b"lib-ver", b"7.0"],
    [b"CLIENT", b"SETINFO", b"LIB-NAME", b"two words"],
    [b"CLIENT", b"SETNAME", b"worker"],
    [b"CLIENT", b"SETNAME"],
    [b"CLIENT", b"GETNAME"],
    [b"CLIENT", b"ID"],
    [b"CLIENT", b"REPLY", b"SKIP"],
    [b"CLIENT"],
    [b"SET", b"key", b"value"],
    [b"INCR", b"counter"],
    [b"GET", b"key"],
    [b"SUBSCRIBE", b"channel"],
    [b"UNSUBSCRIBE"],
    [b"MULTI"],
    [b"EXEC"],
    [b"PING"],
]


@pytest.mark.parametrize("seed", range(10))
def test_first_requests_are_answered_alike(compare: Any, seed: int) -> None:
    compare(seed, lambda rng: rng.choice(FIRST))


def _counts(node: Any) -> dict[bytes, tuple[int, int, int]]:
    return {
        each.name: (each.counts.calls, each.counts.failed, each.counts.rejected) for each in node.table.walk()
    }


def test_they_are_counted_and_logged_alike(new_peer: Any) -> None:
    peers = [new_peer(), new_peer()]
    rng = random.Random(1)
    asked = [command(rng.choice(FIRST[:17])) for _ in range(200)]
    peers[0].exchange([b"".join(asked)])
    peers[1].exchange(asked)
    pipelined, one_by_one = (peer.node for peer in peers)
    assert _counts(pipelined) == _counts(one_by_one)
    assert pipelined.stats.error_replies == one_by_one.stats.error_replies
    reported = [peer.exchange([command([b"ACL", b"LOG"])]) for peer in peers]
    assert b" cmd=auth " in reported[0], "the client's line in the log has the command that failed"
    assert reported[0].count(b"reason") == reported[1].count(b"reason")


def test_a_transaction_writes_to_the_database_that_it_selects(new_peer: Any) -> None:
    peer = new_peer()
    asked = [[b"MULTI"], [b"SET", b"a", b"1"], [b"SELECT", b"1"], [b"SET", b"b", b"2"], [b"EXEC"]]
    for pieces in ([b"".join(map(command, asked))], [command(args) for args in asked]):
        peer.exchange([command([b"FLUSHALL"]), command([b"SELECT", b"0"])])
        assert peer.exchange(pieces).endswith(b"*3\r\n+OK\r\n+OK\r\n+OK\r\n")
        assert [list(database.keys()) for database in peer.node.databases[:2]] == [[b"a"], [b"b"]]
