"""HSETEX, which the newest servers say to their replicas. Its replies are those of Redis 8.8."""

import pytest

from node.dataset.changes import EventClass

HASH, GENERIC = EventClass.HASH, EventClass.GENERIC
NOW_MS = 1_700_000_000_000
LATEST_MS = 2**46 - 1


@pytest.fixture(autouse=True)
def _now(node):
    node.clock.now_ms = NOW_MS


def expiries(client, *fields: str) -> list[int]:
    return client.call("HPEXPIRETIME", "h", "FIELDS", len(fields), *fields)


@pytest.mark.parametrize(
    ("args", "expire_at_ms"),
    [
        (["EX", 100], NOW_MS + 100_000),
        (["px", 5], NOW_MS + 5),
        (["EXAT", 1_800_000_000], 1_800_000_000_000),
        (["PXAT", LATEST_MS], LATEST_MS),
        ([], -1),
    ],
)
def test_all_fields_get_the_expiry(client, args, expire_at_ms):
    client.call("HSET", "h", "a", "0")
    client.call("HPEXPIRE", "h", 7, "FIELDS", 1, "a")
    assert client.call("HSETEX", "h", *args, "FIELDS", 2, "a", "1", "b", "2") == 1
    assert client.call("HGETALL", "h") == [b"a", b"1", b"b", b"2"]
    assert expiries(client, "a", "b") == [expire_at_ms, expire_at_ms]


def test_expiries_may_stay(client, events, propagated):
    client.call("HSETEX", "h", "PX", 50, "FIELDS", 1, "a", "1")
    events.clear()
    propagated.clear()
    assert client.call("HSETEX", "h", "KEEPTTL", "FIELDS", 2, "a", "2", "b", "3") == 1
    assert expiries(client, "a", "b") == [NOW_MS + 50, -1]
    assert events == [(HASH, b"hset", b"h")]
    assert propagated == [
        [b"MULTI"],
        [b"HSET", b"h", b"a", b"2", b"b", b"3"],
        [b"HPEXPIREAT", b"h", b"%d" % (NOW_MS + 50), b"FIELDS", b"1", b"a"],
        [b"EXEC"],
    ]


@pytest.mark.parametrize(
    ("key", "condition", "fields", "reply"),
    [
        ("h", "FNX", "b", 1), ("h", "FNX", "a", 0), ("h", "FNX", "ba", 0), ("none", "FNX", "a", 1),
        ("h", "FXX", "a", 1), ("h", "FXX", "b", 0), ("h", "FXX", "ab", 0), ("none", "FXX", "a", 0),
        ("h", "NX", "b", 0), ("none", "NX", "b", 1), ("h", "XX", "b", 1), ("none", "XX", "b", 0),
    ],
)  # fmt: skip
def test_all_or_none(client, propagated, key, condition, fields, reply):
    client.call("HSET", "h", "a", "0")
    propagated.clear()
    pairs = [arg for field in fields for arg in (field, "new")]
    assert client.call("HSETEX", key, condition, "FIELDS", len(fields), *pairs) == reply
    assert client.call("HMGET", key, *fields).count(b"new") == reply * len(fields)
    assert bool(propagated) == bool(reply)
    assert client.call("EXISTS", "none") == (key == "none" and reply)


@pytest.mark.parametrize("args", [["EX", 0], ["PXAT", 5]])
def test_a_past_expiry_removes_the_fields(client, events, propagated, args):
    client.call("HSET", "h", "a", "0", "b", "0")
    events.clear()
    propagated.clear()
    assert client.call("HSETEX", "h", *args, "FIELDS", 2, "a", "1", "c", "1") == 1
    assert client.call("HGETALL", "h") == [b"b", b"0"]
    assert events == [(HASH, b"hset", b"h"), (HASH, b"hdel", b"h")]
    assert propagated[2] == [b"HDEL", b"h", b"a", b"c"]
    assert client.call("HSETEX", "h", *args, "FIELDS", 1, "b", "1") == 1
    assert events[-1] == (GENERIC, b"del", b"h")


def test_options_may_stand_behind_the_fields(client):
    assert client.call("HSETEX", "h", "FIELDS", 1, "a", "1", "EX", 100) == 1
    assert expiries(client, "a") == [NOW_MS + 100_000]


@pytest.mark.parametrize(
    ("args", "error"),
    [
        ("FNX FXX FIELDS 1 a 1", "ERR Only one of FXX or FNX arguments can be specified"),
        ("FNX FNX FIELDS 1 a 1", "ERR Only one of FXX or FNX arguments can be specified"),
        ("NX XX FIELDS 1 a 1", "ERR Only one of XX or NX arguments can be specified"),
        (
            "EX 1 PX 2 FIELDS 1 a 1",
            "ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified",
        ),
        (
            "KEEPTTL EX 2 FIELDS 1 a 1",
            "ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified",
        ),
        ("FIELDS 1 a 1 EX", "ERR missing expire time"),
        ("EX -1 FIELDS 1 a 1", "ERR invalid expire time, must be >= 0"),
        ("EX FIELDS 1 a 1", "ERR value is not an integer or out of range"),
        (f"PXAT {LATEST_MS + 1} FIELDS 1 a 1", "ERR invalid expire time in 'hsetex' command"),
        ("FIELDS 0 a 1", "ERR invalid number of fields"),
        ("FIELDS x a 1", "ERR invalid number of fields"),
        ("FIELDS 2147483648 a 1", "ERR invalid number of fields"),
        ("FIELDS 2 a 1 b", "ERR wrong number of arguments"),
        ("FIELDS 1 a 1 b 2", "ERR unknown argument: b"),
        ("FIELDS 1 a 1 FIELDS 1 b 2", "ERR FIELDS keyword specified multiple times"),
        ("NOSUCH FIELDS 1 a 1", "ERR unknown argument: NOSUCH"),
    ],
)
def test_errors(client, args, error):
    assert client.error("HSETEX", "h", *args.split()) == error
    assert client.call("EXISTS", "h") == 0


def test_a_key_of_another_type(client):
    client.call("SET", "h", "v")
    assert client.error("HSETEX", "h", "FIELDS", 1, "a", "1").startswith("WRONGTYPE ")
    assert client.error("HSETEX", "h", "FIELDS", 0, "a", "1") == "ERR invalid number of fields"
