"""Memory that a snapshot is about to release costs no key and refuses no write, and it is bounded."""

import random
import struct
from collections.abc import Iterator

import pytest
from redis import Redis

from held_snapshots import HELD_US
from shoal.testing import Node
from waiting import wait_until

pytestmark = pytest.mark.cache_mode

DATA_BYTES = 30 << 20
"""The bounds leave room for a third of this in buffers that a stalled thread holds."""


@pytest.fixture(scope="module")
def node() -> Iterator[Node]:
    with Node() as node:
        yield node


@pytest.fixture
def client(node: Node) -> Iterator[Redis]:
    with Redis(port=node.port, socket_timeout=60) as client:
        yield client
        client.config_set("rdb-key-save-delay", 0, "maxmemory", 0)
        wait_until(lambda: not client.info()["rdb_bgsave_in_progress"], "the save has ended")
        assert client.info()["rdb_last_bgsave_status"] == "ok"
        client.execute_command("FLUSHALL", "SYNC")
        wait_until(lambda: client.info()["used_memory"] < DATA_BYTES // 10, "the memory is free")


def fill_and_save(client: Redis, policy: str, value_bytes: int) -> int:
    """Returns the number of keys, which fill `maxmemory`. The save stays open."""
    client.execute_command("DEBUG", "POPULATE", DATA_BYTES // value_bytes, "old", value_bytes)
    limit_bytes = wait_until(lambda: (used := client.info()["used_memory"]) > 0.9 * DATA_BYTES and used)
    client.config_set("maxmemory-policy", policy, "maxmemory", limit_bytes, "rdb-key-save-delay", HELD_US)
    client.bgsave()
    return DATA_BYTES // value_bytes


def write(client: Redis, count: int, value_bytes: int, *first: str) -> list[dict]:
    """Takes memory faster than a snapshot frees it. Returns INFO after every tenth part."""
    with client.pipeline(transaction=False) as pipeline:
        if first:
            pipeline.execute_command(*first)
        for number in range(count):
            pipeline.setrange(f"new:{number}", value_bytes - 1, "x")
            if number % (count // 10) == 0:
                pipeline.info()
        return [reply for reply in pipeline.execute() if isinstance(reply, dict)]


def most_counted_bytes(infos: list[dict]) -> int:
    return max(info["used_memory"] - info["mem_not_counted_for_evict"] for info in infos)


@pytest.mark.parametrize("value_bytes", [20_000, 1_100_000])
def test_a_cache_stays_full(client: Redis, value_bytes: int) -> None:
    count = fill_and_save(client, "allkeys-random", value_bytes)
    infos = write(client, count, value_bytes)
    assert min(info["db0"]["keys"] for info in infos) > 0.5 * count
    assert most_counted_bytes(infos) < 1.4 * infos[0]["maxmemory"]


@pytest.mark.parametrize(
    ("policy", "flush"),
    [("noeviction", "FLUSHDB"), ("allkeys-random", "FLUSHDB"), ("noeviction", "FLUSHALL")],
)
def test_a_flush_makes_room(client: Redis, policy: str, flush: str) -> None:
    count = fill_and_save(client, policy, 20_000) // 2
    infos = write(client, count, 20_000, flush, "SYNC")
    assert client.dbsize() == count
    assert most_counted_bytes(infos) < 1.4 * infos[0]["maxmemory"]


def save_nearly_full(client: Redis) -> None:
    client.bgsave()
    client.config_set("maxmemory", "1gb", "maxmemory-policy", "allkeys-random")  # measures the memory
    client.config_set("maxmemory", most_counted_bytes([client.info()]) + (600 << 10))


def test_compressing_long_strings_evicts_nothing() -> None:
    with Node() as node, Redis(port=node.port, socket_timeout=60) as client:
        for number in range(20):
            client.set(number, random.randbytes(1_000_000))
        client.config_set("rdb-key-save-delay", HELD_US)
        save_nearly_full(client)
        client.config_set("rdb-key-save-delay", 0)
        wait_until(lambda: not client.info()["rdb_bgsave_in_progress"], "the save has ended")
        assert client.dbsize() == 20


@pytest.mark.slow
def test_deleting_from_a_vector_graph_evicts_nothing() -> None:
    """The snapshot keeps the old links of each vector's neighbours."""
    field = "v VECTOR HNSW 8 TYPE FLOAT32 DIM 4 DISTANCE_METRIC L2 EF_CONSTRUCTION 32"
    rng = random.Random(1)
    with (
        Node(config={"rdb-key-save-delay": HELD_US}) as node,
        Redis(port=node.port, socket_timeout=60) as client,
    ):
        node.call("FT.CREATE", "index", "SCHEMA", *field.split())
        for number in range(8000):
            client.hset(number, "v", struct.pack("4f", *(rng.random() for _ in range(4))))
        save_nearly_full(client)
        for number in range(400):
            client.delete(number)
        assert client.dbsize() == 7600


def test_deleting_from_a_large_json_document_evicts_nothing() -> None:
    """The snapshot collects up to a megabyte of its text, to compress it."""
    with (
        Node(config={"rdb-key-save-delay": HELD_US}) as node,
        Redis(port=node.port, socket_timeout=60) as client,
    ):
        client.json().set("document", "$", ["x" * 1000] * 1000)
        save_nearly_full(client)
        client.json().delete("document", "$[0]")
        assert client.json().arrlen("document") == 999
