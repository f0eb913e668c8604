"""Stream commands do the same whether or not they are pipelined."""

import random

import pytest

from node.resp.encode import RESP2, RESP3, command
from peers import NOW_MS
from seeded import slow_after

IDS = (
    *b"0 0-0 0-1 5-3 5-* 7 -1 - + $ > 1- -5 1-2-3 01-002 9223372036854775807-1 16777216-16777216".split(),
    *b"18446744073709551615-18446744073709551614 18446744073709551616-1".split(),
    b"999999999999999999-999999999999999999", b"%d" % NOW_MS, b"%d-5" % (NOW_MS + 9), b"", b" 1",
)  # fmt: skip
FIRST_IDS = [b"%d-0" % (NOW_MS + at) for at in range(99)]
VALUES = (
    b"",
    b"v",
    b"12",
    b"-1",
    b"4096",
    b"x" * 70,
    b"caf\xc3\xa9",
    b"\xff",
    b"a\xfe\xfdb",
    b"\xfd\x03",
    b"y" * 3000,
)
FIELDS = (b"field", b"other", b"\xfe", b"")


def _id(rng: random.Random) -> bytes:
    if rng.random() < 0.3:
        return rng.choice(IDS)
    return b"%d-%d" % (NOW_MS + rng.randrange(-3, 200), rng.randrange(3))


def _added(rng: random.Random) -> list[bytes]:
    fields = [b"field"] if rng.random() < 0.7 else [rng.choice(FIELDS) for _ in range(rng.randrange(4))]
    return [arg for field in fields for arg in (field, rng.choice(VALUES[: 6 if rng.random() < 0.8 else 11]))]


def _request(rng: random.Random) -> list[bytes]:
    key = rng.choice([b"s", b"s", b"long", b"text"])
    keys = [rng.choice([b"s", b"long", b"missing", b"s", b"text"]) for _ in range(rng.choice([1, 1, 3]))]
    length = rng.choice(
        [b"0", b"3", b"50", b"150", b"-1", b"9223372036854775807", b"9223372036854775808", b"x"]
    )
    trim = rng.choice(
        [[b"MAXLEN", b"~"], [b"MAXLEN", b"="], [b"maxlen"], [b"MINID"], [b"MAXLEN", b"~", b"5", b"MAXLEN"]]
    )
    group, consumer = rng.choice([b"g", b"g", b"h"]), rng.choice([b"alice", b"bob"])
    count = rng.choice(
        [[], [b"COUNT", rng.choice([b"1", b"3", b"120", b"0", b"-1", b"9223372036854775807", b"many"])]]
    )
    new = [b"*", b"field", rng.choice(VALUES[:6])]
    return rng.choice(
        [
            [b"XADD", b"long", *new],
            [b"XADD", key, *new],
            [b"XADD", key, b"*", *_added(rng)],
            [b"XADD", key, *trim, length, b"*", *_added(rng)],
            [b"XADD", b"long", b"MAXLEN", b"~", b"150", *new],
            [b"XADD", b"long", b"MAXLEN", b"=", b"250", *new],
            [b"XADD", rng.choice([key, b"missing"]), b"NOMKSTREAM", *new],
            [b"XADD", key, b"MAXLEN", b"~", length, b"LIMIT", b"5", *new],
            [b"XADD", key, _id(rng), *_added(rng)],
            [b"XADD", key, b"MAXLEN", b"~"],
            [b"XLEN", key],
            [b"XRANGE", key, rng.choice([b"", b"("]) + _id(rng), rng.choice([b"", b"("]) + _id(rng), *count],
            [b"XRANGE", key, b"-", b"+", *count],
            [b"XRANGE", key, b"-", b"+", b"COUNT"],
            [b"XREAD", *count, b"STREAMS", *keys, *(_id(rng) for _ in keys)],
            [b"XREAD", *count, b"BLOCK", rng.choice([b"x", b"-1"]), b"STREAMS", b"s", b"0"],
            [b"XREAD", b"STREAMS", *keys, b"0"],
            [b"XREAD", b"NOACK", b"STREAMS", b"s", b"0"],
            [
                b"XGROUP",
                b"CREATE",
                key,
                group,
                rng.choice([b"0", b"$", _id(rng)]),
                *rng.choice([[], [b"MKSTREAM"]]),
            ],
            [b"XGROUP", b"SETID", key, group, _id(rng)],
            [b"XREADGROUP", b"GROUP", group, consumer, *count, b"STREAMS", key, b">"],
            [b"XREADGROUP", b"GROUP", group, consumer, *count, b"STREAMS", b"long", b">"],
            [b"XREADGROUP", b"GROUP", group, consumer, b"COUNT", b"2", b"NOACK", b"STREAMS", key, b">"],
            [b"XREADGROUP", b"GROUP", group, consumer, *count, b"STREAMS", key, _id(rng)],
            [b"XREADGROUP", b"GROUP", group, consumer, *count, b"STREAMS", *keys, *(b">" for _ in keys)],
            [b"XREADGROUP", b"STREAMS", b"GROUP", group, consumer, b"s", b">"],
            [b"XACK", key, group, *(_id(rng) for _ in range(rng.randrange(1, 9)))],
            [b"XACK", b"long", group, *FIRST_IDS],
            [b"XPENDING", key, group],
            [b"XINFO", b"GROUPS", key],
            [b"XCLAIM", key, group, consumer, b"0", _id(rng), _id(rng)],
            [b"XDEL", key, _id(rng)],
            [b"XTRIM", key, b"MAXLEN", length],
            [b"XINFO", b"STREAM", b"long", b"FULL"],
            [b"PEXPIRE", key, b"%d" % rng.choice([5, 10_000])] if rng.random() < 0.1 else [b"XLEN", key],
            [b"SET", b"text", b"no stream"],
            [b"DEL", b"s"] if rng.random() < 0.2 else [b"DBSIZE"],
        ]
    )


@pytest.mark.parametrize("seed", slow_after(10, range(40)))
def test_pipelining_changes_nothing(compare, seed):
    compare(seed, _request, (RESP2, RESP3)[seed % 2])


def test_adding_trimming_and_reading(new_peer):
    peer = new_peer()
    for number in range(1, 301):
        added = peer.exchange([command(b"XADD s MAXLEN ~ 150 * f".split() + [b"%d" % number])])
        assert added.endswith(b"\r\n%d-%d\r\n" % (NOW_MS, number - 1))
    assert (
        peer.exchange([command(b"XADD s NOMKSTREAM 1700000000001 f v".split())])
        == b"$15\r\n1700000000001-0\r\n"
    )
    assert peer.exchange([command([b"XLEN", b"s"])]) == b":201\r\n"
    last = b"*1\r\n*2\r\n$15\r\n1700000000001-0\r\n*2\r\n$1\r\nf\r\n$1\r\nv\r\n"
    assert peer.exchange([command(b"XRANGE s 1700000000001 + COUNT 9".split())]) == last
    reported = b"*1\r\n*2\r\n$1\r\ns\r\n" + last
    assert peer.exchange([command(b"XREAD BLOCK 5 STREAMS s 1700000000000-299".split())]) == reported
    assert peer.exchange([command(b"XREAD STREAMS s 1700000000001".split())]) == b"*-1\r\n"


def test_a_consumer_reads_and_acknowledges(new_peer):
    peer = new_peer()
    read = command(b"XREADGROUP GROUP g c COUNT 2 STREAMS s >".split())
    added = [command(b"XADD s * f v".split())] * 3
    peer.exchange(
        [command(b"XGROUP CREATE s g 0 MKSTREAM".split()), command(b"XGROUP CREATECONSUMER s g c".split())]
    )
    assert peer.exchange([read]) == b"*-1\r\n"
    peer.exchange(added)
    assert peer.exchange([read]).count(b"$1\r\nv\r\n") == 2
    assert peer.exchange([read, read]).count(b"$1\r\nv\r\n") == 1
    assert (
        peer.exchange([command([b"XACK", b"s", b"g", *(b"%d-%d" % (NOW_MS, at) for at in range(4))])])
        == b":3\r\n"
    )


def test_subcommands_are_found_and_counted(new_peer):
    peer = new_peer()
    peer.exchange([command(b"XADD s 5 f v".split())])
    assert peer.exchange([command(b"XGROUP create s g 0".split())]) == b"+OK\r\n"
    assert peer.exchange([command(b"xinfo STREAM s".split())]).startswith(b"*32\r\n$6\r\nlength\r\n:1\r\n")
    assert peer.exchange([command(b"XINFO GROUPS none".split())]) == b"-ERR no such key\r\n"
    assert peer.exchange([command(b"XINFO|STREAM s s".split())]).startswith(b"-ERR unknown command")
    assert peer.exchange([command([b"XINFO"])]).startswith(b"-ERR wrong number of arguments")
    assert peer.exchange([command(b"XINFO NONE s".split())]).startswith(b"-ERR unknown subcommand")
    calls = peer.node.table.find(b"XINFO|STREAM").counts.calls
    assert calls == 1
