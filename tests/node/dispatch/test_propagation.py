"""Changes are propagated to replicas and the AOF in order, however the requests arrive."""

import random
from itertools import accumulate
from typing import Any

import pytest

from node.dataset.changes import Change
from node.dataset.digest import dataset_digest
from node.replication.apply import Applier
from node.replication.apply_errors import ApplyErrorHandler
from node.replication.stream import Stream
from node.resp.encode import command
from node.resp.request import RequestParser

_SCRIPTS = [
    b"return redis.call('INCR', 'counter')",
    b"redis.call('SET', KEYS[1], 1) return redis.call('INCR', KEYS[1])",
    b"redis.call('SET', KEYS[1], 1) redis.call('EXPIRE', KEYS[1], 5) return redis.call('SADD', 's', KEYS[1])",
    b"redis.call('SELECT', 1) redis.call('SET', 'a', 1) redis.call('SELECT', 0) redis.call('SET', 'a', 1)",
    b"redis.call('SET', 'b', 1) redis.set_repl(redis.REPL_NONE) redis.call('SET', 'c', 1)",
    b"redis.call('SET', KEYS[1], 1) redis.call('PUBLISH', 'c', 'm') redis.call('DEL', KEYS[1])",
]


def _request(rng: random.Random) -> list[bytes]:
    key = b"k%d" % rng.randrange(4)
    until = b"%d" % (1_700_000_000_000 + rng.randrange(-20, 100))
    return rng.choice(
        [
            [b"SET", key, b"%d" % rng.randrange(100)],
            [b"set", key, b"v"],
            [b"INCR", key],
            [b"MSET", key, b"1", b"other", b"2"],
            [b"DEL", key],
            [b"DEL", key, b"other"],
            [b"GET", key],
            [b"SET", key, b"v", b"PX", b"5"],
            [b"setex", key, b"100", b"12"],
            [b"SET", key, b"v", b"NX"],
            [b"SET", key, b"v", b"NX", b"PX", b"7"],
            [b"PEXPIRE", key, b"9"],
            [b"SET", key, b"v", b"PXAT", until],
            [b"SET", key, b"v", b"NX", b"PXAT", until],
            [b"PEXPIREAT", key, until],
            [b"EXPIREAT", key, until[:-3]],
            [b"EXPIREAT", key, b"1700000001"],
            [b"LPUSH", b"l", b"a"],
            [b"RPOP", b"l"],
            [b"HSET", b"h", key, b"1"],
            [b"HDEL", b"h", key, b"k1"],
            [b"SADD", b"s", key],
            [b"SREM", b"s", key, b"k1"],
            [b"SADD", b"one", b"member"],
            [b"SPOP", b"one"],
            [b"ZADD", b"z", b"1", key],
            [b"ZPOPMIN", b"z"],
            [b"XADD", b"x", b"*", b"f", key],
            [b"XADD", b"x", b"NOMKSTREAM", b"MAXLEN", b"~", b"120", b"*", b"f", key],
            [b"XADD", b"x", b"MAXLEN", b"5", b"*", key, b"v"],
            [b"XADD", b"x", b"MAXLEN", b"=", b"4", b"9999999999999-%d" % rng.randrange(99), b"f", b"v"],
            [b"XGROUP", b"CREATE", b"x", b"g", b"0", b"MKSTREAM"],
            [b"XREADGROUP", b"GROUP", b"g", key, b"COUNT", b"2", b"STREAMS", b"x", b">"],
            [b"XREADGROUP", b"GROUP", b"g", key, b"NOACK", b"STREAMS", b"x", b">"],
            [b"XACK", b"x", b"g", b"1700000000000", b"1700000000003-0", b"1700000000006-0"],
            [b"EVAL", rng.choice(_SCRIPTS), b"1", key],
            [b"SELECT", b"%d" % rng.randrange(2)],
            [b"MULTI"],
            [b"EXEC"],
        ]
    )


def _transaction(rng: random.Random) -> bytes:
    requests = [command(_request(rng)) for _ in range(rng.choice([1, 2, 6]))]
    return b"".join([command([b"MULTI"]), *requests, command([b"EXEC"])])


def _follow(peer: Any) -> Stream:
    """Makes the peer's node feed its replication stream from here on."""
    stream = peer.node.replication.stream
    stream.open_backlog(1 << 20)
    peer.node.replication._choose_sink()
    return stream


def _propagated(stream: Stream) -> list[list[bytes]]:
    return RequestParser().feed(stream.backlog.since(1))


@pytest.mark.parametrize("watched", [False, True])
@pytest.mark.parametrize("seed", range(8))
def test_pipelining_does_not_change_the_stream(new_peer, seed, watched):
    rng = random.Random(seed)
    streams: list[list[list[bytes]]] = []
    seen: dict[bool, list[Change]] = {True: [], False: []}
    data = [b"".join(command(_request(rng)) for _ in range(rng.choice([1, 5, 40]))) for _ in range(20)]
    data += [_transaction(rng) for _ in range(20)]
    for is_pipelined in (True, False):
        peer = new_peer()
        stream = _follow(peer)
        if watched:
            peer.node.effects.watchers.append(seen[is_pipelined].extend)
        for piece in data:
            peer.exchange([piece] if is_pipelined else map(command, RequestParser().feed(piece)))
            peer.node.clock.now_ms += 3
        streams.append(_propagated(stream))
    assert streams[0] == streams[1]
    assert seen[True] == seen[False]
    assert len(streams[0]) > 50


def test_long_arguments_are_propagated_among_short_ones(new_peer):
    peer = new_peer()
    stream = _follow(peer)
    requests = [[b"SET", b"k%d" % number, bytes(30_000 * (number % 4) + 1)] for number in range(10)]
    data = b"".join(map(command, requests))
    for start in range(0, len(data), 150_000):
        peer.exchange([data[start : start + 150_000]])
    assert [args for args in _propagated(stream) if args[0] == b"SET"] == requests


REMOVALS = {
    b"HDEL": [b"h", b"a", b"b"],
    b"SREM": [b"s", b"a", b"b"],
    b"SPOP": [b"s"],
    b"ZPOPMIN": [b"z"],
    b"LPOP": [b"l"],
}
FILLING = b"".join(command([*start, b"a"]) for start in ([b"SADD", b"s"], [b"ZADD", b"z", b"1"]))
FILLING += command([b"HSET", b"h", b"a", b"1"]) + command([b"LPUSH", b"l", b"a"])


@pytest.mark.parametrize("watched", [False, True])
@pytest.mark.parametrize("name", REMOVALS)
def test_the_removal_of_the_last_element_is_propagated(new_peer, name, watched):
    peer = new_peer()
    peer.exchange([FILLING])
    stream = _follow(peer)
    if watched:
        peer.node.effects.watchers.append(lambda _changes: None)
    peer.exchange([command([name, *REMOVALS[name]])])
    expected = [b"SREM", b"s", b"a"] if name == b"SPOP" else [name, *REMOVALS[name]]
    assert _propagated(stream)[-1] == expected
    assert peer.node.databases[0].count == 3


@pytest.mark.parametrize("form", [b"%d", b"m%d", b"member number %d"])
def test_a_replica_pops_the_members_that_its_primary_popped(new_peer, form):
    primary, replica = new_peer(), new_peer()
    stream = _follow(primary)
    members = [form % number for number in range(200)]
    primary.exchange([command([b"SADD", b"s", *members[at : at + 20]]) for at in range(0, 200, 20)])
    primary.exchange([command([b"SPOP", b"s"]) * 150])
    replica.exchange([stream.backlog.since(1)])
    assert len(_propagated(stream)) == 161  # and one SELECT
    assert dataset_digest(replica.node.databases) == dataset_digest(primary.node.databases)


def _sent_by_a_primary(rng: random.Random, databases: int) -> bytes:
    """A command, or a transaction."""
    key = b"k%d" % rng.randrange(6)
    until = b"%d" % (1_700_000_000_000 + rng.randrange(-20, 100))
    args = rng.choice(
        [
            [b"SET", key, b"v" * rng.choice([1, 2, 30, 300, 3000, 70_000])],
            [b"SET", key, b"12", b"PXAT", until],
            [b"PEXPIREAT", key, until],
            [b"INCR", b"n"],
            [b"MSET", key, b"1", b"other", b"2"],
            [b"UNLINK", key, b"other"],
            [b"APPEND", b"text", b"more"],
            [b"RPUSH", b"l", key],
            [b"HSET", b"h", key, b"1"],
            [b"SREM", b"s", key],
            [b"SADD", b"s", key, b"k1"],
            [b"ZADD", b"z", b"1", key],
            [b"XADD", b"x", b"*", b"f", key],
            [b"SELECT", b"%d" % rng.randrange(databases)],
            [b"PING"],
        ]
    )
    if rng.randrange(20):
        return command(args)
    return command([b"MULTI"]) + command(args) + command([b"DEL", key]) + command([b"EXEC"])


@pytest.mark.parametrize("in_cluster", [False, True])
@pytest.mark.parametrize("watched", [False, True])
@pytest.mark.parametrize("seed", range(8))
async def test_a_replica_applies_a_stream_as_it_would_each_command(
    new_peer, tmp_path, seed, watched, in_cluster
):
    """In whatever pieces it comes; in a cluster too, where a replica serves no slot to clients."""
    seen = []
    for is_streamed in (True, False):
        rng = random.Random(seed)
        directory = tmp_path / str(is_streamed)
        directory.mkdir()
        peer = new_peer(directory if in_cluster else None)
        node, client = peer.node, peer.client
        client.from_primary = True
        relayed, changes = _follow(peer), []
        if watched:
            node.effects.watchers.append(changes.extend)
        stream = Stream()
        refusals = ApplyErrorHandler(
            node.context, is_read_only=lambda: True, die=pytest.fail, has_record=lambda: False
        )
        applier = Applier(
            node.context,
            client=client,
            stream=stream,
            refusals=refusals,
            dispatcher=node.dispatcher,
            aof=node.aof,
            loads=node.loads,
            cluster=node.cluster,
            on_refusal=lambda bad: pytest.fail(str(bad)),
        )
        for _ in range(40):
            units = [_sent_by_a_primary(rng, 1 if in_cluster else 2) for _ in range(rng.choice([1, 5, 40]))]
            data, start = b"".join(units), stream.offset
            position = rng.randrange(len(data))
            if is_streamed:
                await applier.feed(data[:position])
                complete = max(end for end in accumulate(map(len, units), initial=0) if end <= position)
                assert (stream.offset, applier.read_offset) == (start + complete, start + position)
                await applier.feed(data[position:])
                assert stream.offset == applier.read_offset == start + len(data)
            else:
                node.policy.from_primary = True
                for argv in RequestParser().feed(data):
                    node.dispatcher.execute(client, argv)
                node.policy.from_primary = False
                node.loop.end_turn()
            node.clock.now_ms += 3
        calls = {name: each.counts.calls for name, each in node.table.commands.items() if each.counts.calls}
        counted = [(each.count, each.hits, each.misses) for each in node.databases]
        digest = dataset_digest(node.databases)
        seen.append((digest, counted, calls, node.changes.total, changes, _propagated(relayed)))
    assert seen[0] == seen[1]
    assert seen[0][2][b"INCR"] > 20


def test_select_stands_inside_of_the_transaction_that_needs_it(new_peer):
    peer = new_peer()
    stream = _follow(peer)
    select, writes = [b"SELECT", b"2"], [[b"SET", b"a", b"1"], [b"INCR", b"a"]]
    peer.exchange([command(select)])
    peer.exchange([b"".join(map(command, [[b"MULTI"], *writes, [b"EXEC"]]))])
    assert _propagated(stream) == [[b"MULTI"], select, *writes, [b"EXEC"]]
