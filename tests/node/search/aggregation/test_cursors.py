"""WITHCURSOR and FT.CURSOR."""

from __future__ import annotations

import pytest

ROWS = [[b"n", b"%d" % number] for number in range(7)]
REQUEST = ("FT.AGGREGATE", "i", "*", "LOAD", 1, "@n", "WITHCURSOR", "COUNT", 2)


@pytest.fixture(autouse=True)
def documents(client):
    client.call("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC")
    for number, row in enumerate(ROWS):
        client.call("HSET", number, *row)


def test_pages_are_those_of_the_first_request(client, new_client):
    first, cursor = client.call(*REQUEST)
    client.call("DEL", 3)
    second, same = new_client().call("FT.CURSOR", "READ", "i", cursor)
    last, end = client.call("FT.CURSOR", "READ", "i", cursor, "COUNT", 3)
    assert (first[1:], second[1:], last[1:], same, end) == (ROWS[:2], ROWS[2:4], ROWS[4:], cursor, 0)
    assert client.error("FT.CURSOR", "READ", "i", cursor) == f"Cursor not found, id: {cursor}"


def test_an_idle_cursor_is_closed(client, node):
    _, kept = client.call(*REQUEST)
    _, closed = client.call(*REQUEST, "MAXIDLE", "1000.0")
    node.timers.run_due(node.clock.steady_ms + 1001)
    assert client.error("FT.CURSOR", "DEL", "i", closed) == "Cursor does not exist"
    assert client.call("FT.CURSOR", "DEL", "i", kept) == b"OK"
    assert client.error("FT.CURSOR", "DEL", "i", kept) == "Cursor does not exist"


def test_a_cursor_belongs_to_its_user_index_and_protocol(client, new_client):
    _, cursor = client.call(*REQUEST)
    client.call("ACL", "SETUSER", "u", "on", ">p", "+@all", "~*")
    client.call("FT.CREATE", "j", "SCHEMA", "n", "NUMERIC")
    other = new_client()
    other.raw("HELLO", 3)
    assert "RESP2" in other.error("FT.CURSOR", "READ", "i", cursor)
    other.call("AUTH", "u", "p")
    assert "not found" in other.error("FT.CURSOR", "READ", "i", cursor)
    assert "does not exist" in other.error("FT.CURSOR", "DEL", "i", cursor)
    assert "not found" in client.error("FT.CURSOR", "READ", "j", cursor)
    assert "Unknown argument" in client.error("FT.CURSOR", "READ", "i", cursor, "COUNT", 5, "WHAT")
    assert client.call("FT.CURSOR", "READ", "i", cursor)[0][1:] == ROWS[2:4]


@pytest.mark.parametrize(("limit", "value"), [("CURSORS_MAX", 1), ("CURSORS_BYTES_MAX", 600)])
def test_cursors_are_limited(client, monkeypatch, limit, value):
    monkeypatch.setattr(f"node.search.aggregation.cursors.{limit}", value)
    _, cursor = client.call(*REQUEST)
    assert "Too many cursors" in client.error(*REQUEST)
    client.call("FT.CURSOR", "DEL", "i", cursor)
    assert client.call(*REQUEST)[1]
