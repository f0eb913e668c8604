"""HIMPORT, which no peer has yet. tests/integration/proxy/test_fieldsets.py has it on a proxy port."""

from typing import Any

import pytest

from propagated import on_propagated

NO_FIELDSET = "ERR no such fieldset"


@pytest.fixture(autouse=True)
def fieldset(client: Any) -> None:
    client.call("HIMPORT", "PREPARE", "s", "name", "")


def test_it_replaces_a_hash_with_its_expiry_times(client: Any) -> None:
    client.call("HSET", "k", *range(2000), "name", "old")
    client.call("HEXPIRE", "k", 100, "FIELDS", 2, "name", 0)
    client.call("EXPIRE", "k", 100)
    assert client.call("HIMPORT", "SET", "k", "s", "Ada", "x") == b"OK"
    assert client.call("HGETALL", "k") == [b"name", b"Ada", b"", b"x"]
    assert (client.call("TTL", "k"), client.call("HTTL", "k", "FIELDS", 1, "name")) == (-1, [-1])


def test_it_is_propagated_as_del_and_hset(client: Any) -> None:
    seen: list[Any] = []
    on_propagated(client.node, lambda _db, request: seen.append(request))
    client.call("HIMPORT", "SET", "k", "s", "a", "b")
    client.call("HIMPORT", "SET", "k", "s", "c", "d")
    assert [b" ".join(request) for request in seen] == [
        b"HSET k name a  b", b"MULTI", b"DEL k", b"HSET k name c  d", b"EXEC",
    ]  # fmt: skip


def test_a_search_index_forgets_the_old_fields(client: Any) -> None:
    client.call("FT.CREATE", "i", "SCHEMA", "old", "TAG", "name", "TAG")
    client.call("HSET", "k", "old", "x")
    client.call("HIMPORT", "SET", "k", "s", "Ada", "")
    assert client.call("FT.SEARCH", "i", "@old:{x}", "NOCONTENT") == [0]
    assert client.call("FT.SEARCH", "i", "@name:{Ada}", "NOCONTENT") == [1, b"k"]


def test_subscribers_learn_the_fields(client: Any, new_client: Any) -> None:
    client.call("CONFIG", "SET", "notify-keyspace-events", "Sh")
    listener = new_client()
    listener.raw("PSUBSCRIBE", "*")
    client.call("HIMPORT", "SET", "k", "s", "Ada", "x")
    assert b"hset|4:name,0:\r\n" in listener.transport.sent


@pytest.mark.parametrize(
    ("request_", "error"),
    [
        ("SET k S 1 2", NO_FIELDSET),
        ("SET k \0fields:1:f 1", NO_FIELDSET),
        ("SET k s 1", "ERR value count does not match fieldset field count"),
        ("SET k s 1 2 3", "ERR value count does not match fieldset field count"),
        ("SET text unknown 1", "WRONGTYPE"),
        ("PREPARE s a b a", "ERR duplicate field name in fieldset"),
        ("PREPARE \0fields:1:f a", "ERR this fieldset name is reserved"),
    ],
)
def test_a_refused_request_changes_nothing(client: Any, request_: str, error: str) -> None:
    client.call("SET", "text", "v")
    assert client.error("HIMPORT", *request_.split()).startswith(error)
    assert client.call("KEYS", "*") == [b"text"]
    client.call("HIMPORT", "SET", "k", "s", 1, 2)
    assert client.call("HKEYS", "k") == [b"name", b""]


def test_fieldsets_belong_to_a_connection(client: Any, new_client: Any) -> None:
    other = new_client()
    assert other.error("HIMPORT", "SET", "k", "s", 1, 2) == NO_FIELDSET
    assert (other.call("HIMPORT", "DISCARD", "s"), other.call("HIMPORT", "DISCARDALL")) == (0, 0)
    client.call("SELECT", 1)
    assert client.call("HIMPORT", "SET", "k", "s", 1, 2) == b"OK"


@pytest.mark.parametrize(
    ("request_", "reply"), [("HIMPORT DISCARD s", 1), ("HIMPORT DISCARDALL", 2), ("RESET", b"RESET")]
)
def test_a_fieldset_is_discarded(client: Any, request_: str, reply: object) -> None:
    client.call("HIMPORT", "PREPARE", "other", "f")
    assert client.call(*request_.split()) == reply
    assert client.error("HIMPORT", "SET", "k", "s", 1, 2) == NO_FIELDSET


def test_a_transaction_uses_the_fieldsets_of_the_moment(client: Any) -> None:
    for request in ("MULTI", "HIMPORT SET a s 1 2", "HIMPORT PREPARE s f", "HIMPORT SET b s 3", "EXEC"):
        client.call(*request.split())
    assert [client.call("HKEYS", key) for key in "ab"] == [[b"name", b""], [b"f"]]


def test_scripts_cannot_use_it(client: Any) -> None:
    script = "return redis.call('HIMPORT', 'SET', KEYS[1], 's', 1, 2)"
    assert "not allowed from script" in client.error("EVAL", script, 1, "k")
