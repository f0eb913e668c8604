"""The same bytes get the same replies, however they arrive."""

import random

import pytest

from node.resp.encode import command
from seeded import slow_after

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


@pytest.mark.parametrize("seed", slow_after(5, range(20)))
def test_pipelining_changes_nothing(compare, seed):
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
@pytest.mark.parametrize("seed", slow_after(4, range(10)))
def test_long_strings_are_sent_as_they_were_when_read(new_peer, seed, has_sink):
    rng = random.Random(seed)
    pipelined, one_by_one = new_peer(), new_peer()
    if has_sink:
        for peer in (pipelined, one_by_one):
            peer.node.propagation.sinks.append(lambda *_: None)
    for _ in range(15):
        requests = [command(_long_request(rng)) for _ in range(rng.choice([1, 4, 30]))]
        data = b"".join(requests)
        position = rng.randrange(len(data))
        assert pipelined.exchange_long(data[:position], data[position:]) == one_by_one.exchange_long(
            *requests
        )
    assert pipelined.node.stats.output_bytes == one_by_one.node.stats.output_bytes


@pytest.mark.parametrize("size", [16_383, 16_384, 16_385])
def test_a_long_value_whose_record_moves_to_get_lru_data_is_sent_intact(new_peer, size):
    peer = new_peer()
    values = {b"k%d" % number: b"%d" % number * size for number in range(8)}
    for key, value in values.items():
        assert peer.exchange_long(command([b"SET", key, value])) == b"+OK\r\n"
    peer.exchange([b"CONFIG SET maxmemory-policy allkeys-lru\r\n"])
    reads = b"".join(command([b"GET", key]) for key in values)
    assert peer.exchange_long(reads) == b"".join(b"$%d\r\n%b\r\n" % (size, each) for each in values.values())


def _refused(reason: bytes) -> bytes:
    return b"-ERR Protocol error: %b\r\nclosed" % reason


@pytest.mark.parametrize(
    ("odd", "reply"),
    [
        (b"*1\r\n$536870913\r\n", _refused(b"invalid bulk length")),
        (b"*1\r\n$-1\r\n", _refused(b"invalid bulk length")),
        (b"*2\r\n$3\r\nGET\r\n:1\r\n", _refused(b"expected '$', got ':'")),
        (b"*1048577777\r\n", b""),
        (b"*01\r\n$4\r\nPING\r\n", _refused(b"invalid multibulk length")),
        (b"*1\r\n$04\r\nPING\r\n", _refused(b"invalid bulk length")),
        (b"*1\r\n$4\r\nPINGxx", b"+PONG\r\n"),
        (b"*1\n$4\r\nPING\r\n", _refused(b"invalid multibulk length")),
        (b"*-1\r\n*0\r\n*1\r\n$4\r\nPING\r\n", b"+PONG\r\n"),
        (b"*1\r\n$1234567890123\r\n", _refused(b"invalid bulk length")),
        (b"*3\r\n$3\r\nSET\r\n", b""),
        (b"\x16\x03\x01", _refused(b"this port does not speak TLS")),
        (b"*", b""),
        (b"$4\r\nPING\r\n", b"-ERR unknown command '$4'\r\n+PONG\r\n"),
    ],
)
def test_a_malformed_request_is_answered_after_those_before_it(new_peer, odd, reply):
    before = command([b"SET", b"k", b"v"]) + command([b"GET", b"k"])
    for pieces in ([before + odd], [before, odd], [before[:30], before[30:] + odd[:1], odd[1:]]):
        assert new_peer().exchange(pieces) == b"+OK\r\n$1\r\nv\r\n" + reply, pieces


def test_a_request_behind_a_slow_one_runs_as_it_came(new_peer):
    peer = new_peer()
    peer.exchange([command([b"CONFIG", b"SET", b"slowlog-log-slower-than", b"0"])])
    requests = ([b"SET", b"a", b"1"], [b"GET", b"b"], [b"SET", b"b", b"2"], [b"TYPE", b"c"], [b"GET", b"b"])
    assert peer.exchange([b"".join(map(command, requests))]) == b"+OK\r\n$-1\r\n+OK\r\n+none\r\n$1\r\n2\r\n"


@pytest.mark.parametrize(
    ("order", "refused"),
    [
        ([b"CONFIG", b"SET", b"min-replicas-to-write", b"1"], b"-NOREPLICAS "),
        ([b"ACL", b"SETUSER", b"default", b"-set"], b"-NOPERM "),
    ],
)
def test_what_an_order_forbids_the_next_request_in_the_same_bytes_may_not_do(new_peer, order, refused):
    peer = new_peer()
    write = command([b"SET", b"a", b"1"])
    replies = peer.exchange([command(order) + write + write + command([b"GET", b"a"])]).split(b"\r\n")
    assert replies[0] == b"+OK"
    assert [reply[: len(refused)] for reply in replies[1:3]] == [refused, refused]
    assert replies[3] == b"$-1"


@pytest.mark.parametrize(("key", "reply"), [(b"other", b"*0\r\n"), (b"l", b"*-1\r\n")])
def test_only_a_write_to_a_watched_key_fails_the_transaction(new_peer, key, reply):
    writer = new_peer()
    watching = writer.another()
    watching.exchange([command(b"WATCH k l".split())])
    assert writer.exchange([command([b"RPUSH", key, b"a"])]) == b":1\r\n"
    assert watching.exchange([command([b"MULTI"]), command([b"EXEC"])]) == b"+OK\r\n" + reply


def test_only_a_write_to_its_key_serves_a_blocked_client(new_peer):
    writer = new_peer()
    waiting = writer.another()
    waiting.send(command(b"BLPOP l 0".split()))
    assert writer.exchange([command(b"RPUSH other a".split())]) == b":1\r\n"
    assert waiting.received() == b""
    writer.exchange([command(b"RPUSH l a".split())])
    assert waiting.received() == b"*2\r\n$1\r\nl\r\n$1\r\na\r\n"


def test_a_client_that_waits_for_keys_is_asked_for_their_slots_only_in_a_cluster(new_peer, tmp_path):
    wait = command([b"BLPOP", b"a", b"b", b"0"])
    cluster, alone = new_peer(tmp_path), new_peer()
    assert cluster.exchange([wait]).startswith(b"-CROSSSLOT ")
    assert alone.exchange([wait]) == b""
    assert alone.client.blocked is not None
