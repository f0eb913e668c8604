"""The compiled data plane and the full path answer the same bytes alike, however they arrive."""

from __future__ import annotations

import random
import socket

import pytest

from node.resp.encode import command
from node.dispatch.propagation import After

VALUES = (b"1", b"-0", b"007", b"9223372036854775807", b"9223372036854775808", b"\r\n$3\r\n", b"")


def _request(rng: random.Random) -> list[bytes]:
    key = b"k%d" % rng.randrange(8)
    value = rng.choice(VALUES)
    return rng.choice(
        [
            [b"SET", key, value],
            [b"set", key, b"x" * rng.choice([1, 300, 70_000])],
            [b"GeT", key],
            [b"GET", key],
            [b"GET"],
            [b"GET", key, key],
            [b"SET", key, value, b"PX", b"5"],
            [b"APPEND", key, value],
            [b"LPUSH", b"l", value],
            [b"GET", b"l"],
            [b"SET", b"l", b"a string now"] if rng.random() < 0.1 else [b"LLEN", b"l"],
            [b"DEL", key],
            [b"DBSIZE"],
            [b"SELECT", b"%d" % rng.randrange(2)],
            [b"MULTI"],
            [b"EXEC"],
            [b"HELLO", b"3"] if rng.random() < 0.1 else [b"PING"],
            [b"CLIENT", b"REPLY", b"SKIP"],
            [b"INCR", key],
            [b"no-such-command"],
        ]
    )


@pytest.mark.parametrize("seed", range(20))
def test_both_paths_say_the_same(compare, seed):
    compare(seed, _request)


def _long_request(rng: random.Random) -> list[bytes]:
    """Long strings, which are sent from where they are while nothing changes."""
    key = b"k%d" % rng.randrange(3)
    return rng.choice(
        [
            *[[b"GET", key]] * 6,
            [b"SET", key, b"%d" % rng.randrange(10) * rng.choice([16_384, 30_000, 100_000, 300_000])],
            [b"SETRANGE", key, b"%d" % rng.randrange(20_000), b"changed"],
            [b"GETDEL", key],
            [b"GET", key, key],
            [b"EXPIRE", key, b"0"],
            [b"EVAL", b"return redis.call('APPEND', KEYS[1], 'more')", b"1", key],
            [b"MULTI"],
            [b"EXEC"],
            [b"CLIENT", b"ID"],
            [b"STRLEN", key],
        ]
    )


@pytest.mark.parametrize("has_sink", [False, True])
@pytest.mark.parametrize("seed", range(10))
def test_both_paths_send_the_same_long_strings(new_peer, seed, has_sink):
    rng = random.Random(seed)
    compiled, handing = new_peer(True), new_peer(False)
    if has_sink:
        for peer in (compiled, handing):
            peer.node.changes.sinks.append(lambda *_: None)
    for _ in range(15):
        data = b"".join(command(_long_request(rng)) for _ in range(rng.choice([1, 4, 30])))
        place = rng.randrange(len(data))
        pieces = data[:place], data[place:]
        assert b"".join(_received(compiled, piece) for piece in pieces) == _received(handing, data)
    assert compiled.node.stats.output_bytes == handing.node.stats.output_bytes


@pytest.mark.parametrize("size", [16_383, 16_384, 16_385])
def test_a_long_value_whose_record_moves_for_a_note_of_its_use_is_sent_whole(new_peer, size):
    peer = new_peer(True)
    values = {b"k%d" % number: b"%d" % number * size for number in range(8)}
    for key, value in values.items():
        assert _received(peer, command([b"SET", key, value])) == b"+OK\r\n"
    peer.exchange([b"CONFIG SET maxmemory-policy allkeys-lru\r\n"])
    reads = b"".join(command([b"GET", key]) for key in values)
    assert _received(peer, reads) == b"".join(b"$%d\r\n%b\r\n" % (size, each) for each in values.values())


def _received(peer, data: bytes) -> bytes:
    """All that comes back, which is more than a socket takes at once, as the requests are."""
    got = [peer.exchange([data[at : at + 60_000]]) for at in range(0, len(data) + 1, 60_000)]
    while got[-1]:
        got.append(peer.exchange([b""]))
    return b"".join(got)


@pytest.mark.parametrize(
    "broken",
    [
        b"*1\r\n$536870913\r\n",
        b"*1\r\n$-1\r\n",
        b"*2\r\n$3\r\nGET\r\n:1\r\n",
        b"*1048577777\r\n",
        b"*01\r\n$4\r\nPING\r\n",
        b"*1\r\n$04\r\nPING\r\n",
        b"*1\r\n$4\r\nPINGxx",
        b"*1\n$4\r\nPING\r\n",
        b"*-1\r\n*0\r\n*1\r\n$4\r\nPING\r\n",
        b"*1\r\n$1234567890123\r\n",
        b"*3\r\n$3\r\nSET\r\n",
        b"\x16\x03\x01",
        b"*",
        b"$4\r\nPING\r\n",
    ],
)
def test_what_is_not_in_the_ordinary_form_gets_the_careful_readers_answer(new_peer, broken):
    before = command([b"SET", b"k", b"v"]) + command([b"GET", b"k"])
    for pieces in ([before + broken], [before, broken], [before[:30], before[30:] + broken[:1], broken[1:]]):
        assert new_peer(True).exchange(pieces) == new_peer(False).exchange(pieces)


def test_a_request_behind_a_slow_one_runs_as_it_came(new_peer):
    peer = new_peer(True)
    peer.exchange([command([b"CONFIG", b"SET", b"slowlog-log-slower-than", b"0"])])
    requests = ([b"SET", b"a", b"1"], [b"GET", b"b"], [b"SET", b"b", b"2"], [b"TYPE", b"c"], [b"GET", b"b"])
    assert peer.exchange([b"".join(map(command, requests))]) == b"+OK\r\n$-1\r\n+OK\r\n+none\r\n$1\r\n2\r\n"


@pytest.mark.parametrize("compiled", [True, False])
@pytest.mark.parametrize(
    ("order", "refused"),
    [
        ([b"CONFIG", b"SET", b"min-replicas-to-write", b"1"], b"-NOREPLICAS "),
        ([b"ACL", b"SETUSER", b"default", b"-set"], b"-NOPERM "),
    ],
)
def test_what_an_order_forbids_the_next_request_in_the_same_bytes_may_not_do(
    new_peer, order, refused, compiled
):
    peer = new_peer(compiled)
    write = command([b"SET", b"a", b"1"])
    replies = peer.exchange([command(order) + write + write + command([b"GET", b"a"])]).split(b"\r\n")
    assert replies[0] == b"+OK"
    assert [reply[: len(refused)] for reply in replies[1:3]] == [refused, refused]
    assert replies[3] == b"$-1"


def test_who_watches_a_key_costs_nothing_to_writers_of_others(new_peer, monkeypatch):
    peer = new_peer(True)
    writer, (socket_, ours) = peer.socket, socket.socketpair()
    ours.setblocking(False)
    watching = peer.node.server.connect(ours, "127.0.0.1:3", "127.0.0.1:2")
    peer.socket = socket_
    peer.exchange([command(b"WATCH k l".split())])
    peer.socket = writer
    with monkeypatch.context() as patched:
        patched.setattr(After, "apply", lambda *_: pytest.fail("Python was asked"))
        assert peer.exchange([command(b"RPUSH other a".split())]) == b":1\r\n"
    assert peer.exchange([command(b"RPUSH l a".split())]) == b":1\r\n"
    peer.socket = socket_
    assert peer.exchange([command([b"MULTI"]), command([b"EXEC"])]) == b"+OK\r\n*-1\r\n"
    peer.socket = writer
    watching.fail("the test is over")
    socket_.close()


def test_who_waits_for_a_key_costs_nothing_to_writers_of_others(new_peer, monkeypatch):
    """Some client waits for a key in most systems."""
    peer = new_peer(True)
    socket_, ours = socket.socketpair()
    ours.setblocking(False)
    waiting = peer.node.server.connect(ours, "127.0.0.1:3", "127.0.0.1:2")
    socket_.sendall(command(b"BLPOP l 0".split()))
    while peer.node.reactor.turn():
        pass
    with monkeypatch.context() as patched:
        patched.setattr(After, "apply", lambda *_: pytest.fail("Python was asked"))
        assert peer.exchange([command(b"RPUSH other a".split())]) == b":1\r\n"
    peer.exchange([command(b"RPUSH l a".split())])
    assert socket_.recv(99) == b"*2\r\n$1\r\nl\r\n$1\r\na\r\n"
    waiting.fail("the test is over")
    socket_.close()


def test_who_waits_for_keys_is_asked_for_their_slots_only_in_a_cluster(new_peer, tmp_path):
    wait = command([b"BLPOP", b"a", b"b", b"0"])
    cluster, alone = new_peer(True, tmp_path), new_peer(True)
    assert cluster.exchange([wait]).startswith(b"-CROSSSLOT ")
    assert alone.exchange([wait]) == b""
    assert alone.connection.session.blocked is not None
