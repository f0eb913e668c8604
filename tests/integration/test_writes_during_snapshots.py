"""Writes to large values on real connections, while rdb-key-save-delay holds a snapshot open."""

from __future__ import annotations

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from shoal.testing import Cluster, Node
from waiting import wait_until

pytestmark = pytest.mark.extended

LENGTH = 5000
KEYS = [f"list:{number}" for number in range(12)]


def fill(client):
    for key in KEYS:
        client.rpush(key, *range(LENGTH))


def begin_save(node):
    node.call("CONFIG", "SET", "rdb-key-save-delay", 1_000_000_000)
    node.call("BGSAVE")


def end_save(node):
    node.call("CONFIG", "SET", "rdb-key-save-delay", 0)
    wait_until(lambda: b"rdb_bgsave_in_progress:0" in node.call("INFO", "persistence"))
    assert b"rdb_last_bgsave_status:ok" in node.call("INFO", "persistence")


def push_in_every_way(client):
    def in_pipeline(keys, *, transaction):
        pipeline = client.pipeline(transaction=transaction)
        for key in keys:
            pipeline.llen(key).rpush(key, "new").llen(key)
        assert pipeline.execute() == [LENGTH, LENGTH + 1, LENGTH + 1] * len(keys)

    with ThreadPoolExecutor(3) as pool:
        jobs = [
            pool.submit(in_pipeline, KEYS[:5], transaction=True),
            pool.submit(in_pipeline, KEYS[5:10], transaction=False),
            pool.submit(client.eval, "return redis.call('RPUSH', KEYS[1], 'new')", 1, KEYS[10]),
        ]
    for job in jobs:
        job.result()
    with socket.create_connection(("127.0.0.1", client.get_connection_kwargs()["port"])) as hangs_up:
        hangs_up.sendall(f"RPUSH {KEYS[11]} new\r\n".encode())
    wait_until(lambda: {client.llen(key) for key in KEYS} == {LENGTH + 1})


@pytest.mark.parametrize("workers", [1, 2])
def test_the_writes_run_and_the_file_has_none_of_them(workers):
    with (
        Node(config={"worker-threads": workers}) as node,
        redis.Redis.from_url(node.url, socket_timeout=60) as client,
    ):
        fill(client)
        begin_save(node)
        push_in_every_way(client)
        end_save(node)
        node.call("DEBUG", "RELOAD", "NOSAVE")
        assert {client.llen(key) for key in KEYS} == {LENGTH}


def test_info_names_the_snapshot_as_the_reason_why_waiting_writes_stop_the_workers():
    with (
        Node(config={"worker-threads": 2}) as node,
        redis.Redis.from_url(node.url, socket_timeout=60) as client,
    ):

        def has_a_worker_passed_on_a_write():  # a busy main thread reads their connections itself
            client.flushall()
            fill(client)
            begin_save(node)
            push_in_every_way(client)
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
        push_in_every_way(client)
        wait_until(are_replicas_current)
        for node in cluster.nodes:
            end_save(node)
