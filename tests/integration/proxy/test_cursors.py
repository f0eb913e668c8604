"""Cursors survive clients that keep them in a double, and print that as Lua does."""

from __future__ import annotations

import pytest

NAMES = sorted(b"{c}%d" % number for number in range(5000))
PAIRS = [arg for name in NAMES for arg in (name, 1)]


def scan(client, *request, cursor=b"0", count=50):
    found = []
    while True:
        cursor, more = client.ask(*request, cursor, "COUNT", count)
        assert b"%.14g" % float(cursor) == cursor
        found += more
        if cursor == b"0":
            return sorted(found)


@pytest.mark.parametrize("count", [3, 2000])
def test_scan_on_a_single_node(start_single, count):
    client = start_single()()
    client.ask("MSET", *PAIRS)
    assert scan(client, "SCAN", count=count) == NAMES


def test_scan_on_an_ordinary_port(cluster):
    client = cluster.direct(1)
    client.ask("MSET", *PAIRS)
    assert scan(client, "SCAN") == NAMES


@pytest.mark.parametrize("database", [0, 1])
def test_scan_on_a_proxy_port(cluster, database):
    names = sorted(b"{c}%d" % number for number in range(40_000))
    client = cluster.connect(0, ("SELECT", database), ("MSET", *[arg for name in names for arg in (name, 1)]))
    assert scan(client, "SCAN", count=500) == names


def test_a_cursor_with_another_checksum_restarts_its_slot(cluster):
    client, cursor, found = cluster.connect(0, ("MSET", *PAIRS)), b"0", []
    while not found:
        cursor, found = client.ask("SCAN", cursor)
    assert scan(client, "SCAN", cursor=cursor) == sorted(set(NAMES) - set(found))
    assert scan(client, "SCAN", cursor=int(cursor) + (25 << 30)) == NAMES


def test_scans_of_collections(cluster):
    client = cluster.connect(0, ("HSET", "h", *PAIRS), ("SADD", "s", *NAMES), ("ZADD", "z", *PAIRS[::-1]))
    for request in (("HSCAN", "h"), ("SSCAN", "s"), ("ZSCAN", "z")):
        assert [name for name in scan(client, *request) if name != b"1"] == NAMES


def test_cursors_of_aggregations(start_single):
    client = start_single()()
    client.pipeline(
        ("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC"), ("HSET", "a", "n", 1), ("HSET", "b", "n", 2)
    )
    for _ in range(20):
        _, cursor = client.ask("FT.AGGREGATE", "i", "*", "LOAD", 1, "n", "WITHCURSOR", "COUNT", 1)
        assert client.ask("FT.CURSOR", "DEL", "i", b"%.14g" % cursor) == b"OK"
