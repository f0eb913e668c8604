"""Writes to large values on real connections, while rdb-key-save-delay holds a snapshot open."""

import random
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
import redis

from random_commands import large_collections
from shoal.testing import Cluster, Node
from waiting import wait_until

LENGTH = 200_000
KEYS = [f"string:{number}" for number in range(12)]


def fill(client):
    for key in KEYS:
        client.set(key, b"x" * LENGTH)


def begin_save(node):
    node.call("CONFIG", "SET", "rdb-key-save-delay", 1_000_000_000)
    node.call("BGSAVE")


def end_save(node):
    node.call("CONFIG", "SET", "rdb-key-save-delay", 0)
    wait_until(lambda: b"rdb_bgsave_in_progress:0" in node.call("INFO", "persistence"))
    assert b"rdb_last_bgsave_status:ok" in node.call("INFO", "persistence")


def append_in_every_way(client):
    def in_pipeline(keys, *, transaction):
        pipeline = client.pipeline(transaction=transaction)
        for key in keys:
            pipeline.strlen(key).append(key, "y").strlen(key)
        assert pipeline.execute() == [LENGTH, LENGTH + 1, LENGTH + 1] * len(keys)

    with ThreadPoolExecutor(3) as pool:
        jobs = [
            pool.submit(in_pipeline, KEYS[:5], transaction=True),
            pool.submit(in_pipeline, KEYS[5:10], transaction=False),
            pool.submit(client.eval, "return redis.call('APPEND', KEYS[1], 'y')", 1, KEYS[10]),
        ]
    for job in jobs:
        job.result()
    with socket.create_connection(("127.0.0.1", client.get_connection_kwargs()["port"])) as hangs_up:
        hangs_up.sendall(f"APPEND {KEYS[11]} y\r\n".encode())
    wait_until(lambda: {client.strlen(key) for key in KEYS} == {LENGTH + 1})


@pytest.mark.parametrize("workers", [1, 2])
def test_the_writes_run_and_the_file_has_none_of_them(workers):
    with (
        Node(config={"worker-threads": workers}) as node,
        redis.Redis.from_url(node.url, socket_timeout=60) as client,
    ):
        fill(client)
        begin_save(node)
        append_in_every_way(client)
        end_save(node)
        node.call("DEBUG", "RELOAD", "NOSAVE")
        assert {client.strlen(key) for key in KEYS} == {LENGTH}


def test_workers_change_large_collections_side_by_side():
    def change(key):
        rng = random.Random(key)
        for _ in range(20):
            with suppress(redis.ResponseError):  # RENAME of a missing key
                client.execute_command(*large_collections.changed(rng, key)[0])

    with (
        Node(config={"worker-threads": 4, "busy-reply-threshold": 600_000}) as node,
        redis.Redis.from_url(node.url, socket_timeout=60) as client,
        ThreadPoolExecutor(5) as pool,
    ):
        for key in large_collections.CHANGES:
            for request in large_collections.created(key):
                node.call(*request)
        digest = node.call("DEBUG", "DIGEST")
        begin_save(node)
        list(pool.map(change, large_collections.CHANGES))
        end_save(node)
        assert node.call("DEBUG", "DIGEST") != digest
        node.call("DEBUG", "RELOAD", "NOSAVE")
        assert node.call("DEBUG", "DIGEST") == digest


def test_the_old_parts_of_a_large_hash_evict_nothing_and_are_freed():
    def write_fields(letter):
        for start in range(0, 4000, 20):
            client.hset("hash", mapping=dict.fromkeys(range(start, start + 20), letter * 2000))

    with Node() as node, redis.Redis.from_url(node.url, socket_timeout=60) as client:
        write_fields("a")
        limit_bytes = client.info()["used_memory"] + (4 << 20)
        node.call("CONFIG", "SET", "maxmemory", limit_bytes, "maxmemory-policy", "allkeys-random")
        begin_save(node)
        write_fields("b")
        assert client.info()["current_cow_size"] > 4000 * 2000
        end_save(node)
        wait_until(lambda: client.info()["used_memory"] < limit_bytes)
        assert (client.hlen("hash"), client.info()["evicted_keys"]) == (4000, 0)


def test_info_names_the_snapshot_as_the_reason_why_waiting_writes_stop_the_workers():
    with (
        Node(config={"worker-threads": 2}) as node,
        redis.Redis.from_url(node.url, socket_timeout=60) as client,
    ):

        def has_a_worker_passed_on_a_write():  # a busy main thread reads their connections itself
            client.flushall()
            fill(client)
            begin_save(node)
            append_in_every_way(client)
            end_save(node)
            threads = client.info("threads")
            assert threads["exclusive_usec_mode"] == 0
            return threads["exclusive_usec_snapshot"] > 0

        client.config_resetstat()
        wait_until(has_a_worker_passed_on_a_write)


def test_no_waiting_write_is_acknowledged_after_the_final_save():
    with Node() as node, socket.create_connection(("127.0.0.1", node.port), 60) as writer:
        size = node.call("SETRANGE", "large", 50_000_000, "x")
        begin_save(node)
        writer.sendall(b"PING\r\nAPPEND large x\r\n")
        assert writer.recv(7) == b"+PONG\r\n"
        with socket.create_connection(("127.0.0.1", node.port), 60) as admin:
            admin.sendall(b"SHUTDOWN SAVE\r\n")
            assert admin.recv(100) == b""
        is_acknowledged = writer.recv(100) != b""
        node.restart()
        assert node.call("STRLEN", "large") == size + is_acknowledged


def test_through_a_proxy_port_while_primaries_and_replicas_save():
    config = {"cluster-node-timeout": 60_000, "cluster-proxy-timeout": 120_000}
    with (
        Cluster(shards=2, replicas=1, proxy=True, config=config) as cluster,
        redis.Redis.from_url(cluster.proxy_url, socket_timeout=60) as client,
    ):

        def are_replicas_current():
            return len({node.call("DEBUG", "DIGEST") for node in cluster.nodes}) == 2

        fill(client)
        wait_until(are_replicas_current)
        for node in cluster.nodes:
            begin_save(node)
        append_in_every_way(client)
        wait_until(are_replicas_current)
        for node in cluster.nodes:
            end_save(node)
