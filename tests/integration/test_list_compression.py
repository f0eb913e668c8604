"""Lists that fit only compressed still fit in a copy after list-compress-depth is set to 0."""

from __future__ import annotations

import pytest
from redis import Redis

from shoal.testing import Node
from waiting import wait_until

CACHE = {"maxmemory": "8mb", "maxmemory-policy": "allkeys-lru", "repl-diskless-sync-delay": 0}
COUNT, PLAIN_BYTES = 20, 1_000_000


def push(node: Node, key: int | str) -> None:
    node.call("RPUSH", key, *[bytes(1000)] * 1000)


def fill(node: Node) -> None:
    node.call("CONFIG", "SET", "list-compress-depth", 1)
    for key in range(COUNT):
        push(node, key)
    node.call("CONFIG", "SET", "list-compress-depth", 0)


def assert_complete(node: Node) -> None:
    push(node, "new")
    assert node.call("MEMORY", "USAGE", "new") > PLAIN_BYTES
    node.call("DEL", "new")
    assert node.call("DBSIZE") == COUNT
    assert all(node.call("MEMORY", "USAGE", key) < PLAIN_BYTES / 4 for key in range(COUNT))


def test_restarts_and_reloads_compress_them() -> None:
    with Node(config=CACHE | {"enable-debug-command": "yes"}) as node:
        fill(node)
        for _ in range(2):
            node.call("SAVE")
            node.restart()
            assert_complete(node)
        node.call("DEBUG", "RELOAD")
        assert_complete(node)


@pytest.mark.parametrize("preamble", ["yes", "no"])
def test_an_aof_compresses_them(preamble: str) -> None:
    files = {"appendonly": "yes", "aof-use-rdb-preamble": preamble}
    with Node(config=CACHE | files) as node, Redis(port=node.port, socket_timeout=60) as client:
        fill(node)
        node.restart()
        assert_complete(node)
        client.bgrewriteaof()
        wait_until(lambda: client.info()["aof_base_size"] > 10_000)
        node.restart()
        assert_complete(node)


@pytest.mark.parametrize("way", ["disabled", "swapdb"])
def test_a_sync_compresses_them(way: str) -> None:
    with Node(config=CACHE) as primary, Node(config=CACHE | {"repl-diskless-load": way}) as replica:
        fill(primary)
        with Redis(port=replica.port, socket_timeout=60) as client:
            client.replicaof("127.0.0.1", primary.port)
            wait_until(lambda: client.info()["master_link_status"] == "up")
            client.replicaof("NO", "ONE")
        assert_complete(replica)


def test_they_load_plain_once_they_fit() -> None:
    with Node(config=CACHE) as node, Redis(port=node.port, socket_timeout=60) as client:
        fill(node)
        for key in range(1, COUNT):
            client.copy(key, "copy", replace=True)
            for at in range(0, 1000, 50):
                client.lset(key, at, "short")
            client.ltrim(key, 300, -1)
            client.lrem(key, 0, bytes(1000))
        wait_until(lambda: not client.info()["lazyfree_pending_objects"])
        client.save()
        node.restart()
        assert node.call("MEMORY", "USAGE", 0) > PLAIN_BYTES


@pytest.mark.parametrize("has_base", [False, True])
def test_a_short_aof_compresses_its_copies_of_them(has_base: bool) -> None:
    with (
        Node(config=CACHE | {"appendonly": "yes"}) as node,
        Redis(port=node.port, socket_timeout=60) as client,
    ):

        def rewrite() -> None:
            client.bgrewriteaof()
            wait_until(lambda: not client.info()["aof_rewrite_in_progress"])

        client.config_set("list-compress-depth", 1)
        push(node, 0)
        if has_base:
            rewrite()
        for key in range(1, COUNT):
            client.copy(0, key)
        node.restart()
        assert_complete(node)
        client.delete(*range(1, COUNT))
        wait_until(lambda: not client.info()["lazyfree_pending_objects"])
        rewrite()
        node.restart()
        assert node.call("MEMORY", "USAGE", 0) > PLAIN_BYTES
