"""Transactions that arrive whole do what they do request by request."""

import random
import re
from itertools import pairwise
from typing import Any

import pytest

from node.dataset.digest import dataset_digest
from node.resp.encode import command
from propagated import on_propagated
from seeded import slow_after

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


@pytest.mark.parametrize("seed", slow_after(5, range(20)))
def test_pipelining_changes_nothing(compare: Any, seed: int) -> None:
    compare(seed, _sent)


@pytest.mark.parametrize("has_sink", [False, True])
@pytest.mark.parametrize("seed", slow_after(4, range(12)))
def test_it_does_not_matter_how_requests_arrive(new_peer: Any, seed: int, has_sink: bool) -> None:
    """Whole, one by one, or cut anywhere: replies, data, what is counted and what is propagated agree."""
    rng = random.Random(seed)
    sent = [_sent(rng) for _ in range(60)]
    whole = b"".join(sent)
    positions = sorted(rng.sample(range(1, len(whole)), 150))
    cut = [whole[a:b] for a, b in pairwise([0, *positions, len(whole)])]
    single = [b"*" + request for each in sent for request in each.removeprefix(b"*").split(b"\r\n*")]
    single = [request.removesuffix(b"\r\n") + b"\r\n" for request in single]
    seen = []
    for pieces in ([whole], sent, single, cut):
        peer, propagated = new_peer(), []
        if has_sink:
            on_propagated(
                peer.node, lambda index, args, propagated=propagated: propagated.append((index, args))
            )
        assert b"".join(pieces) == whole
        replies = peer.exchange(pieces)
        calls = {
            name: each.counts.calls for name, each in peer.node.table.commands.items() if each.counts.calls
        }
        counted = peer.node.changes.total, peer.node.stats.commands_processed
        seen.append((replies, propagated, calls, counted, dataset_digest(peer.node.databases)))
    assert seen[1:] == seen[:1] * 3


def test_requests_that_come_one_by_one(new_peer: Any) -> None:
    peer = new_peer()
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


_DONE = b"*3\r\n+OK\r\n:2\r\n:2\r\n"
_BROKEN = b"-EXECABORT Transaction discarded because of previous errors."
_REFUSED = b"-EXECABORT Transaction discarded because of: "
_RULES_CHANGED = b"*3\r\n-NOPERM ACLs rules changed between"


@pytest.mark.costly
@pytest.mark.parametrize(
    ("between", "outcomes"),
    [
        ("SET k other", [_DONE] * 4),
        ("SET else other", [_DONE] * 4),
        ("ACL SETUSER default -set", [_BROKEN] + [_RULES_CHANGED] * 3),
        ("ACL SETUSER default -exec", [_REFUSED + b"NOPERM"] * 4),
        ("ACL SETUSER default resetkeys ~{a}*", [_BROKEN] * 3 + [_RULES_CHANGED]),
        ("CONFIG SET maxmemory 1", [_BROKEN] + [_REFUSED + b"OOM"] * 3),
        ("CONFIG SET min-replicas-to-write 1", [_BROKEN] + [_REFUSED + b"NOREPLICAS"] * 3),
        ("CONFIG SET notify-keyspace-events KEA", [_DONE] * 4),
        ("MONITOR", [_DONE] * 4),
        ("BLPOP l 0", [_DONE] * 4),
        ("FLUSHALL", [_DONE] * 4),
    ],
)
@pytest.mark.parametrize("watches", [False, True])
@pytest.mark.usefixtures("nothing_waits")  # what is freed meanwhile would make room
def test_another_client_comes_between(
    new_peer: Any, between: str, outcomes: list[bytes], watches: bool
) -> None:
    """`outcomes` has the start of EXEC's reply if it comes before SET, RPUSH, LLEN and EXEC."""
    mine = [b"MULTI", b"SET k 1", b"RPUSH l a b", b"LLEN l", b"EXEC"]
    if watches:
        mine.insert(0, b"WATCH k")
        outcomes = [b"*-1\r\n"] * 5 if between == "SET k other" else [outcomes[0], *outcomes]
    requests = [command(line.split()) for line in mine]
    for position, outcome in enumerate(outcomes, 1):
        peer = new_peer()
        other = peer.another()
        peer.exchange(requests[:position])
        other.exchange([command(between.encode().split())])
        peer.exchange(requests[position:-1])
        assert peer.exchange(requests[-1:]).startswith(outcome), position
        got = other.received()
        if between == "MONITOR":
            assert re.findall(rb'\] "(\w+)"', got)[-4:] == [b"SET", b"RPUSH", b"LLEN", b"EXEC"]
        else:
            assert got == (command([b"l", b"a"]) if between == "BLPOP l 0" else b"")
        if not outcome.startswith(b"*3"):
            assert b"l" not in list(peer.node.databases[0].keys())


def _push(*items: bytes) -> bytes:
    return b">" + command(list(items))[1:]


_INVALIDATED = b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n"
_NOTIFIED = b"".join(
    _push(b"pmessage", b"*", b"__keyspace@0__:k", event)
    + _push(b"pmessage", b"*", b"__keyevent@0__:" + event, b"k")
    for event in (b"set", b"incrby")
)


@pytest.mark.parametrize(
    ("first", "pushes"),
    [
        ("PSUBSCRIBE *", [_NOTIFIED] * 2),
        ("CLIENT TRACKING ON BCAST", [_INVALIDATED] * 2),
        ("CLIENT TRACKING ON", [_INVALIDATED, _INVALIDATED * 2]),
        ("CLIENT REPLY SKIP", [b""] * 2),
        ("ASKING", [b""] * 2),
    ],
    ids=range(5),
)
@pytest.mark.parametrize("is_whole", [False, True])
def test_a_transactions_pushes_to_its_own_client_follow_the_reply_of_exec(
    new_peer: Any, first: str, pushes: list[bytes], is_whole: bool
) -> None:
    peer = new_peer()
    peer.exchange(
        command(line.split())
        for line in (b"HELLO 3", b"CONFIG SET notify-keyspace-events KEA", first.encode())
    )
    requests = [command(line.split()) for line in (b"MULTI", b"SET k 1", b"GET k", b"INCR k", b"EXEC")]
    for nth, pushed in enumerate(pushes):
        begun = b"" if "SKIP" in first and not nth else b"+OK\r\n"
        replies = peer.exchange([b"".join(requests)] if is_whole else requests)
        assert replies == begun + b"+QUEUED\r\n" * 3 + b"*3\r\n+OK\r\n$1\r\n1\r\n:2\r\n" + pushed
        assert peer.exchange([command([b"GET", b"k"])]) == b"$1\r\n2\r\n"


def test_keymiss_events_reach_their_subscribers(new_peer: Any) -> None:
    """Also when that is configured while a transaction is open."""
    peer = new_peer()
    peer.exchange([b"HELLO 3\r\n", b"PSUBSCRIBE *\r\n", command([b"MULTI"]), command([b"GET", b"none"])])
    assert (
        peer.another().exchange([command([b"CONFIG", b"SET", b"notify-keyspace-events", b"Km"])])
        == b"+OK\r\n"
    )
    assert b"keymiss" in peer.exchange([command([b"EXEC"])])


def test_what_was_watched_counts_once(new_peer: Any) -> None:
    peer = new_peer()
    whole = command([b"MULTI"]) + command([b"INCR", b"k"]) + command([b"EXEC"])
    peer.exchange([command([b"WATCH", b"k"]), command([b"SET", b"k", b"1"])])
    assert peer.exchange([whole]) == b"+OK\r\n+QUEUED\r\n*-1\r\n"
    assert peer.exchange([whole]) == b"+OK\r\n+QUEUED\r\n*1\r\n:2\r\n"


def test_a_change_is_noticed_that_arrives_with_its_watch(new_peer: Any) -> None:
    peer = new_peer()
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
    """MULTI and queued commands are answered before EXEC has arrived."""
    peer = new_peer()
    assert peer.exchange([command([b"MULTI"])]) == b"+OK\r\n"
    assert peer.exchange([command([b"INCR", b"k"]), command([b"EXEC"])]) == b"+QUEUED\r\n*1\r\n:1\r\n"
    whole = command([b"MULTI"]) + command([b"INCR", b"k"]) + command([b"EXEC"])
    assert peer.exchange([whole[:-20], whole[-20:]]) == b"+OK\r\n+QUEUED\r\n*1\r\n:2\r\n"


def test_a_thousand_commands_in_one_piece(new_peer: Any) -> None:
    """redis-py's pipelines are transactions unless told otherwise."""
    peer = new_peer()
    sets = b"".join(command([b"SET", b"k%d" % number, b"v"]) for number in range(1000))
    replies = peer.exchange([command([b"MULTI"]) + sets + command([b"EXEC"])])
    assert replies == b"+OK\r\n" + b"+QUEUED\r\n" * 1000 + b"*1000\r\n" + b"+OK\r\n" * 1000


def _long_transaction(bytes_: int, end: bytes) -> bytes:
    requests = [command([b"INCR", b"{t}%d" % (number % 9)]) for number in range(bytes_ // 30)]
    return command([b"MULTI"]) + b"".join(requests) + end


def test_a_long_transaction_whose_exec_is_cut_in_two(new_peer: Any) -> None:
    peer = new_peer()
    whole = _long_transaction(900_000, command([b"Exec"]))
    for cut in (2, 4, 6, 8, 13):
        replies = peer.exchange_long(whole[:-cut], whole[-cut:])
        assert replies.startswith(b"+OK\r\n+QUEUED\r\n")
        assert replies.count(b"\r\n:") == 30_000


@pytest.mark.parametrize(
    ("size", "last", "result"),
    [
        (300_000, [b"PING"], b"+PONG\r\n"),
        (300_000, [b"SET", b"{t}", b"x\r\nexec\r\n"], b"+OK\r\n"),
        (2_000_000, [b"GET", b"none"], b"$-1\r\n"),
    ],
)
def test_a_long_transaction_runs_in_full(new_peer: Any, size: int, last: list[bytes], result: bytes) -> None:
    count = size // 30
    replies = new_peer().exchange_long(_long_transaction(size, command(last) + command([b"EXEC"])))
    results = b"".join(b":%d\r\n" % (number // 9 + 1) for number in range(count)) + result
    assert replies == b"+OK\r\n" + b"+QUEUED\r\n" * (count + 1) + b"*%d\r\n" % (count + 1) + results


def test_a_long_transaction_is_discarded_in_full(new_peer: Any) -> None:
    sent = _long_transaction(300_000, command([b"DISCARD"])) + command([b"GET", b"{t}1"])
    assert new_peer().exchange_long(sent) == b"+OK\r\n" + b"+QUEUED\r\n" * 10_000 + b"+OK\r\n$-1\r\n"


def test_a_client_that_waits_in_a_long_transaction_is_answered(new_peer: Any) -> None:
    peer = new_peer()
    replies = peer.exchange_long(_long_transaction(400_000, b""))
    assert replies == b"+OK\r\n" + b"+QUEUED\r\n" * (400_000 // 30)
    assert peer.exchange_long(command([b"EXEC"])).count(b"\r\n:") == 400_000 // 30


def test_others_are_served_while_a_long_transaction_is_queued(new_peer: Any) -> None:
    peer = new_peer()
    other = peer.another()
    replies = peer.exchange_long(_long_transaction(900_000, b"*1\r\n$4\r\nPI"))
    assert replies == b"+OK\r\n" + b"+QUEUED\r\n" * 30_000
    assert other.exchange([command([b"GET", b"{t}1"])]) == b"$-1\r\n"
    assert peer.exchange([b"NG\r\n"]) == b"+QUEUED\r\n"
