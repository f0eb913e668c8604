"""HIMPORT's fieldsets are their client's memory."""

import re

import pytest

from waiting import wait_until

MB = 1 << 20


def total_bytes(client) -> int:
    return int(re.findall(rb"tot-mem=(\d+)", client.call("CLIENT", "INFO"))[0])


def figure(client, name: str) -> int:
    return int(re.findall(rb"\n%b:(\d+)" % name.encode(), client.call("INFO"))[0])


def prepare(client, count: int, size_bytes: int) -> None:
    for name in range(count):
        assert client.call("HIMPORT", "PREPARE", b"%d" % name + bytes(size_bytes), bytes(size_bytes)) == b"OK"


@pytest.mark.cache_mode
@pytest.mark.parametrize(("count", "size_bytes"), [(4, MB // 4), (8000, 1)])
def test_they_evict_no_keys(ready_node, count, size_bytes):
    client = ready_node("--maxmemory-policy", "allkeys-lru").connect()
    client.call("SET", "a", 1)
    counted_bytes = figure(client, "used_memory") - figure(client, "mem_not_counted_for_evict")
    prepare(client, count, size_bytes)
    client.call("CONFIG", "SET", "maxmemory", counted_bytes + MB // 4)
    assert (client.call("SET", "b", 1), client.call("DBSIZE")) == (b"OK", 2)
    assert client.call("HIMPORT", "DISCARDALL") == count
    assert (client.call("SET", "c", 1), client.call("DBSIZE")) == (b"OK", 3)


def test_they_count_until_they_are_replaced_or_discarded(ready_node):
    client = ready_node().connect()
    for name in "aabc":
        client.call("HIMPORT", "PREPARE", name, bytes(MB))
    assert total_bytes(client) // MB == 3
    client.call("HIMPORT", "DISCARD", "a")
    assert total_bytes(client) // MB == 2
    client.call("HIMPORT", "DISCARDALL")
    assert total_bytes(client) // MB == 0


def test_their_client_is_evicted(ready_node):
    node = ready_node()
    client, admin = node.connect(), node.connect()
    prepare(client, 4, MB // 4)
    admin.call("CONFIG", "SET", "maxmemory-clients", MB)
    wait_until(lambda: figure(admin, "evicted_clients") == 1)
    assert figure(admin, "connected_clients") == 1


def test_the_query_buffer_limit_bounds_them(ready_node):
    node = ready_node("--client-query-buffer-limit", "1mb")
    client, admin = node.connect(), node.connect()
    prepare(client, 3, MB // 8)
    assert "client-query-buffer-limit" in str(client.call("HIMPORT", "PREPARE", "last", bytes(MB // 4)))
    wait_until(lambda: figure(admin, "connected_clients") == 1)
    assert figure(admin, "client_query_buffer_limit_disconnections") == 1
