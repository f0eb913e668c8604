"""WITHCURSOR and FT.CURSOR."""

import pytest

ROWS = [[b"n", b"%d" % number] for number in range(7)]
REQUEST = ("FT.AGGREGATE", "i", "*", "LOAD", 1, "@n", "WITHCURSOR", "COUNT", 2)


@pytest.fixture(autouse=True)
def documents(client):
    client.call("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC")
    for number, row in enumerate(ROWS):
        client.call("HSET", number, *row)


def test_a_page_leaves_out_what_no_longer_matches(client, new_client):
    first, cursor = client.call(*REQUEST[:2], "@n:[0 9]", *REQUEST[3:])
    client.call("DEL", 2)
    client.call("HSET", 3, "n", 10)
    second, same = new_client().call("FT.CURSOR", "READ", "i", cursor)
    last, end = client.call("FT.CURSOR", "READ", "i", cursor, "COUNT", 3)
    assert (first[1:], second[1:], last[1:], same, end) == (ROWS[:2], ROWS[4:6], ROWS[6:], cursor, 0)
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


@pytest.mark.parametrize(
    "steps",
    [
        "", "LIMIT 1 5", "LIMIT 4 9", "LIMIT 0 0", "LIMIT 0 6", "FILTER @n!=3 APPLY @n*2 AS m",
        "SORTBY 2 @n DESC",
        "SORTBY 2 @n DESC MAX 5 APPLY @n%3 AS m SORTBY 1 @m LIMIT 1 3", "GROUPBY 1 @n", "ADDSCORES",
    ],
)  # fmt: skip
def test_the_pages_add_up_to_the_whole_result(client, monkeypatch, steps):
    monkeypatch.setattr("node.search.aggregation.aggregating.WINDOW_KEYS", 3)
    request = ("FT.AGGREGATE", "i", "*", "WITHCOUNT", "LOAD", "*", *steps.split())
    whole = client.call(*request)
    for count in (1, 2, 3, 7, 100):
        reply, cursor = client.call(*request, "WITHCURSOR", "COUNT", count)
        while cursor:
            page, cursor = client.call("FT.CURSOR", "READ", "i", cursor)
            reply += page[1:]
        assert reply == whole


def test_a_page_that_is_too_large_can_be_read_in_smaller_ones(client):
    for number in range(7):
        client.call("HSET", number, "text", "x" * 300_000)
    client.call("CONFIG", "SET", "search-max-query-memory", "3mb")
    _, cursor = client.call(*REQUEST, "LOAD", "*")
    assert "memory" in client.error("FT.CURSOR", "READ", "i", cursor, "COUNT", 5)
    [_, row], _ = client.call("FT.CURSOR", "READ", "i", cursor, "COUNT", 1)
    assert row[row.index(b"n") + 1] == b"2"


@pytest.mark.parametrize("option", [(), ("MAXIDLE", 900_000)])
def test_the_idle_time_is_limited(client, node, option):
    client.call("CONFIG", "SET", "search-cursor-max-idle", 2**63 - 1)
    _, kept = client.call(*REQUEST, *option)
    client.call("CONFIG", "SET", "search-cursor-max-idle", 1000)
    _, closed = client.call(*REQUEST, *option)
    node.timers.run_due(node.clock.steady_ms + 1001)
    assert client.error("FT.CURSOR", "DEL", "i", closed) == "Cursor does not exist"
    node.timers.run_due(node.clock.steady_ms + 600_000)
    assert client.call("FT.CURSOR", "DEL", "i", kept) == b"OK"


def test_the_count_of_a_limit_is_limited(client):
    assert client.call(*REQUEST, "LIMIT", 0, 2**40)
    client.call("CONFIG", "SET", "search-max-aggregate-results", 3)
    assert client.call(*REQUEST, "LIMIT", 2, 3)
    assert client.error(*REQUEST, "LIMIT", 0, 4) == "LIMIT exceeds maximum of 3"
    client.call("FT.CONFIG", "SET", "MAXAGGREGATERESULTS", -1)
    assert client.call(*REQUEST, "LIMIT", 0, 4)


def test_the_cursors_of_each_index_are_limited(client):
    client.call("CONFIG", "SET", "search-index-cursor-limit", 1)
    client.call("FT.CREATE", "j", "SCHEMA", "n", "NUMERIC")
    assert client.call("FT.AGGREGATE", "j", *REQUEST[2:])[1]
    _, cursor = client.call(*REQUEST)
    assert "Too many cursors" in client.error(*REQUEST)
    client.call("FT.CURSOR", "DEL", "i", cursor)
    assert client.call(*REQUEST)[1]
