"""The memory that serves a read or a deletion evicts no keys, during the request or after it."""

import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from redis import OutOfMemoryError, Redis

from shoal.testing import Cluster, Node
from waiting import wait_until

pytestmark = pytest.mark.cache_mode


@pytest.fixture
def client() -> Iterator[Redis]:
    config = {"maxmemory-policy": "allkeys-random", "worker-threads": 2}
    with Node(config=config) as node, Redis(port=node.port, socket_timeout=60) as client:
        client.eval("for _ = 1, 50 do redis.call('RPUSH', KEYS[1], ARGV[1]) end", 1, "pages", bytes(100_000))
        yield client


def measured_bytes(client: Redis) -> int:
    client.config_set("maxmemory", 0)
    client.config_set("maxmemory", "1gb")
    return client.info()["used_memory"]


def nearly_fill(client: Redis) -> None:
    client.config_set("maxmemory", measured_bytes(client) + (1 << 20))


def test_the_last_reply_that_a_script_has_read(client: Redis) -> None:
    nearly_fill(client)
    assert client.eval_ro("return #redis.call('LRANGE', KEYS[1], 0, -1)", 1, "pages") == 50
    assert client.info()["evicted_keys"] == 0


def test_many_arguments(client: Redis) -> None:
    nearly_fill(client)
    assert client.delete(*"k" * 40_000) == 0
    assert client.info()["evicted_keys"] == 0


def test_a_reply_that_another_worker_holds(client: Redis) -> None:
    script = "redis.call('LRANGE', KEYS[1], 0, -1) for _ = 1, 3e6 do end"
    with client.client() as reader, ThreadPoolExecutor() as pool:
        nearly_fill(client)
        running = pool.submit(lambda: [reader.eval_ro(script, 1, "pages") for _ in range(3)])
        while not running.done():
            client.exists("other")
        running.result()
    assert client.info()["evicted_keys"] == 0


def assert_a_write_evicts_nothing(client: Redis) -> None:
    client.set("other", 1)
    assert client.info()["evicted_keys"] == 0


@pytest.mark.slow
def test_the_intermediate_result_of_another_worker(client: Redis) -> None:
    client.eval("for i = 1, 2e5 do redis.call('ZADD', KEYS[1], i, 'member'..i) end", 1, "scores")
    script = "return #redis.call('ZUNION', 2, KEYS[1], KEYS[1])"
    with client.client() as reader, ThreadPoolExecutor() as pool:
        nearly_fill(client)
        running = pool.submit(lambda: [reader.eval_ro(script, 1, "scores") for _ in range(3)])
        while not running.done():
            client.set("other", 1)
        running.result()
    assert_a_write_evicts_nothing(client)


@pytest.mark.slow
@pytest.mark.parametrize("encode", ["cjson.encode", "cmsgpack.pack"])
def test_the_text_that_another_worker_encodes(client: Redis, encode: str) -> None:
    script = f"{encode}(redis.call('LRANGE', KEYS[1], 0, 19)) for _ = 1, 3e6 do end"
    with client.client() as reader, ThreadPoolExecutor() as pool:
        nearly_fill(client)
        running = pool.submit(lambda: [reader.eval(script, 1, "pages") for _ in range(8)])
        while not running.done():
            client.set("other", 1)
        running.result()
    assert_a_write_evicts_nothing(client)
    wait_until(lambda: not client.info()["mem_not_counted_for_evict"], "the text is freed")


@pytest.mark.parametrize(
    "requests",
    [
        b"*9999\r\n$3\r\nDEL\r\n" + b"$999\r\n%0999d\r\n" % 0 * 4000,
        b"MULTI\r\n" + b"DEL %0999d\r\n" % 0 * 4000,
        b"MULTI\r\nDEL %04085d\r\n" % 0 + b"DEL %0999d\r\n" % 0 * 4000,
    ],
    ids=["arriving", "queued", "longer once queued"],
)
def test_a_long_deletion_before_it_runs(client: Redis, requests: bytes) -> None:
    nearly_fill(client)
    with socket.create_connection(("127.0.0.1", client.info()["tcp_port"]), 60) as other:
        other.sendall(requests)
        wait_until(lambda: any(int(each["tot-mem"]) > 3_900_000 for each in client.client_list()))
        assert_a_write_evicts_nothing(client)


def test_the_deletions_that_another_worker_has_yet_to_log(client: Redis) -> None:
    client.config_set("appendonly", "yes", "auto-aof-rewrite-percentage", 0)
    wait_until(lambda: not any(map(client.info().get, ["aof_rewrite_in_progress", "aof_rewrite_scheduled"])))
    script = "for i = 1, 500 do redis.call('SREM', KEYS[1], i, ARGV[1]) end for _ = 1, 3e6 do end"
    with client.client() as other, ThreadPoolExecutor() as pool:
        nearly_fill(client)
        for _ in range(4):
            client.sadd("set", *range(500))
            running = pool.submit(other.eval, script, 1, "set", bytes(10_000))
            while not running.done():
                client.set("other", 1)
            running.result()
    assert_a_write_evicts_nothing(client)


@pytest.mark.parametrize(
    "request_text", ['VSETATTR v {0} "{1}"', "RENAME {0} {0}{1}", "SCRIPT LOAD --{0}{1}"]
)
def test_data_from_commands_that_a_full_node_accepts_evicts(client: Redis, request_text: str) -> None:
    client.config_set("maxmemory-policy", "volatile-random")
    client.expire("pages", 9999)
    client.eval("for i = 0, 29 do redis.call('SET', i, 1) redis.call('VADD', 'v', 'VALUES', 1, 1, i) end", 0)
    nearly_fill(client)
    for number in range(30):
        client.execute_command(*request_text.format(number, "x" * 100_000).split())
    assert not client.exists("pages")


def test_only_a_write_evicts_for_memory_that_reads_keep(client: Redis) -> None:
    nearly_fill(client)
    with client.pipeline() as watcher:
        watcher.watch(*range(30_000))
        client.delete("other")
        wait_until(lambda: client.info()["current_eviction_exceeded_time"] or not client.dbsize())
        assert client.exists("pages")
        client.set("other", 1)
        assert not client.exists("pages")


@pytest.mark.parametrize("count", [1, 4000])
def test_a_long_write_needs_room_beforehand(client: Redis, count: int) -> None:
    nearly_fill(client)
    client.config_set("maxmemory-policy", "noeviction")
    pipeline = client.pipeline(transaction=count > 1)
    for number in range(count):
        pipeline.set(number, bytes(4_000_000 // count))
    with pytest.raises(OutOfMemoryError):
        pipeline.execute()
    assert client.set("other", 1)
    assert client.dbsize() == 2


def test_a_paused_script_needs_no_room_but_a_paused_write_does(client: Redis) -> None:
    nearly_fill(client)
    with ThreadPoolExecutor() as pool:
        client.client_pause(120_000, all=False)
        script = pool.submit(client.eval, "return #ARGV[1]", 0, bytes(3 << 20))
        wait_until(lambda: client.info()["blocked_clients"])
        client.client_unpause()
        assert script.result() == 3 << 20
        assert_a_write_evicts_nothing(client)
        client.config_set("maxmemory-policy", "noeviction")
        client.client_pause(120_000, all=False)
        write = pool.submit(client.set, "long", bytes(3 << 20))
        wait_until(lambda: client.info()["blocked_clients"])
        client.client_unpause()
        assert isinstance(write.exception(), OutOfMemoryError)


def test_a_full_node_refuses_a_write_just_as_a_pause_ends(client: Redis) -> None:
    client.config_set("maxmemory-policy", "noeviction", "maxmemory", 1)
    pipeline = client.pipeline(transaction=False)
    for _ in range(10):
        pipeline.client_pause(1, all=False).eval_ro("for _ = 1, 5e5 do end", 0).set("other", bytes(100_000))
        with pytest.raises(OutOfMemoryError):
            pipeline.execute()


def test_the_documentation_that_redis_cli_asks_for(client: Redis) -> None:
    client.set_response_callback("COMMAND DOCS", len)
    before = measured_bytes(client)
    client.execute_command("COMMAND DOCS")
    assert measured_bytes(client) < before + 700_000


@pytest.mark.parametrize("isolated", ["no", "yes"])
def test_many_keys_that_a_proxy_port_splits(isolated: str) -> None:
    config = {"maxmemory-policy": "allkeys-random"}
    if isolated == "no":
        config["rename-command"] = '_MULTI ""'
    with (
        Cluster(shards=2, replicas=0, proxy=True, config=config) as cluster,
        Redis(port=cluster.proxy_port, socket_timeout=60) as proxy,
    ):
        proxy.mset({f"kept:{number}": 1 for number in range(10)})
        for node in cluster.nodes:
            with Redis(port=node.port, socket_timeout=60) as client:
                client.config_set("maxmemory", measured_bytes(client) + (3 << 20))
        keys = list("ab" * 30_000)  # 420 KB, for both shards
        assert proxy.delete(*keys) == 0
        assert proxy.mget(keys) == [None] * len(keys)
        assert proxy.dbsize() == 10
