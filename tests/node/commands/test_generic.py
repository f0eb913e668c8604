"""The group generic. Replies, option by option, are compared with redis-server in tests/compat."""

import pytest

from node.config.table import ENABLE_DEBUG_COMMAND
from node.dataset.changes import EventClass
from node.formats.rdb.crc64 import crc64

GENERIC = EventClass.GENERIC


def signed(body: bytes) -> bytes:
    """A DUMP payload with its checksum."""
    return body + crc64(body).to_bytes(8, "little")


@pytest.fixture
def events(client):
    """(event, key, database) of everything that has changed."""
    seen = []
    client.node.effects.watchers.append(lambda log: seen.extend(change[1:] for change in log))
    return seen


def test_del_counts_what_it_removed(client, events):
    client.call("MSET", "a", "1", "b", "2")
    events.clear()
    assert client.call("DEL", "a", "missing", "b", "a") == 2
    assert events == [(b"del", b"a", 0), (b"del", b"b", 0)]
    assert client.node.databases[0].count == 0


def test_a_replica_removes_on_command_what_it_hides(client, advance):
    """The primary's DEL for an expired key must reach a key that reads already miss."""
    client.call("SET", "k", "v", "PX", "10")
    client.node.policy.expires = False
    advance(11)
    assert client.call("EXISTS", "k") == 0
    client.call("DEL", "k")
    assert client.node.databases[0].count == 0


def test_exists_and_touch_count_repetitions(client):
    client.call("SET", "a", "1")
    assert client.call("EXISTS", "a", "a", "b") == 2
    assert client.call("TOUCH", "a", "b", "a") == 2


def make_each_type(client) -> dict[str, int]:
    """A small and a big value of each type, with its number of elements."""
    args = {"hash": "HSET {} {} v", "set": "SADD {} {}", "zset": "ZADD {} 1 {}", "list": "RPUSH {} {}"}
    made = {"string": 1, "stream": 1, "long string": 1}
    client.call("SET", "string", "v")
    client.call("SET", "long string", "v" * 100_000)
    client.call("XADD", "stream", "1-1", "f", "v")
    for kind, command in args.items():
        for name, count in ((kind, 3), (f"big {kind}", 3000)):
            made[name] = count
            for number in range(count):
                client.call(*(arg.format(name, number) for arg in command.split()))
    return made


def test_type_of_each(client):
    for name in make_each_type(client):
        assert client.call("TYPE", name) == name.split()[-1].encode()
    assert client.call("TYPE", "missing") == b"none"


def test_rename_takes_the_expiry_along(client, events):
    client.call("SET", "a", "1", "PX", "100")
    client.call("SET", "b", "2", "PX", "900")
    events.clear()
    assert client.raw("RENAME", "a", "b") == b"+OK\r\n"
    assert (client.call("GET", "b"), client.call("PTTL", "b"), client.call("EXISTS", "a")) == (b"1", 100, 0)
    assert events == [(b"rename_from", b"a", 0), (b"rename_to", b"b", 0)]
    client.node.databases[0].check()


def test_rename_of_a_persistent_key_clears_the_expiry_of_the_other(client):
    client.call("SET", "a", "1")
    client.call("SET", "b", "2", "PX", "100")
    client.call("RENAME", "a", "b")
    assert client.call("PTTL", "b") == -1


def test_renamenx_leaves_an_existing_key(client):
    client.call("MSET", "a", "1", "b", "2")
    assert client.call("RENAMENX", "a", "b") == 0
    assert client.call("RENAMENX", "a", "c") == 1
    assert client.call("MGET", "a", "b", "c") == [None, b"2", b"1"]


def test_rename_to_itself_changes_nothing(client, events):
    client.call("SET", "a", "1")
    events.clear()
    assert client.raw("RENAME", "a", "a") == b"+OK\r\n"
    assert client.call("RENAMENX", "a", "a") == 0
    assert client.error("RENAME", "missing", "missing") == "ERR no such key"
    assert events == []


def test_copy_is_a_value_of_its_own(client):
    add = {
        "hash": "HSET",
        "set": "SADD",
        "zset": "ZADD",
        "list": "RPUSH",
        "stream": "XADD",
        "string": "APPEND",
    }
    more = {"HSET": ("x", "y"), "ZADD": (5, "x"), "XADD": ("9-9", "f", "v")}
    client.node.config.store(ENABLE_DEBUG_COMMAND, "yes")
    for name in make_each_type(client):
        before = client.call("DUMP", name)
        assert client.call("COPY", name, "other", "REPLACE") == 1
        assert client.call("DEBUG", "DIGEST-VALUE", name) == client.call("DEBUG", "DIGEST-VALUE", "other")
        command = add[name.split()[-1]]
        client.call(command, "other", *more.get(command, ("x",)))
        assert client.call("DUMP", name) == before != client.call("DUMP", "other")


def test_a_renamed_key_has_its_value_and_its_fields_expiries(client, advance):
    client.node.config.store(ENABLE_DEBUG_COMMAND, "yes")
    for name in make_each_type(client):
        digest = client.call("DEBUG", "DIGEST-VALUE", name)
        client.call("RENAME", name, "renamed")
        assert client.call("DEBUG", "DIGEST-VALUE", "renamed") == digest
        assert client.call("EXISTS", name) == 0
    for args in (("HSET", "a", "f", "v", "g", "v"), ("HPEXPIRE", "a", 10, "FIELDS", 1, "f")):
        client.call(*args)
    client.call("COPY", "a", "b")
    client.call("RENAME", "a", "c")
    advance(11)
    assert [client.call("HGETALL", key) for key in "abc"] == [[], [b"g", b"v"], [b"g", b"v"]]
    client.node.databases[0].check()


def test_copy_to_another_database(client, events):
    client.call("SET", "a", "1", "PX", "100")
    events.clear()
    assert client.call("COPY", "a", "b", "DB", "3") == 1
    assert events == [(b"copy_to", b"b", 3)]
    assert client.call("EXISTS", "b") == 0
    client.server_side.db = client.node.databases[3]
    assert client.call("PTTL", "b") == 100


def test_copy_overwrites_only_with_replace(client):
    client.call("MSET", "a", "1", "b", "2")
    assert client.call("COPY", "a", "b") == 0
    assert client.call("COPY", "a", "b", "REPLACE") == 1
    assert client.call("GET", "b") == b"1"
    assert client.error("COPY", "a", "a") == "ERR source and destination objects are the same"


def test_move_takes_value_and_expiry(client, events):
    client.call("SET", "a", "1", "PX", "100")
    events.clear()
    assert client.call("MOVE", "a", "1") == 1
    assert events == [(b"move_from", b"a", 0), (b"move_to", b"a", 1)]
    assert client.call("EXISTS", "a") == 0
    client.server_side.db = client.node.databases[1]
    assert (client.call("GET", "a"), client.call("PTTL", "a")) == (b"1", 100)
    for database in client.node.databases:
        database.check()


def test_a_cluster_has_one_database(client):
    client.call("SET", "a", "1")
    client.node.databases[0].is_clustered = True
    refusal = "is not allowed in cluster mode with one database. Raise cluster-databases."
    assert client.error("MOVE", "a", "1") == f"ERR MOVE {refusal}"
    expected = f"ERR Copying to another database {refusal}"
    assert client.error("COPY", "a", "b", "DB", "1") == expected
    assert client.call("COPY", "a", "b", "DB", "0") == 1


@pytest.mark.parametrize(
    ("index", "text"),
    [
        ("16", "ERR DB index is out of range"),
        ("-1", "ERR DB index is out of range"),
        ("x", "ERR value is not an integer or out of range"),
        ("4294967296", "ERR value is out of range, value must between -2147483648 and 2147483647"),
    ],
)
def test_databases_that_are_none(client, index, text):
    client.call("SET", "a", "1")
    assert client.error("MOVE", "a", index) == text
    assert client.error("COPY", "a", "b", "DB", index) == text


@pytest.mark.parametrize(
    ("value", "encoding"),
    [
        ("123", b"int"), ("-9223372036854775808", b"int"), ("9223372036854775808", b"embstr"),
        ("007", b"embstr"), ("", b"embstr"), ("x" * 44, b"embstr"), ("x" * 45, b"raw"),
    ],
)  # fmt: skip
def test_object_encoding_of_strings(client, value, encoding):
    client.call("SET", "k", value)
    assert client.call("OBJECT", "ENCODING", "k") == encoding


def test_object_encoding_of_strings_and_of_nothing(client):
    client.call("MSET", "int", 12, "embstr", "x" * 44, "raw", "x" * 45, "edited", 1)
    client.call("APPEND", "edited", 5)
    for name, encoding in (("int", b"int"), ("embstr", b"embstr"), ("raw", b"raw"), ("edited", b"raw")):
        assert client.call("OBJECT", "ENCODING", name) == encoding
    assert client.call("OBJECT", "ENCODING", "missing") is None


def test_a_value_belongs_to_its_key_alone(client):
    client.call("SET", "k", 5)
    assert client.call("OBJECT", "REFCOUNT", "k") == 1
    assert client.call("OBJECT", "REFCOUNT", "missing") is None


def test_object_help_lists_every_subcommand(client):
    lines = client.call("OBJECT", "HELP")
    for name in (b"ENCODING", b"FREQ", b"IDLETIME", b"REFCOUNT", b"HELP"):
        assert any(line.startswith(name) for line in lines)


def test_restore_overwrites_only_with_replace(client):
    client.call("SET", "a", "hello")
    payload = client.call("DUMP", "a")
    assert client.error("RESTORE", "a", "0", payload) == "BUSYKEY Target key name already exists."
    assert client.raw("RESTORE", "a", "0", payload, "REPLACE") == b"+OK\r\n"
    assert client.raw("RESTORE", "b", "100", payload) == b"+OK\r\n"
    assert (client.call("GET", "b"), client.call("PTTL", "b")) == (b"hello", 100)


def test_restore_with_a_past_expiry_leaves_nothing(client, events):
    client.call("SET", "a", "hello")
    payload = client.call("DUMP", "a")
    assert client.raw("RESTORE", "b", "1", payload, "ABSTTL") == b"+OK\r\n"
    events.clear()
    assert client.raw("RESTORE", "a", "1", payload, "ABSTTL", "REPLACE") == b"+OK\r\n"
    assert events == [(b"del", b"a", 0)]
    assert client.call("EXISTS", "a", "b") == 0


@pytest.mark.parametrize(
    ("spoil", "text"),
    [
        (lambda p: p[:-1] + b"x", "ERR DUMP payload version or checksum are wrong"),
        (lambda p: p[:-10] + b"\xff\x00" + p[-8:], "ERR DUMP payload version or checksum are wrong"),
        (lambda p: p[:9], "ERR DUMP payload version or checksum are wrong"),
        (lambda p: signed(b"\x63" + p[1:-8]), "ERR Bad data format"),
        (lambda p: signed(p[:-11] + p[-10:-8]), "ERR Bad data format"),
    ],
)
def test_restore_refuses_damaged_payloads(client, spoil, text):
    client.call("SET", "a", "hello")
    payload = client.call("DUMP", "a")
    assert client.error("RESTORE", "a", "0", spoil(payload), "REPLACE") == text
    assert client.call("GET", "a") == b"hello"
