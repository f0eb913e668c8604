"""An index takes memory for its documents, and little besides, also while it scans the keys."""

from __future__ import annotations

import pytest
import redis

from connections import shut_down
from waiting import wait_until

pytestmark = pytest.mark.extended

INDEXES, KEYS = 40, 3000
SCHEMA = "t TEXT g TAG n NUMERIC v VECTOR HNSW 6 TYPE FLOAT32 DIM 4 DISTANCE_METRIC L2"
CACHE = ("--maxmemory-policy", "allkeys-lru", "--repl-diskless-sync-delay", "0", "--save", "")
INDEX_BYTES_MAX = 160 << 10


def connect(node):
    return redis.Redis(port=node.port, protocol=2, socket_timeout=60)


def for_each_index(client, line):
    with client.pipeline() as transaction:
        for number in range(INDEXES):
            transaction.execute_command(*line.format(number).split())
        return transaction.execute()


def assert_complete(client):
    wait_until(lambda: not client.info("search", "stats")["search_number_of_active_indexes_indexing"])
    info = client.info("search", "stats")
    assert (info["evicted_keys"], info["search_total_num_docs_in_indexes"]) == (0, KEYS)


@pytest.mark.parametrize("event", ["create", "alter", "restart", "full sync"])
def test_scans_of_many_indexes_evict_nothing(ready_node, event):
    node = ready_node(*CACHE)
    with connect(node) as client:
        with client.pipeline() as transaction:
            for number in range(KEYS):
                fields = {"t": f"running {number}", "g": "a", "n": number, "v": b"%16d" % number}
                transaction.hset(f"{number % INDEXES}:{number:0100}", mapping=fields)
            transaction.execute()
        client.execute_command("FT.CREATE", "first", "PREFIX", 1, "none", "SCHEMA", *SCHEMA.split())
        limit = client.info("memory")["used_memory"] + INDEXES * INDEX_BYTES_MAX
        if event == "create":
            client.config_set("maxmemory", limit)
        for_each_index(client, "FT.CREATE i{0} PREFIX 1 {0}: SCHEMA " + SCHEMA)
        if event == "alter":
            assert_complete(client)
            client.config_set("maxmemory", limit)
            for_each_index(client, "FT.ALTER i{0} SCHEMA ADD added TAG")
        elif event == "restart":
            shut_down(client, save=True)
            assert node.exit_status() == 0
            node = ready_node(*CACHE, "--maxmemory", str(limit), "--dir", str(node.directory))
        elif event == "full sync":
            follow = ("--replicaof", "127.0.0.1", str(node.port), "--replica-ignore-maxmemory", "no")
            node = ready_node(*CACHE, "--maxmemory", str(limit), *follow)
    with connect(node) as client:
        wait_until(lambda: client.info("replication").get("master_link_status", "up") == "up")
        wait_until(lambda: not client.info("persistence")["loading"])
        assert_complete(client)
