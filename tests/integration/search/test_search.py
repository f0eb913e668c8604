"""FT.SEARCH through a client: what the model of test_search_model.py does not cover."""

import json
import struct
from typing import Any

import pytest

from waiting import wait_until

pytestmark = pytest.mark.quick


@pytest.fixture
def client(shared_node: Any) -> Any:
    client = shared_node.connect()
    client.call("FLUSHALL")
    return client


def create(client: Any, definition: str) -> None:
    assert client.call("FT.CREATE", "i", *definition.split()) == b"OK"


def found(client: Any, query: Any, *options: Any) -> list[bytes]:
    count, *keys = client.call("FT.SEARCH", "i", query, "NOCONTENT", "DIALECT", 2, *options)
    assert count == len(keys)
    return keys


def test_keys_that_come_and_go_in_other_ways(client: Any) -> None:
    create(client, "SCHEMA t TAG")
    client.call("EVAL", "redis.call('HSET', KEYS[1], 't', 'x')", 1, "a")
    client.call("RESTORE", "b", 0, client.call("DUMP", "a"))
    assert found(client, "@t:{x}") == [b"a", b"b"]
    client.call("MOVE", "a", 1)
    assert found(client, "@t:{x}") == [b"b"]
    client.call("SWAPDB", 0, 1)
    assert found(client, "@t:{x}") == [b"a"]


def test_evicted_keys_leave_the_index(client: Any) -> None:
    create(client, "SCHEMA t TAG")
    client.call("HSET", "stays", "t", "x")
    client.call("HSET", "goes", "t", "x")
    client.call("EXPIRE", "goes", 10_000)
    client.call("CONFIG", "SET", "maxmemory-policy", "volatile-ttl", "maxmemory", 1)
    try:
        wait_until(lambda: not client.call("EXISTS", "goes"))
        assert found(client, "@t:{x}") == [b"stays"]
    finally:
        client.call("CONFIG", "SET", "maxmemory-policy", "noeviction", "maxmemory", 0)


def test_the_first_query_waits_for_existing_keys(client: Any) -> None:
    client.call("EVAL", "for n = 1, 5000 do redis.call('HSET', 'k' .. n, 'n', n) end", 0)
    create(client, "SCHEMA n NUMERIC")
    assert client.call("FT.SEARCH", "i", "*", "LIMIT", 0, 0, "TIMEOUT", 0) == [5000]
    page = client.call(
        "FT.SEARCH", "i", "*", "NOCONTENT", "SORTBY", "n", "DESC", "LIMIT", 1000, 3000, "TIMEOUT", 0
    )
    assert page == [5000, *[b"k%d" % number for number in range(4000, 1000, -1)]]


def test_score_language_and_payload_of_a_document(client: Any) -> None:
    create(client, "SCORE 0.5 SCORE_FIELD s LANGUAGE_FIELD l PAYLOAD_FIELD p SCHEMA t TEXT")
    client.call("HSET", "a", "t", "Häuser", "l", "German", "s", "0.75", "p", "extra")
    client.call("HSET", "b", "t", "haus", "l", "klingon", "s", "high")
    options = "LANGUAGE", "german", "SCORER", "DOCSCORE", "WITHSCORES", "WITHPAYLOADS"
    reply = client.call("FT.SEARCH", "i", "haus", *options)
    assert reply[:5] == [
        2,
        b"a",
        b"0.75",
        b"extra",
        [b"t", "Häuser".encode(), b"l", b"German", b"s", b"0.75"],
    ]
    assert reply[5:8] == [b"b", b"0.5", None]


@pytest.mark.parametrize(
    ("scorer", "best"), [("BM25STD.NORM", 1), ("BM25STD.TANH", 0.0668), ("TFIDF.DOCNORM", 1)]
)
def test_other_scorers(client: Any, scorer: str, best: float) -> None:
    create(client, "SCHEMA t TEXT")
    client.call("HSET", "a", "t", "tea tea")
    client.call("HSET", "b", "t", "tea pot lid tray")
    reply = client.call("FT.SEARCH", "i", "tea", "NOCONTENT", "WITHSCORES", "SCORER", scorer)
    assert reply[1::2] == [b"a", b"b"]
    assert float(reply[2]) == pytest.approx(best, abs=0.003)


def test_several_values_in_a_json_document(client: Any) -> None:
    vector = "$.parts[*].v AS v VECTOR HNSW 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
    create(client, f"ON JSON SCHEMA $.n AS n NUMERIC $.t AS t TEXT $.g AS g TAG {vector}")
    for key, numbers in (("a", [1, 1, 9]), ("b", [4, 5])):
        parts = [{"v": [number]} for number in numbers]
        client.call(
            "JSON.SET", key, "$", json.dumps({"n": numbers, "t": ["red", "pot"], "g": "x", "parts": parts})
        )
    assert found(client, "@g:{x} @n:[8 10]") == [b"a"]
    assert found(client, '"red pot"') == []
    nearest = "*=>[KNN 2 @v $q AS d]", "SORTBY", "d", "PARAMS", 2, "q", struct.pack("f", 8)
    assert found(client, *nearest) == [b"a", b"b"]
    client.call("JSON.ARRPOP", "a", "$.parts")
    assert found(client, *nearest) == [b"b", b"a"]


def test_text_sorts_by_its_bytes_in_both_directions(client: Any) -> None:
    create(client, "SCHEMA t TAG")
    texts = [b"", b"a", b"a\0", b"a\0\0", b"a\1", b"b", b"\xff"]
    for number, text in enumerate(texts):
        client.call("HSET", number, "t", text)
    keys = [b"%d" % number for number in range(len(texts))]
    assert found(client, "*", "SORTBY", "t") == keys
    assert found(client, "*", "SORTBY", "t", "DESC") == keys[::-1]


def test_a_user_must_be_allowed_to_read_every_key_of_the_index(client: Any, shared_node: Any) -> None:
    create(client, "PREFIX 2 a: b: SCHEMA t TAG")
    limited = shared_node.connect()
    for patterns, is_allowed in (
        ("~a:*", False),
        ("~a:* ~b:?", False),
        ("~a:* %W~b:*", False),
        ("~[ab]:*", True),
    ):
        client.call("ACL", "SETUSER", "limited", "reset", "on", "nopass", "+@search", *patterns.split())
        limited.call("AUTH", "limited", "any")
        reply = limited.call("FT.SEARCH", "i", "*")
        assert reply == [0] if is_allowed else str(reply).startswith("NOPERM")
