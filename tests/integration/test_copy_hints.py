"""Copies share the templates of their originals, and their indexes skip the same keys."""

from __future__ import annotations

import re

import pytest
from redis import Redis

from gossip.slots import key_slot
from shared_names import LISTS, fill_rare_lists, sharing_count
from shoal.testing import Cluster, Node
from waiting import wait_until

pytestmark = pytest.mark.extended

SLOT = key_slot(b"b")
AOF = {"appendonly": "yes", "appendfsync": "no"}
CREATE = "FT.CREATE i SKIPINITIALSCAN SCHEMA t TEXT"


def send(node, lines: str) -> None:
    for line in lines.split(";"):
        node.call(*line.split())


def rewrite(node) -> None:
    node.call("BGREWRITEAOF")
    wait_until(lambda: b"aof_rewrite_in_progress:0" in node.call("INFO", "persistence"))


def sync(replica: Node, primary: Node) -> None:
    primary.call("CONFIG", "SET", "repl-diskless-sync-delay", 0)
    replica.call("REPLICAOF", "127.0.0.1", primary.port)
    wait_until(lambda: b"master_link_status:up" in replica.call("INFO", "replication"))


def indexed(node) -> set[str]:
    return {key.decode().removeprefix("{b}") for key in node.call("FT.SEARCH", "i", "*", "NOCONTENT")[1:]}


def fill_and_skip(node, count: int = 600) -> None:
    """Only `1` and `new` are indexed."""
    fill = """for key = 1, ARGV[1] do
        local words = {}
        for at = 1, 20 do words[at] = 'w' .. key .. 'x' .. at end
        redis.call('HSET', KEYS[1] .. key, 't', table.concat(words, ' '), 'other', 1)
    end"""
    node.call("EVAL", fill, 1, "{b}", count)
    send(node, CREATE + "; HSET {b}1 other 1; HSET {b}new t x")


def test_migrate_brings_templates_to_the_target_its_replica_and_their_files():
    with Node() as source, Node(config=AOF) as target, Node(config=AOF) as replica:
        sync(replica, target)
        wait_until(lambda: b"aof_rewrite_in_progress:0" in replica.call("INFO", "persistence"))
        fill_rare_lists(source)
        source.call("MIGRATE", "127.0.0.1", target.port, "", 0, 60_000, "KEYS", *source.call("KEYS", "*"))
        wait_until(lambda: replica.call("DBSIZE") == LISTS)
        for node in (replica, target):
            assert sharing_count(node) == LISTS
            node.restart()
            assert sharing_count(node) == LISTS


def test_migrate_needs_no_permission_for_hints():
    with Node() as source, Node() as target:
        fill_rare_lists(source)
        target.call("ACL", "SETUSER", "default", "-@admin")
        for key in source.call("KEYS", "*"):
            source.call("MIGRATE", "127.0.0.1", target.port, key, 0, 60_000)
        assert (source.call("DBSIZE"), target.call("DBSIZE")) == (0, LISTS)


def test_skipped_keys_evict_nothing_after_a_restart_or_a_sync():
    config = {"maxmemory": "8mb", "maxmemory-policy": "allkeys-lru"}
    with Node(config=config) as node, Node(config=config) as replica:
        fill_and_skip(node, 15_000)
        node.call("SAVE")
        node.restart()
        sync(replica, node)
        for each in (replica, node):
            assert indexed(each) == {"1", "new"}
            send(each, "REPLICAOF NO ONE; HSET {b}2 t x")
            assert (each.call("DBSIZE"), indexed(each)) == (15_001, {"1", "2", "new"})


@pytest.mark.parametrize("preamble", ["yes", "no"])
def test_an_aof_skips_the_same_keys(preamble):
    with Node(config=AOF | {"aof-use-rdb-preamble": preamble}) as node:
        fill_and_skip(node)
        node.restart()
        assert indexed(node) == {"1", "new"}
        rewrite(node)
        send(node, "RENAME {b}2 renamed; DEL {b}1; HSET {b}3 other 1; COPY {b}4 {b}4 DB 1")
        node.restart()
        assert indexed(node) == {"3", "new", "renamed"}


@pytest.mark.parametrize("event", ["FT.ALTER i SCHEMA ADD other TAG", "SWAPDB 0 1; SWAPDB 0 1"])
def test_a_later_scan_ends_the_skipping(event):
    with Node(config=AOF) as node:
        fill_and_skip(node, 3)
        send(node, event)
        wait_until(lambda: len(indexed(node)) == 4)
        node.restart()
        assert len(indexed(node)) == 4


def test_a_snapshot_has_the_keys_that_a_load_has_yet_to_index():
    with Node(config={"enable-debug-command": "yes"}) as node, Redis(port=node.port) as client:
        fill_and_skip(node)
        client.pipeline().execute_command("DEBUG", "RELOAD").execute_command("DEBUG", "RELOAD").execute()
        assert indexed(node) == {"1", "new"}


def move_atomically(source, target) -> None:
    send(source, "DEBUG SLOTMIGRATION PREVENT-PAUSE 1")
    send(source, f"CLUSTER MIGRATESLOTS SLOTSRANGE {SLOT} {SLOT} NODE {target.node_id}")
    wait_until(lambda: b"waiting-to-pause" in source.call("CLUSTER", "GETSLOTMIGRATIONS")[0])
    send(source, "HSET {b}2 other 1; RENAME {b}3 {b}renamed; DEBUG SLOTMIGRATION PREVENT-PAUSE 0")
    wait_until(lambda: b"success" in source.call("CLUSTER", "GETSLOTMIGRATIONS")[0])


def move_by_keys(source, target) -> None:
    send(source, "HSET {b}2 other 1; RENAME {b}3 {b}renamed")
    send(target, f"CLUSTER SETSLOT {SLOT} IMPORTING {source.node_id}")
    send(source, f"CLUSTER SETSLOT {SLOT} MIGRATING {target.node_id}")
    source.call("MIGRATE", "127.0.0.1", target.port, "", 0, 60_000, "KEYS", *source.call("KEYS", "*"))
    for node in (target, source):
        send(node, f"CLUSTER SETSLOT {SLOT} NODE {target.node_id}")


@pytest.mark.parametrize("move", [move_atomically, move_by_keys])
def test_a_move_skips_the_same_keys(move):
    def document_count(node) -> int:
        wait_until(lambda: b"active_indexes_indexing:0" in node.call("INFO", "search"))
        return int(re.findall(rb"num_docs_in_indexes:(\d+)", node.call("INFO", "search"))[0])

    config = AOF | {"enable-debug-command": "yes", "cluster-node-timeout": 60_000}
    with Cluster(shards=2, replicas=1, config=config) as cluster:
        source, target = cluster.primaries
        fill_and_skip(source)
        source.restart()
        cluster.settle()
        assert indexed(source) == {"1", "new"}
        move(source, target)
        cluster.settle()
        assert indexed(target) == {"1", "2", "new", "renamed"}
        for node in (*cluster.replicas_of("b"), target):
            wait_until(lambda node=node: node.call("DBSIZE") == 601 and document_count(node) == 4)
            node.restart()
            cluster.settle()
            wait_until(lambda node=node: document_count(node) == 4)
