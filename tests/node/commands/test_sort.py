"""SORT and SORT_RO. Replies, option by option, are compared with redis-server in tests/compat."""

import pytest

from node.app.node import Node
from node.base.errors import CommandError
from node.config.config import Config
from node.config.table import CLUSTER_DATABASES, CLUSTER_ENABLED, DIR
from node.dataset.changes import EventClass

GENERIC, LIST = EventClass.GENERIC, EventClass.LIST


def test_what_is_stored_is_recorded_and_propagated(client, events, propagated):
    client.call("RPUSH", "l", "3", "1", "2")
    client.call("SET", "d", "v")
    events.clear()
    propagated.clear()
    assert client.call("SORT", "l", "STORE", "d") == 3
    assert events == [(LIST, b"sortstore", b"d")]
    assert propagated == [[b"SORT", b"l", b"STORE", b"d"]]
    assert client.call("LRANGE", "d", 0, -1) == [b"1", b"2", b"3"]
    events.clear()
    assert client.call("SORT", "none", "STORE", "d") == 0
    assert events == [(GENERIC, b"del", b"d")]
    events.clear()
    assert client.call("SORT", "none", "STORE", "d") == 0
    assert not events


def test_a_set_is_stored_in_an_order_of_its_own(client):
    """Every replica must come to the same list, whatever the order of its hashes."""
    names = [f"m{n}" for n in range(300)]
    client.call("SADD", "s", *names)
    client.call("SORT", "s", "BY", "nosort", "STORE", "d")
    assert client.call("LRANGE", "d", 0, -1) == sorted(name.encode() for name in names)
    client.call("SORT", "s", "BY", "nosort", "DESC", "LIMIT", 0, 5, "STORE", "d")
    assert client.call("LRANGE", "d", 0, -1) == sorted((name.encode() for name in names), reverse=True)[:5]
    client.call("SORT", "s", "BY", "weight_*", "ALPHA", "STORE", "d")
    assert client.call("LRANGE", "d", 0, -1) == sorted(name.encode() for name in names)


def test_an_error_stores_nothing(client, events):
    client.call("RPUSH", "l", "a")
    client.call("SET", "d", "v")
    events.clear()
    text = "ERR One or more scores can't be converted into double"
    assert client.error("SORT", "l", "STORE", "d") == text
    assert not events
    assert client.call("GET", "d") == b"v"


@pytest.mark.parametrize(
    ("text", "valid"),
    [
        (b"1e999", False),
        (b"-1e999", False),
        (b"1e-999", False),
        (b"0e-999", True),
        (b"1e308", True),
        (b"2.2250738585072014e-308", True),
        (b"0x1p-2000", False),
        (b"0x1p2000", False),
        (b"0x1.8p1", True),
        (b"nan(1)", False),
        (b"in", False),
        (b"1__0", False),
        (b"\xd9\xa1", False),
        (b"\t\n 5", False),
        (b"5 ", False),
        (b"9" * 400, False),
        (b"1" * 200, True),
        (b"infinity", True),
        (b"\0x", False),
        (b" \0", False),
        (b".", False),
        (b"+", False),
        (b"1e5 ", False),
    ],
)
def test_what_is_a_number(client, text, valid):
    client.call("RPUSH", "l", text)
    if valid:
        assert client.call("SORT", "l") == [text]
    else:
        assert client.error("SORT", "l") == "ERR One or more scores can't be converted into double"


def test_patterns_reach_no_expired_key(client, advance):
    client.call("RPUSH", "l", "1", "2")
    client.call("SET", "w_1", "5", "PX", "10")
    advance(10)
    assert client.call("SORT", "l", "GET", "w_*") == [None, None]
    assert client.call("EXISTS", "w_1") == 0


@pytest.mark.parametrize("databases", [1, 4])
def test_in_a_cluster_patterns_need_the_hash_tag_of_the_key(client, tmp_path, databases):
    """What is refused and what is not is as Redis 8.8 and Valkey 9.1 have it."""
    config = Config()
    config.store(CLUSTER_ENABLED, True)
    config.store(CLUSTER_DATABASES, databases)
    config.store(DIR, str(tmp_path))
    node = Node(config)
    caller = type(client)(node).server_side

    def run(request: str) -> bytes:
        args = request.encode().split()
        return node.table.lookup(args[0]).run(caller, args)

    run("RPUSH {a}l 1 2")
    run("MSET {a}w1 9 {a}w2 5")
    assert run("SORT {a}l BY {a}w* GET # GET {a}w*") == b"*4\r\n$1\r\n2\r\n$1\r\n5\r\n$1\r\n1\r\n$1\r\n9\r\n"
    for allowed in ("BY nosort", "GET {a}*->f", "GET a", "GET x{a}["):
        assert run(f"SORT_RO {{a}}l {allowed}").startswith(b"*2")
    for refused in (
        "BY w*",
        "BY {b}*",
        "GET b",
        "GET *{a}",
        "GET {a*}",
        "GET {}{a}*",
        "GET ?{a}",
        "GET \\{a}*",
    ):
        with pytest.raises(CommandError) as caught:
            run(f"SORT {{a}}l {refused}")
        assert str(caught.value) == (
            f"ERR {refused.split()[0]} option of SORT denied in Cluster mode when keys formed by the pattern "
            "may be in different slots. Give the key and the pattern the same hash tag, as in {user1}:ids "
            "and {user1}:item:*, or use an unsharded database (SELECT 1, with cluster-unsharded-databases "
            "yes) or a cluster made with --one-shard."
        )


def test_sorting_a_long_list(client):
    numbers = [str((n * 7919) % 10007) for n in range(10007)]
    client.call("RPUSH", "l", *numbers)
    assert client.call("SORT", "l", "LIMIT", 5, 3) == [b"5", b"6", b"7"]
    assert client.call("SORT", "l", "DESC", "LIMIT", 0, 1) == [b"10006"]


def test_an_expired_field_is_gone_for_replicas_too(client, advance, propagated):
    client.call("RPUSH", "k", "1", "2")
    for name, text in (("1", "9"), ("2", "5")):
        client.call("HSET", f"h{name}", "f", text, "other", "x")
    client.call("HPEXPIRE", "h1", 10, "FIELDS", 1, "f")
    advance(20)
    propagated.clear()
    assert client.call("SORT", "k", "BY", "h*->f", "GET", "h*->f", "STORE", "d") == 2
    assert client.call("LRANGE", "d", 0, -1) == [b"", b"5"]
    assert [b"HDEL", b"h1", b"f"] in propagated
    assert propagated.index([b"HDEL", b"h1", b"f"]) < next(
        at for at, args in enumerate(propagated) if args[0] == b"SORT"
    )
