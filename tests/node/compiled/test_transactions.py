"""Transactions that arrive whole do what they do request by request."""

from __future__ import annotations

import random
import re
import socket
from itertools import pairwise
from typing import Any

import pytest

from node.keyspace.digest import dataset_digest
from node.resp.encode import command
from node.net.connection import Connection

_ODD = [[b"PING"], [b"BLPOP", b"{t}l", b"0"], [b"GET"], [b"NONE"], [b"MULTI"], [b"DISCARD"]]


def _request(rng: random.Random) -> list[bytes]:
    key = b"{t}%d" % rng.randrange(6)
    return rng.choice(
        [
            [b"SET", key, b"%d" % rng.randrange(99)],
            [b"SET", key, b"text", b"PX", b"%d" % rng.randrange(1, 9)],
            [b"incr", key],
            [b"GET", key],
            [b"DEL", key, b"{t}1"],
            [b"MSET", key, b"1", b"{t}0", b"2"],
            [b"LPUSH", key, b"a", b"b"],
            [b"RPOP", key],
            [b"HSET", b"{t}h", key, b"1"],
            [b"SADD", b"{t}s", key],
            [b"SPOP", b"{t}s", b"0"],
            [b"ZADD", b"{t}z", b"1", key],
            [b"PUBLISH", b"channel", key],
        ]
    )


def _transaction(rng: random.Random) -> bytes:
    requests = [command(_request(rng)) for _ in range(rng.choice([0, 1, 1, 2, 8]))]
    if rng.random() < 0.2:
        odd = rng.choice(_ODD)
        requests.insert(rng.randrange(len(requests) + 1), command(odd))
    ends = rng.choice([[b"EXEC"], [b"exec"]])
    return b"".join([command([rng.choice([b"MULTI", b"multi"])]), *requests, command(ends)])


def _sent(rng: random.Random) -> bytes:
    if rng.random() < 0.2:
        return command(rng.choice([[b"WATCH", b"{t}%d" % rng.randrange(6)], [b"UNWATCH"]]))
    return _transaction(rng) if rng.random() < 0.7 else command(_request(rng))


@pytest.mark.parametrize("seed", range(20))
def test_both_paths_agree(compare: Any, seed: int) -> None:
    compare(seed, _sent)


@pytest.mark.parametrize("has_sink", [False, True])
@pytest.mark.parametrize("seed", range(12))
def test_it_does_not_matter_how_requests_arrive(new_peer: Any, seed: int, has_sink: bool) -> None:
    """Whole, one by one, or cut anywhere: replies, data, what is counted and what is propagated agree."""
    rng = random.Random(seed)
    sent = [_sent(rng) for _ in range(60)]
    whole = b"".join(sent)
    places = sorted(rng.sample(range(1, len(whole)), 150))
    cut = [whole[a:b] for a, b in pairwise([0, *places, len(whole)])]
    single = [b"*" + request for each in sent for request in each.removeprefix(b"*").split(b"\r\n*")]
    single = [request.removesuffix(b"\r\n") + b"\r\n" for request in single]
    seen = []
    for pieces in ([whole], sent, single, cut):
        peer, told = new_peer(True), []
        if has_sink:
            peer.node.changes.sinks.append(lambda index, words, told=told: told.append((index, words)))
        assert b"".join(pieces) == whole
        replies = peer.exchange(pieces)
        calls = {
            name: each.counts.calls for name, each in peer.node.table.commands.items() if each.counts.calls
        }
        counted = peer.node.changes.total, peer.node.stats.commands_processed
        seen.append((replies, told, calls, counted, dataset_digest(peer.node.databases)))
    assert seen[1:] == seen[:1] * 3


def test_requests_that_come_one_by_one_go_without_python(
    new_peer: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    peer = new_peer(True)
    monkeypatch.setattr(Connection, "serve", lambda *_: pytest.fail("Python was asked"))
    for request, reply in (
        ([b"WATCH", b"k", b"l"], b"+OK\r\n"),
        ([b"GET", b"k"], b"$-1\r\n"),
        ([b"MULTI"], b"+OK\r\n"),
        ([b"INCR", b"k"], b"+QUEUED\r\n"),
        ([b"get", b"k"], b"+QUEUED\r\n"),
        ([b"exec"], b"*2\r\n:1\r\n$1\r\n1\r\n"),
        ([b"GET", b"k"], b"$1\r\n1\r\n"),
    ):
        assert peer.exchange([command(request)]) == reply


@pytest.mark.parametrize(
    "between",
    [
        [b"SET", b"k", b"other"],
        [b"SET", b"else", b"other"],
        [b"ACL", b"SETUSER", b"default", b"-set"],
        [b"ACL", b"SETUSER", b"default", b"-exec"],
        [b"ACL", b"SETUSER", b"default", b"resetkeys", b"~{a}*"],
        [b"CONFIG", b"SET", b"maxmemory", b"1"],
        [b"CONFIG", b"SET", b"min-replicas-to-write", b"1"],
        [b"CONFIG", b"SET", b"notify-keyspace-events", b"KEA"],
        [b"MONITOR"],
        [b"BLPOP", b"l", b"0"],
        [b"FLUSHALL"],
    ],
    ids=lambda words: b" ".join(words).decode(),
)
@pytest.mark.parametrize("watches", [False, True])
@pytest.mark.usefixtures("nothing_waits")  # what is freed meanwhile would make room
def test_both_paths_agree_when_another_client_comes_between(
    new_peer: Any, between: list[bytes], watches: bool
) -> None:
    """Before a request is queued, and before EXEC."""
    mine = [[b"MULTI"], [b"SET", b"k", b"1"], [b"RPUSH", b"l", b"a", b"b"], [b"LLEN", b"l"], [b"EXEC"]]
    if watches:
        mine.insert(0, [b"WATCH", b"k"])
    for place in range(1, len(mine)):
        seen = []
        for compiled in (True, False):
            peer = new_peer(compiled)
            other, ours = socket.socketpair()
            ours.setblocking(False)
            connection = peer.node.server.connect(ours, "127.0.0.1:3", "127.0.0.1:2")
            first, replies = peer.socket, []
            for at, request in enumerate(mine):
                if at == place:
                    peer.socket = other
                    replies.append(peer.exchange([command(between)]))
                    peer.socket = first
                replies.append(peer.exchange([command(request)]))
            peer.socket = other
            replies.append(re.sub(rb"\d+\.\d+", b"", peer.exchange([b""])))  # MONITOR tells the time
            peer.socket = first
            seen.append((replies, peer.node.changes.total, dataset_digest(peer.node.databases)))
            connection.fail("the test is over")
            other.close()
        assert seen[0] == seen[1], place


@pytest.mark.parametrize(
    "first", ["PSUBSCRIBE *", "CLIENT TRACKING ON BCAST", "CLIENT TRACKING ON", "CLIENT REPLY SKIP", "ASKING"]
)
def test_both_paths_agree_about_what_is_pushed(new_peer: Any, first: str) -> None:
    """Messages that a transaction causes for its own client stand behind the reply of EXEC."""
    setup = [b"HELLO 3", b"CONFIG SET notify-keyspace-events KEA", first.encode()]
    sent = [b"MULTI", b"SET k 1", b"GET k", b"INCR k", b"EXEC", b"GET k"]
    requests = [command(line.split()) for line in (*setup, *sent, *sent)]
    for pieces in (requests, [*requests[:3], b"".join(requests[3:])]):
        seen = [new_peer(compiled).exchange(pieces) for compiled in (True, False)]
        assert re.sub(rb"id\r\n:\d+", b"", seen[0]) == re.sub(rb"id\r\n:\d+", b"", seen[1])


def test_who_wants_to_hear_of_missing_keys_does(new_peer: Any) -> None:
    """Also when that is configured while a transaction is open."""
    peer = new_peer(True)
    other, ours = socket.socketpair()
    ours.setblocking(False)
    connection = peer.node.server.connect(ours, "127.0.0.1:3", "127.0.0.1:2")
    peer.exchange([b"HELLO 3\r\n", b"PSUBSCRIBE *\r\n", command([b"MULTI"]), command([b"GET", b"none"])])
    first, peer.socket = peer.socket, other
    assert peer.exchange([command([b"CONFIG", b"SET", b"notify-keyspace-events", b"Km"])]) == b"+OK\r\n"
    peer.socket = first
    assert b"keymiss" in peer.exchange([command([b"EXEC"])])
    connection.fail("the test is over")
    other.close()


def test_what_was_watched_counts_once(new_peer: Any) -> None:
    peer = new_peer(True)
    whole = command([b"MULTI"]) + command([b"INCR", b"k"]) + command([b"EXEC"])
    peer.exchange([command([b"WATCH", b"k"]), command([b"SET", b"k", b"1"])])
    assert peer.exchange([whole]) == b"+OK\r\n+QUEUED\r\n*-1\r\n"
    assert peer.exchange([whole]) == b"+OK\r\n+QUEUED\r\n*1\r\n:2\r\n"


def test_a_change_is_noticed_that_arrives_with_its_watch(new_peer: Any) -> None:
    peer = new_peer(True)
    sent = [
        [b"WATCH", b"k"],
        [b"SET", b"k", b"1"],
        [b"MULTI"],
        [b"GET", b"k"],
        [b"EXEC"],
        [b"MULTI"],
        [b"WATCH", b"k"],
    ]
    replies = b"+OK\r\n+OK\r\n+OK\r\n+QUEUED\r\n*-1\r\n+OK\r\n-ERR WATCH inside MULTI is not allowed\r\n"
    assert peer.exchange([b"".join(map(command, sent))]) == replies


def test_what_arrives_in_pieces_is_answered_when_the_client_waits(new_peer: Any) -> None:
    """MULTI alone has its answer at once; one with half a request behind it has it with the rest."""
    peer = new_peer(True)
    assert peer.exchange([command([b"MULTI"])]) == b"+OK\r\n"
    assert peer.exchange([command([b"INCR", b"k"]), command([b"EXEC"])]) == b"+QUEUED\r\n*1\r\n:1\r\n"
    whole = command([b"MULTI"]) + command([b"INCR", b"k"]) + command([b"EXEC"])
    assert peer.exchange([whole[:-20], whole[-20:]]) == b"+OK\r\n+QUEUED\r\n*1\r\n:2\r\n"


def test_a_pipeline_goes_without_python(new_peer: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """redis-py's pipelines are transactions unless told otherwise."""
    peer = new_peer(True)
    monkeypatch.setattr(Connection, "serve", lambda *_: pytest.fail("Python was asked"))
    sets = b"".join(command([b"SET", b"k%d" % number, b"v"]) for number in range(1000))
    replies = peer.exchange([command([b"MULTI"]) + sets + command([b"EXEC"])])
    assert replies == b"+OK\r\n" + b"+QUEUED\r\n" * 1000 + b"*1000\r\n" + b"+OK\r\n" * 1000


def _long_transaction(bytes_: int, end: bytes) -> bytes:
    requests = [command([b"INCR", b"{t}%d" % (number % 9)]) for number in range(bytes_ // 30)]
    return command([b"MULTI"]) + b"".join(requests) + end


def _exchange(peer: Any, data: bytes, *more: bytes) -> bytes:
    """What comes back, also when the socket does not take all of it at once."""
    pieces = [data[at : at + 50_000] for at in range(0, len(data), 50_000)]
    got = b""
    for piece in (*pieces, *more):
        replies = peer.exchange([piece])
        while replies:
            got += replies
            replies = peer.exchange([b""])
    return got


def test_a_long_transaction_goes_without_python(new_peer: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also when its end comes in two."""
    peer = new_peer(True)
    monkeypatch.setattr(Connection, "serve", lambda *_: pytest.fail("Python was asked"))
    monkeypatch.setattr(Connection, "feed", lambda *_: pytest.fail("Python was asked"))
    whole = _long_transaction(900_000, command([b"Exec"]))
    for cut in (2, 4, 6, 8, 13):
        replies = _exchange(peer, whole[:-cut], whole[-cut:])
        assert replies.startswith(b"+OK\r\n+QUEUED\r\n")
        assert replies.count(b"\r\n:") == 30_000


@pytest.mark.parametrize(
    ("size", "end"),
    [
        (300_000, command([b"PING"]) + command([b"EXEC"])),
        (300_000, command([b"SET", b"{t}", b"x\r\nexec\r\n"]) + command([b"EXEC"])),
        (300_000, command([b"DISCARD"])),
        (2_000_000, command([b"EXEC"])),
    ],
)
def test_both_paths_agree_about_long_transactions(new_peer: Any, size: int, end: bytes) -> None:
    sent = _long_transaction(size, end) + command([b"GET", b"{t}1"])
    assert _exchange(new_peer(True), sent) == _exchange(new_peer(False), sent)


def test_who_waits_in_a_long_transaction_is_answered(new_peer: Any) -> None:
    peer = new_peer(True)
    replies = _exchange(peer, _long_transaction(400_000, b""))
    assert replies == b"+OK\r\n" + b"+QUEUED\r\n" * (400_000 // 30)
    assert _exchange(peer, command([b"EXEC"])).count(b"\r\n:") == 400_000 // 30


def test_no_turn_has_all_of_a_long_transaction_for_python(new_peer: Any) -> None:
    """Others are served in between."""
    peer = new_peer(True)
    assert not _exchange(peer, _long_transaction(900_000, b"*1\r\n$4\r\nPI"))
    peer.socket.setblocking(True)
    peer.socket.sendall(b"NG\r\n")
    served = []
    while peer.node.reactor.turn():
        served.append(peer.node.stats.commands_processed)
    assert max(later - before for before, later in pairwise(served)) < 6_000
