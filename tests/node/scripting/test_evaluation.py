"""Scripts and functions do the same, however their requests arrive and whether or not they ran before."""

import random
from pathlib import Path
from typing import Any

import pytest

from gossip.slots import key_slot
from node.resp.encode import RESP2, RESP3, command

_KEYS = ["{t}a", "{t}b", "{t}c"]
_CALLS = [
    ["SET", "K", "V"], ["GET", "K"], ["INCR", "K"], ["incrby", "K", 5], ["DECRBY", "K", "2"],
    ["MGET", "K", "K"], ["SET", "K", "V", "PX", 4], ["SET", "K", "V", "NX"], ["SETEX", "K", 10, "V"],
    ["TTL", "K"], ["DEL", "K", "K"], ["LPUSH", "K", "V", "V"], ["RPOP", "K"], ["LRANGE", "K", 0, -1],
    ["LLEN", "K"], ["HSET", "K", "V", 1.5], ["HGET", "K", "V"], ["HGETALL", "K"], ["HMGET", "K", "V", "f"],
    ["HINCRBY", "K", "V", 3], ["SADD", "K", "V", 7], ["SMEMBERS", "K"], ["SPOP", "K", 0],
    ["ZADD", "K", 1.25, "V"], ["ZRANGE", "K", 0, -1, "WITHSCORES"], ["ZSCORE", "K", "V"], ["ZPOPMIN", "K"],
    ["XADD", "K", "1-*", "f", "V"], ["XRANGE", "K", "-", "+"], ["XLEN", "K"], ["PING"], ["EXPIRE", "K", 100],
    ["PUBLISH", "c", "V"], ["TYPE", "K"], ["GET"], ["NONE"], ["SUBSCRIBE", "c"], ["SELECT", 0],
    ["SORT", "K", "BY", "K*", "STORE", "K"], ["ECHO", "V"],
    ["BITOP", "AND", "K", "K", "K"], ["EXISTS", "K", "K"], ["RENAME", "K", "K"], ["GETBIT", "K", -0.0],
]  # fmt: skip
_VALUES = ["'x'", "'12'", "7", "-3", "2^53", "0.1", "''", f"'{'y' * 50}'", f"'{'y' * 300}'"]


def _arg(rng: random.Random, arg: str | float) -> str:
    if arg == "K":
        return f"'{rng.choice(_KEYS)}'"
    if arg == "V":
        return rng.choice(
            ["'x'", "'12'", "7", "-3", "2^53", "0.1", "'" + "y" * rng.choice([0, 50, 300]) + "'"]
        )
    return repr(arg)


def _call(rng: random.Random) -> str:
    args = ", ".join(_arg(rng, arg) for arg in rng.choice(_CALLS))
    return f"redis.{rng.choice(['call', 'pcall', 'pcall'])}({args})"


def _text(rng: random.Random) -> str:
    lines = [f"r[#r + 1] = {_call(rng)} or 'none'" for _ in range(rng.choice([1, 3, 12]))]
    if rng.random() < 0.2:
        lines.insert(rng.randrange(len(lines)), f"redis.setresp({rng.choice([2, 3])})")
    if rng.random() < 0.1:
        lines.insert(rng.randrange(len(lines)), f"redis.set_repl({rng.randrange(4)})")
    return "local r = {} " + " ".join(lines) + " return r"


_TEXTS = [
    "return {KEYS[1], KEYS[2], ARGV[1]}",
    "return redis.call('INCR', KEYS[1] or 'a')",
    "return -3.99",
    "return 1e300",
    "return ARGV[1] or ''",
    "redis.call('LPUSH', '{t}l', 'x') return redis.call('LRANGE', '{t}l', 0, -1)",
    "return redis.error_reply('MINE is wrong')",
    "return redis.call('NONE')",
    "error('wrong')",
    "local n = 0 for i = 1, 50000 do n = n + i end redis.call('SET', '{t}a', n) return n",
    "return {true, false, 1.5, {ok = 'fine'}}",
    "return redis.status_reply('fine')",
]


def _request(rng: random.Random) -> list[bytes]:
    if rng.random() < 0.2:
        return [b"GET", rng.choice(_KEYS).encode()]
    name = rng.choice([b"EVAL", b"EVAL", b"EVAL_RO"])
    shebang = rng.choice(["", "", "#!lua\n", "#!lua flags=no-writes\n"])
    text = rng.choice(_TEXTS) if rng.random() < 0.3 else shebang + _text(rng)
    return [name, text.encode(), *rng.choice([[b"1", b"{t}a", b"argument"], [b"0"], [b"2", b"{t}a", b"b"]])]


@pytest.mark.parametrize("reply", [RESP2, RESP3])
@pytest.mark.parametrize("seed", range(8))
def test_pipelining_changes_nothing(compare: Any, seed: int, reply: Any) -> None:
    compare(seed, _request, reply)


@pytest.mark.parametrize(
    "rules", [b"~* +@all", b"~* +@all -@dangerous", b"~k* +eval +evalsha +set +get +incr"]
)
def test_a_loaded_script_runs_for_any_user_with_the_permissions(new_peer: Any, rules: bytes) -> None:
    peer = new_peer()
    text = b"redis.call('SET', KEYS[1], 1) return {redis.call('INCR', KEYS[1]), redis.pcall('GET', KEYS[1])}"
    name = peer.exchange([command([b"SCRIPT", b"LOAD", text])])[5:-2]
    peer.exchange([command([b"ACL", b"SETUSER", b"app", b"on", b"nopass", *rules.split()])])
    assert peer.exchange([command([b"AUTH", b"app", b"x"])]) == b"+OK\r\n"
    for args in ([b"EVAL", text, b"1", b"k"], [b"EVALSHA", name, b"14", *[b"k"] * 14]):
        assert peer.exchange([command(args)]) == b"*2\r\n:2\r\n$1\r\n2\r\n"


_LIBRARY = b"""#!lua name=lib
redis.register_function('add', function(keys) return redis.call('INCRBY', keys[1] or 'a', 2) end)
redis.register_function{function_name='look', callback=function(keys) return redis.call('GET', keys[1]) end,
  flags={'no-writes'}}
redis.register_function{function_name='far', callback=function() return redis.call('INCR', 'far') end,
  flags={'allow-cross-slot-keys'}}
redis.register_function{function_name='alone', callback=function() return 1 end, flags={'no-cluster'}}
"""


def _of_cluster(rng: random.Random) -> list[bytes]:
    """Keys are a, b and c, of which c is not served."""
    keys = [rng.choice([b"a", b"b", b"c", b"{a}1"]) for _ in range(rng.choice([0, 1, 1, 1, 2]))]
    what = rng.choice([b"EVAL", b"EVAL_RO", b"FCALL", b"FCALL", b"FCALL_RO"])
    if what.startswith(b"FCALL"):
        return [
            what,
            rng.choice([b"add", b"LOOK", b"look", b"far", b"alone", b"none"]),
            b"%d" % len(keys),
            *keys,
        ]
    calls = [f"redis.pcall('INCR', '{rng.choice(['a', 'b', 'c', '{a}1'])}')" for _ in range(3)]
    shebang = rng.choice(["", "", "#!lua\n", "#!lua flags=allow-cross-slot-keys\n"])
    return [what, f"{shebang}return {{{', '.join(calls)}}}".encode(), b"%d" % len(keys), *keys]


@pytest.mark.parametrize("in_cluster", [False, True])
def test_keys_and_flags_count_alike_in_a_pipeline(new_peer: Any, tmp_path: Path, in_cluster: bool) -> None:
    rng = random.Random(1)
    peers = []
    for name in ("pipelined", "one by one"):
        directory = tmp_path / name
        directory.mkdir()
        peers.append(new_peer(directory if in_cluster else None))
        if in_cluster:
            cluster = peers[-1].node.cluster
            cluster._running = True
            peers[-1].exchange([command([b"CLUSTER", b"ADDSLOTSRANGE", b"0", b"16383"])])
            cluster.router.served[:] = b"\x01" * 16384
            cluster.router.served[key_slot(b"c")] = 0
            assert not peers[-1].node.server_state.flags
        peers[-1].exchange([command([b"FUNCTION", b"LOAD", _LIBRARY])])
    requests = [command(_of_cluster(rng)) for _ in range(600)]
    replies = [peers[1].exchange([request]) for request in requests]
    assert peers[0].exchange_long(b"".join(requests)) == b"".join(replies)
    assert len(set(replies)) > 100


def test_a_state_of_lua_that_ran_out_of_memory_is_replaced(new_peer: Any) -> None:
    peer = new_peer()
    small = [command([b"EVAL", b"return %d" % number, b"0"]) for number in range(2)]
    peer.exchange(small)
    peer.node.scripting._for_scripts.broken = True
    for _ in range(2):
        assert peer.exchange(small[::-1]) == b":1\r\n:0\r\n"


def test_a_watching_client_is_notified_of_what_a_script_changed(new_peer: Any) -> None:
    """The script is already compiled the second time."""
    peer, replies = new_peer(), []
    sent = command([b"EVAL", b"redis.call('SET', KEYS[1], 1) return redis.call('INCR', KEYS[1])", b"1", b"k"])
    replies.append(peer.exchange([sent, command([b"WATCH", b"k"]), sent]))
    replies.append(peer.exchange([command([b"MULTI"]) + command([b"GET", b"k"]) + command([b"EXEC"])]))
    assert replies == [b":2\r\n+OK\r\n:2\r\n", b"+OK\r\n+QUEUED\r\n*-1\r\n"]


@pytest.mark.parametrize(
    ("text", "start"),
    [
        (
            "local t = {} for i = 1, 50 do t[i] = redis.call('GET', KEYS[1]) .. i end return #t",
            b"-ERR not enough memory\r\n",
        ),
        (
            "return tostring(pcall(function() return redis.call('GET', KEYS[1]) .. redis.call('NONE') end))",
            b"$5\r\nfalse\r\n",
        ),
        ("return coroutine.wrap(function() return redis.call('INCR', 'n') end)()", b":1\r\n"),
        (
            "return redis.call('STRLEN', KEYS[1], {})",
            b"-ERR Lua redis lib command arguments must be strings or integers script: ",
        ),
        (
            "return redis.call()",
            b"-ERR Please specify at least one argument for this redis lib call script: ",
        ),
        ("return #redis.call('MGET', unpack(KEYS, 1, 1), KEYS[1])", b":2\r\n"),
    ],
)
@pytest.mark.usefixtures("little_lua_memory")
def test_memory_and_odd_calls_end_alike_each_time(new_peer: Any, text: str, start: bytes) -> None:
    """The value fits a few times into the memory of Lua."""
    peer = new_peer()
    peer.node.databases[0].put(b"big", key_slot(b"big"), b"x" * 1_000_000)
    for _ in range(2):
        assert peer.exchange([command([b"EVAL", text.encode(), b"1", b"big"])]).startswith(start)
        peer.exchange([command([b"DEL", b"n"])])


def test_a_script_may_not_write_to_a_held_slot_that_it_did_not_name(new_peer, tmp_path):
    peer = new_peer(tmp_path)
    peer.node.cluster.router.served[:] = b"\x01" * 16384
    peer.node.server_state.hold_slot(key_slot(b"moving"))
    script = b"return redis.call(unpack(ARGV))"
    refused = peer.exchange([command([b"EVAL", script, b"1", b"named", b"SET", b"moving", b"v"])])
    assert b"undeclared keys were accessed during rehashing of the slot" in refused
    assert peer.exchange([command([b"EVAL", script, b"1", b"named", b"GET", b"moving"])]) == b"$-1\r\n"
