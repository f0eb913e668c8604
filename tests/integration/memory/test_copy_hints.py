"""Copies share the templates of their originals."""

import pytest

from shared_names import LISTS, fill_rare_lists, sharing_count
from shoal.testing import Node
from waiting import wait_until

pytestmark = pytest.mark.cache_mode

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
