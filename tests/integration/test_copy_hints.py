"""Copies share the templates of their originals, and have room for their entries in search indexes."""

from __future__ import annotations

from gossip.slots import key_slot
from rare_words import FILL_WITH_RARE_WORDS
from shared_names import LISTS, fill_rare_lists, sharing_count
from shoal.testing import Cluster, Node
from waiting import wait_until

AOF = {"appendonly": "yes", "appendfsync": "no"}


def sync(replica: Node, primary: Node) -> None:
    primary.call("CONFIG", "SET", "repl-diskless-sync-delay", 0)
    replica.call("REPLICAOF", "127.0.0.1", primary.port)
    wait_until(lambda: b"master_link_status:up" in replica.call("INFO", "replication"))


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


def test_an_atomic_move_needs_room_for_the_entries_of_its_documents():
    def move(tag: bytes, limit: str) -> bytes:
        slot = key_slot(tag)
        target.call("CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", "allkeys-random")
        source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.node_id)
        for node in (source, target):
            [state] = wait_until(lambda node=node: ends & {*node.call("CLUSTER", "GETSLOTMIGRATIONS")[0]})
        return state

    ends = {b"failed", b"success"}
    with Cluster(shards=2, replicas=0, config={"cluster-node-timeout": 60_000}) as cluster:
        source, target = cluster.primaries
        source.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
        source.call("EVAL", FILL_WITH_RARE_WORDS, 1, "{b}", 3000)
        source.call("EVAL", "for i = 1, 5000 do redis.call('HSET', KEYS[1] .. i, 't', 'x') end", 1, "{c}")
        assert move(b"b", "3mb") == b"failed"
        assert move(b"c", "3mb") == b"success"
        assert move(b"b", "10mb") == b"success"
        assert target.call("FT.SEARCH", "i", "*", "LIMIT", 0, 0) == [8000] == [target.call("DBSIZE")]
