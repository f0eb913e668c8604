"""string-compression: clients see the same strings, and data that fitted once fits again."""

import random
import socket
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count, pairwise

import pytest
import redis
from redis.crc import key_slot

from json_documents import document
from node.formats.rdb.value import dump_payload
from rare_words import FILL_WITH_RARE_WORDS
from seeded import slow_after
from shoal.testing import Error, Node
from waiting import wait_until

ON = {"string-compression": "yes", "enable-debug-command": "yes", "repl-backlog-size": "64kb"}
TAGS = sorted(range(800), key=lambda tag: key_slot(b"%d" % tag))


def key(number: int) -> str:
    return f"{{{TAGS[number // 50 % len(TAGS)]}}}:{number}"


def connect(server, db: int = 0) -> redis.Redis:
    return redis.Redis(port=server.port, db=db, protocol=2, socket_timeout=60)


def fill(client: redis.Redis, numbers: Iterable[int], value: Callable[[int], bytes] = document) -> None:
    numbers = list(numbers)
    for start in range(0, len(numbers), 50):
        client.mset({key(number): value(number) for number in numbers[start : start + 50]})


def fill_two_kinds(client: redis.Redis, unique_bytes: int = 0) -> None:
    """Files and moves have the kinds one after the other, so their first dictionary suits only one."""

    def value(number: int) -> bytes:
        unique = random.randbytes(unique_bytes // 2).hex().encode()
        return document(number, "user" if number > 30_000 else "order") + unique

    client.config_set("string-compression", "no")
    fill(client, range(40_000), value)
    client.config_set("string-compression", "yes")


def at_rest(client: redis.Redis) -> dict:
    """The work takes seconds of CPU, so the timeout applies to each saved megabyte."""

    def is_busy(info: dict) -> bool:
        return info.get("compression_running") or info["loading"]

    def has_advanced() -> bool:
        now = client.info()
        return not is_busy(now) or now["compression_saved_bytes"] > info["compression_saved_bytes"] + 2**20

    while is_busy(info := client.info()):
        wait_until(has_advanced, "compression advances")
    return info


def limit_to_95_percent(client: redis.Redis) -> int:
    limit_bytes = int(counted_bytes(at_rest(client)) / 0.95)
    client.config_set("maxmemory", limit_bytes, "maxmemory-policy", "allkeys-random")
    return limit_bytes


def counted_bytes(info: dict) -> int:
    return info["used_memory"] - info["mem_not_counted_for_evict"] + info.get("mem_copy_deferred", 0)


def assert_fits(client: redis.Redis, keys: int) -> None:
    client.set(key(0), document(0))
    info = at_rest(client)
    assert (client.dbsize(), info["evicted_keys"]) == (keys, 0)
    assert counted_bytes(info) <= info["maxmemory"]


def test_strings_shrink_unnoticed_and_outlast_the_directive() -> None:
    with Node(config={**ON, "string-compression": "no"}) as node:
        client, watcher = connect(node), connect(node).pipeline()
        fill(client, range(5000))
        before, digest, dumped = client.info(), node.call("DEBUG", "DIGEST"), client.dump(key(7))
        watcher.watch(key(7))
        client.config_set("string-compression", "yes")
        after = at_rest(client)
        assert after["compressed_strings"] == 5000
        assert after["compression_saved_bytes"] > 5000 * 800
        assert counted_bytes(after) < counted_bytes(before) / 2
        assert after["rdb_changes_since_last_save"] == before["rdb_changes_since_last_save"]
        watcher.multi()
        assert watcher.dump(key(7)).execute() == [dumped]
        client.config_set("string-compression", "no")
        assert node.call("DEBUG", "DIGEST") == digest
        client.flushall()
        wait_until(lambda: "compressed_strings" not in client.info())


@pytest.mark.parametrize("size", slow_after(4, [63, 64, 16385, 131072, 1000, 16384, 32769, 131073]))
def test_every_command_sees_the_plain_string(size: int) -> None:
    values = {name: (document(at) * 140)[:size] for at, name in enumerate("abcdefghijkl")}
    requests = [
        *map(str.split, ("STRLEN a", "GETRANGE a 5 -5", "APPEND a x", "SETRANGE a 70000 x", "SETBIT a 9 1")),
        *map(str.split, ("INCR a", "DIGEST a", "DUMP a", "TYPE a", "OBJECT ENCODING a", "PFADD a x")),
        *map(str.split, ("COPY a b REPLACE", "RENAME a b", "EXPIRE a 1000", "SET a x GET", "HGET a x")),
        *map(str.split, ("LCS a b LEN", "BITFIELD a INCRBY u8 0 1 GET u8 8", "DEBUG RELOAD", "GETDEL a")),
        *map(str.split, ("SORT names BY * ALPHA GET *", "EVAL return(redis.call('GET','a')) 0")),
        ("BITOP", "XOR", "a", *values),
    ]

    def replies(is_forced: bool) -> Iterable[object]:
        node.call("DEBUG", "FORCE-COMPRESSION", int(is_forced))
        for request in requests:
            client.mset(values)
            assert client.info().get("compressed_strings", 0) == 12 * (is_forced and 64 <= size <= 131072)
            try:
                yield node.call(*request)
            except Error as error:
                yield str(error)
            yield client.mget(*values, "a")

    with Node(config={"enable-debug-command": "yes"}) as node:
        client = connect(node)
        client.rpush("names", *values)
        assert list(replies(False)) == list(replies(True))


def test_noise_stays_plain_and_makes_no_dictionary() -> None:
    with Node(config=ON) as node:
        fill(client := connect(node), range(2000), lambda number: random.Random(number).randbytes(1000))
        info = at_rest(client)
        assert info["compressed_strings"] == info["compression_dictionary_bytes"] == 0


def test_a_dictionary_serves_one_database_until_its_flush() -> None:
    with Node(config=ON) as node:
        first, second = connect(node), connect(node, db=1)
        fill(first, range(1000))
        fill(second, [0])
        at_rest(first)
        assert first.memory_usage(key(0)) < 400 < 1000 < second.memory_usage(key(0))
        first.flushdb()
        wait_until(lambda: not first.info()["compression_dictionary_bytes"])


def test_swapped_databases_keep_their_dictionaries() -> None:
    with Node(config=ON) as node:
        first, second = connect(node), connect(node, db=1)
        fill(first, range(1000))
        fill(second, range(1000), lambda number: document(number, "user"))
        saved_bytes = at_rest(first)["compression_saved_bytes"]
        first.swapdb(0, 1)
        assert at_rest(first)["compression_saved_bytes"] >= saved_bytes


def test_the_dictionary_follows_the_data() -> None:
    with Node(config=ON) as node:
        fill(client := connect(node), range(1000))
        one_bytes = at_rest(client)["compression_dictionary_bytes"]
        fill(client, range(9000), lambda number: document(number, "user"))
        assert at_rest(client)["compressed_strings"] == 9000
        wait_until(lambda: client.info()["compression_dictionary_bytes"] == one_bytes)


@pytest.mark.slow
def test_no_write_is_refused_while_strings_can_shrink() -> None:
    with Node(config={**ON, "maxmemory": "8mb"}) as node:
        client = connect(node)
        with pytest.raises(redis.OutOfMemoryError):  # noqa: PT012
            for start in count(0, 1000):
                fill(client, range(start, start + 1000))
        assert client.dbsize() * len(document(0)) > 3 * (8 << 20)


@pytest.mark.cache_mode
def test_maxmemory_holds_for_a_queue_that_has_pushed_the_cache_out() -> None:
    config = {"maxmemory": "4mb", "maxmemory-policy": "allkeys-lru", "maxmemory-protected-databases": 1}
    with Node(config={**ON, **config, "maxmemory-eviction-tenacity": 0}) as node:
        cache, queue = connect(node), connect(node, db=1)
        for turn in range(200):
            with suppress(redis.OutOfMemoryError):
                cache.mset({f"{turn}:{number}": "x" for number in range(500)})
                queue.mset({f"{turn}:{number}": random.randbytes(1000) for number in range(50)})
        assert 2000 < queue.dbsize() < 8000


@pytest.mark.slow
@pytest.mark.cache_mode
@pytest.mark.parametrize("file", slow_after(1, ["RDB", "AOF"]))
def test_a_nearly_full_node_restarts_without_evicting(file: str) -> None:
    with Node(config={**ON, "appendonly": "yes" if file == "AOF" else "no"}) as node:
        client = connect(node)
        fill_two_kinds(client)
        client.save()
        limit_to_95_percent(client)
        client.config_rewrite()
        node.kill()
        node.restart()
        assert_fits(connect(node), 40_000)


@pytest.mark.cache_mode
def test_small_databases_get_a_dictionary_if_they_do_not_fit_again_without() -> None:
    with Node(config=ON) as node:
        clients = [connect(node, db) for db in range(6)]
        for client in clients:
            fill(client, range(3000))
        at_rest(clients[0])
        kept = 350_000 // len(document(0))
        for client in clients:
            client.delete(*map(key, range(kept, 3000)))
        limit_bytes = counted_bytes(at_rest(clients[0])) + 400_000
        clients[0].config_set("maxmemory", limit_bytes, "maxmemory-policy", "allkeys-random")
        clients[0].config_rewrite()
        node.restart()
        assert_fits(connect(node), kept)


def turn_off_when_nearly_full(client: redis.Redis) -> None:
    fill(client, range(10_000), lambda number: document(number) + random.randbytes(150).hex().encode())
    client.config_set("maxmemory", counted_bytes(at_rest(client)) + 1_000_000)
    client.config_set("maxmemory-policy", "allkeys-random", "string-compression", "no")


def assert_fits_without_the_directive(client: redis.Redis) -> None:
    wait_until(lambda: not client.info()["loading"])
    assert_fits(client, 10_000)
    assert not client.info()["compression_enabled"]
    assert client.info()["used_memory_peak"] < 2 * client.info()["maxmemory"]
    client.set("new", document(0))
    assert not client.info()["compression_running"]


@pytest.mark.slow
@pytest.mark.cache_mode
@pytest.mark.parametrize("file", slow_after(2, ["RDB", "increment", "RDB base", "base of commands"]))
def test_a_restart_without_the_directive_evicts_nothing(file: str) -> None:
    aof = {"appendonly": "no" if file == "RDB" else "yes", "auto-aof-rewrite-percentage": 0}
    with Node(config={**ON, **aof, "aof-use-rdb-preamble": "yes" if file == "RDB base" else "no"}) as node:
        turn_off_when_nearly_full(client := connect(node))
        client.config_rewrite()
        if file == "RDB":
            client.save()
        elif "base" in file:
            client.bgrewriteaof()
            wait_until(lambda: not client.info()["aof_rewrite_in_progress"])
        node.kill()
        node.restart()
        assert_fits_without_the_directive(client := connect(node))
        client.config_set("maxmemory", "1gb")
        client.config_rewrite()
        node.restart()
        assert connect(node).dbsize() == 10_001
        assert "compressed_strings" not in connect(node).info()


@pytest.mark.slow
@pytest.mark.cache_mode
def test_without_the_directive_a_sync_fits_and_a_move_loses_nothing(new_cluster) -> None:
    cluster = new_cluster(1, ON)
    (first,) = cluster.nodes
    turn_off_when_nearly_full(connect(first))
    config = connect(first).config_get("maxmemory", "maxmemory-policy", "string-compression")
    second = cluster.join(cluster.start_node(config=config), replica_of=first)
    cluster.failover(second)
    assert_fits_without_the_directive(connect(second))
    third = cluster.join(cluster.start_node(config=config))
    second.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 16383, "NODE", third.node_id)
    wait_until(lambda: "OOM" in str(third.call("CLUSTER", "GETSLOTMIGRATIONS")))
    assert second.call("DBSIZE") == 10_001


@pytest.mark.cache_mode
def test_strings_that_were_never_compressed_stay_plain_above_maxmemory() -> None:
    with Node() as node:
        fill(client := connect(node), range(3000))
        client.config_set("maxmemory", "2mb")
        client.config_rewrite()
        client.save()
        node.restart()
        assert "compressed_strings" not in connect(node).info()


def restart_with_pages(node: Node, tokens: int) -> redis.Redis:
    """The first dictionary has every layout. A random sample would mostly have the common one, or tokens."""
    rng = random.Random(0)
    layouts = [rng.randbytes(1500).hex() for _ in range(16)]
    order = [number // 8 for number in range(128)] + rng.choices(range(16), [30] + [1] * 15, k=3000)
    with (client := connect(node)).pipeline(transaction=False) as pipeline:
        for number, layout in enumerate(order):
            page = layouts[layout] + rng.randbytes(100).hex()
            pipeline.restore(key(number), 0, dump_payload(page.encode(), compress=False))
        pipeline.execute()
    client.delete(*map(key, range(1, 128)))
    at_rest(client)
    fill(client, range(4000, 4000 + tokens), lambda _: rng.randbytes(100).hex().encode())
    limit_bytes = counted_bytes(client.info()) + 200_000
    client.config_set("maxmemory", limit_bytes, "maxmemory-policy", "allkeys-random")
    client.config_rewrite()
    node.restart()
    return connect(node)


@pytest.mark.slow
@pytest.mark.cache_mode
def test_pages_of_rare_layouts_fit_again_after_a_restart() -> None:
    with Node(config=ON) as node:
        assert_fits(restart_with_pages(node, tokens=0), 3001)


@pytest.mark.slow
@pytest.mark.cache_mode
def test_pages_among_tokens_fit_again_after_a_restart() -> None:
    with Node(config=ON) as node:
        client = restart_with_pages(node, tokens=30_000)
        wait_until(lambda: not (info := client.info())["loading"] and counted_bytes(info) < info["maxmemory"])
        assert client.dbsize() == 33_001


@pytest.mark.slow
@pytest.mark.cache_mode
def test_a_nearly_full_node_syncs_and_reshards_without_evicting(new_cluster) -> None:
    cluster = new_cluster(1, ON)
    (first,) = cluster.nodes
    fill_two_kinds(connect(first), unique_bytes=300)  # 5 % must cover the growth of the cluster's state
    config = {"maxmemory": limit_to_95_percent(connect(first)), "maxmemory-policy": "allkeys-random"}
    second = cluster.join(cluster.start_node(config=config), replica_of=first)
    cluster.failover(second)
    assert_fits(connect(second), 40_000)
    third = cluster.join(cluster.start_node(config=config))
    cluster.reshard(range(16384), to=third)
    assert_fits(connect(third), 40_000)


@pytest.mark.slow
@pytest.mark.cache_mode
def test_restored_strings_of_two_kinds_evict_nothing() -> None:
    with Node(config=ON) as source, Node(config=ON) as target:
        fill_two_kinds(connect(source))
        limit_bytes = limit_to_95_percent(connect(source))
        connect(target).config_set("maxmemory", limit_bytes, "maxmemory-policy", "allkeys-random")
        for start in range(0, 40_000, 100):
            keys = map(key, range(start, start + 100))
            source.call("MIGRATE", "127.0.0.1", target.port, "", 0, 60_000, "KEYS", *keys)
        assert_fits(connect(target), 40_000)


def test_restore_compresses_a_long_string_at_once_under_lru() -> None:
    with Node(config={**ON, "maxmemory-policy": "allkeys-lru"}) as node:
        (client := connect(node)).set("page", page := document(0) * 60)
        _, size = client.pipeline().restore("copy", 0, client.dump("page")).memory_usage("copy").execute()
        assert size < len(page) / 2


@pytest.mark.slow
@pytest.mark.cache_mode
@pytest.mark.parametrize("way", slow_after(1, ["alone", "among reads", "in scripts"]))
def test_restores_wait_for_a_better_dictionary(way: str) -> None:
    """They would outrun its trial, which must find the strings among many other keys."""
    with Node(config=ON) as node:
        client = connect(node)
        fill(client, range(2000))
        at_rest(client)
        node.call("DEBUG", "POPULATE", 500_000)
        client.set(key(0), document(0))  # INFO measures again after a change
        limit_bytes = counted_bytes(client.info()) + (3 << 20)
        client.config_set("maxmemory", limit_bytes, "maxmemory-policy", "allkeys-random")
        with client.pipeline(transaction=False) as pipeline:
            for number in range(2000, 12_000):
                payload = dump_payload(document(number, "user"), compress=False)
                if way == "in scripts":
                    pipeline.eval("redis.call('RESTORE', KEYS[1], 0, ARGV[1])", 1, key(number), payload)
                else:
                    pipeline.restore(key(number), 0, payload)
                if way == "among reads":
                    pipeline.exists(key(number))
            pipeline.execute()
        assert client.dbsize() == 512_000


@pytest.mark.cache_mode
def test_restores_that_stop_short_of_the_limit_get_a_better_dictionary() -> None:
    """As those of `ctl`, which lets no node evict."""
    rng = random.Random(0)
    layout = rng.randbytes(1000).hex()
    with Node(config=ON) as node:
        fill(client := connect(node), range(2000))
        client.set("ballast", bytes(8 << 20))
        limit_bytes = counted_bytes(at_rest(client)) + 600_000
        client.config_set("maxmemory", limit_bytes, "maxmemory-policy", "allkeys-random")
        for number in range(2000, 2200):
            wait_until(lambda: counted_bytes(client.info()) < limit_bytes - 300_000)
            client.restore(key(number), 0, dump_payload(f"{layout}{number}".encode(), compress=False))
        assert_fits(client, 2201)


@pytest.mark.cache_mode
def test_restores_do_not_wait_in_a_cache_that_evicts_anyway() -> None:
    with Node(config=ON) as node:
        fill(client := connect(node), range(10_000))
        at_rest(client)
        client.config_set("maxmemory", "20mb", "maxmemory-policy", "allkeys-random")
        fill(client, range(10_000, 30_000), lambda _: random.randbytes(1000))
        assert client.info()["evicted_keys"]
        with client.pipeline(transaction=False) as pipeline:
            pipeline.info("memory")
            for number in range(200):
                pipeline.restore(number, 0, dump_payload(random.randbytes(1000), compress=False))
                pipeline.info("memory")
            work_ms = [info["compression_cpu_milliseconds"] for info in pipeline.execute()[::2]]
        assert max(after - before for before, after in pairwise(work_ms)) < 100


@pytest.mark.slow
@pytest.mark.cache_mode
def test_an_import_that_cannot_fit_stops_waiting_and_fails(new_cluster) -> None:
    cluster = new_cluster(1, ON)
    fill(connect(cluster.nodes[0]), range(20_000))
    target = cluster.join(cluster.start_node(config={"maxmemory": "2mb", "maxmemory-policy": "allkeys-lru"}))
    cluster.nodes[0].call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 16383, "NODE", target.node_id)
    wait_until(lambda: "OOM" in str(target.call("CLUSTER", "GETSLOTMIGRATIONS")))
    assert sum(node.call("DBSIZE") for node in cluster.nodes) == 20_000


@pytest.mark.cache_mode
def test_unread_replies_of_long_strings_evict_nothing() -> None:
    with Node(config={**ON, "maxmemory": "10mb", "maxmemory-policy": "allkeys-lru"}) as node:
        (client := connect(node)).set("page", page := document(0) * 60)
        assert at_rest(client)["compressed_strings"] == 1
        with socket.create_connection(("127.0.0.1", node.port)) as slow, slow.makefile("rb") as replies:
            slow.sendall(b"GET page\r\n" * 500 + b"SET done 1\r\n")
            wait_until(lambda: client.exists("done") or client.info()["evicted_keys"])
            assert client.info()["evicted_keys"] == 0
            expected = b"$%d\r\n%b\r\n" % (len(page), page)
            assert all(replies.read(len(expected)) == expected for _ in range(500))
        wait_until(lambda: client.info()["mem_not_counted_for_evict"] < 10 << 20)


def test_workers_share_the_dictionaries() -> None:
    def churn(db: int, first: int) -> None:
        client, numbers = connect(node, db), range(first, first + 100)
        for turn in range(10):
            values = {number: document(number + turn) for number in numbers}
            fill(client, numbers, values.get)
            assert client.mget(map(key, numbers)) == list(values.values())

    with Node(config={**ON, "worker-threads": 4}) as node, ThreadPoolExecutor(6) as pool:
        node.call("DEBUG", "FORCE-COMPRESSION", 1)
        list(pool.map(churn, (0, 1) * 3, range(0, 600, 100)))
        assert connect(node).info()["compressed_strings"] == 600


def follow(replica: redis.Redis, primary: Node) -> None:
    replica.replicaof("127.0.0.1", primary.port)
    wait_until(lambda: replica.info()["master_link_status"] == "up")


def assert_promotion_evicts_nothing(replica: redis.Redis, primary: redis.Redis) -> None:
    primary.set(key(0), document(0))
    assert primary.wait(1, 60_000) == 1
    replica.replicaof("NO", "ONE")
    wait_until(lambda: counted_bytes(info := at_rest(replica)) <= info["maxmemory"])
    assert_fits(replica, primary.dbsize())
    assert replica.execute_command("DEBUG", "DIGEST") == primary.execute_command("DEBUG", "DIGEST")


@pytest.mark.cache_mode
@pytest.mark.parametrize(
    "write",
    [
        pytest.param(("SETBIT", 80_000, 1), marks=pytest.mark.slow),
        ("SETBIT", 6000, 1),
        pytest.param(("RPUSH", *[bytes(1000)] * 10), marks=pytest.mark.slow),
        ("RPUSH", *[bytes(200)] * 9),
    ],
    ids=["long strings", "short strings", "big lists", "small lists"],
)
def test_a_promoted_replica_compresses_what_a_load_would(write: tuple) -> None:
    config = ON | {"list-compress-depth": 1, "repl-diskless-sync-delay": 0}
    with Node(config=config) as first, Node(config=config) as second:
        primary, replica = connect(first), connect(second)
        follow(replica, first)
        with primary.pipeline(transaction=False) as pipeline:
            for number in range(3000):
                pipeline.execute_command(write[0], number, *write[1:])
            pipeline.execute()
        primary.execute_command("DEBUG", "RELOAD")
        limit_bytes = counted_bytes(at_rest(primary)) + (1 << 20)
        replica.config_set("maxmemory", limit_bytes, "maxmemory-policy", "allkeys-random")
        assert_promotion_evicts_nothing(replica, primary)


@pytest.mark.slow
@pytest.mark.cache_mode
@pytest.mark.parametrize("restarts", slow_after(1, [False, True]))
def test_a_replica_that_has_loaded_strings_plain_compresses_them_when_it_must(restarts) -> None:
    config = ON | {"maxmemory": "12mb", "maxmemory-policy": "allkeys-random", "repl-diskless-sync-delay": 0}
    with Node(config=config) as first, Node(config=config | {"string-compression": "no"}) as second:
        primary, replica = connect(first), connect(second)
        fill(primary, range(7000))
        at_rest(primary)
        primary.config_set("string-compression", "no")
        follow(replica, first)
        assert "compressed_strings" not in replica.info()
        if restarts:
            primary.set(key(0), document(0))
            assert primary.wait(1, 60_000) == 1
            replica.config_rewrite()
            replica.save()
            second.restart()
            wait_until(lambda: replica.info()["master_link_status"] == "up")
        fill(primary, range(7000, 13_000))
        assert_promotion_evicts_nothing(replica, primary)


@pytest.mark.cache_mode
@pytest.mark.parametrize("event", slow_after(1, ["turned off", "swapped", "written by workers"]))
def test_a_promoted_replica_compresses_edited_strings_later_too(event: str) -> None:
    config = ON | {"worker-threads": 2, "repl-diskless-sync-delay": 0}
    with Node(config=config) as first, Node(config=config) as second:
        primary, replica = connect(first), connect(second)
        follow(replica, first)
        primary.eval("for i = 1, 1000 do redis.call('SETBIT', i, 80000, 1) end", 0)
        assert primary.wait(1, 60_000) == 1
        limit_bytes = limit_to_95_percent(replica)
        if event == "turned off":
            replica.config_set("string-compression", "no", "maxmemory", limit_bytes // 2)
            assert_promotion_evicts_nothing(replica, primary)
        elif event == "swapped":
            replica.config_set("maxmemory", limit_bytes // 2)
            with replica.pipeline(transaction=False) as pipeline:
                pipeline.replicaof("NO", "ONE")
                for number in range(5):  # these begin the walk
                    pipeline.set(key(number), random.randbytes(100_000))
                pipeline.swapdb(0, 1).execute()
            wait_until(lambda: counted_bytes(replica.info()) <= limit_bytes // 2)
            assert_fits(connect(second, 1), 1005)
        else:
            replica.replicaof("NO", "ONE")
            with replica.pipeline(transaction=False) as pipeline:
                for number in range(1000):
                    pipeline.set(key(number), random.randbytes(4000))
                pipeline.execute()
            assert_fits(replica, 2000)


@pytest.mark.slow
@pytest.mark.cache_mode
def test_a_restart_compresses_strings_that_fit_plain_only_until_the_index_is_built() -> None:
    with Node(config=ON | {"appendonly": "yes"}) as node:
        client = connect(node)
        fill(client, range(4000))
        client.execute_command("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
        client.eval(FILL_WITH_RARE_WORDS, 1, "{b}", 8000)
        limit_bytes = counted_bytes(at_rest(client)) + (2 << 20)
        client.config_set(
            "string-compression", "no", "maxmemory", limit_bytes, "maxmemory-policy", "allkeys-random"
        )
        client.config_rewrite()
        node.restart()
        assert node.call("FT.SEARCH", "i", "*", "LIMIT", 0, 0, "TIMEOUT", 0) == [8000]
        wait_until(lambda: "compressed_strings" in client.info())
        at_rest(client)
        client.set("new", random.randbytes(600_000))
        assert_fits(client, 12_001)


SHRINKING = {
    "hashes": [
        ("HSET", *range(100), "long", bytes(3000)),
        ("HDEL", "long"),
        ("HEXPIRE", 9999, "FIELDS", 1, 0),
    ],
    "sets": [("SADD", *range(100), bytes(100)), ("SREM", bytes(100)), ("EXPIRE", 9999)],
    "sorted sets": [("ZADD", *range(100), 0, bytes(100)), ("ZREM", bytes(100))],
    "capped lists": [
        ("LPUSH", *[bytes(200)] * 70),
        ("LTRIM", 0, 34),
        ("LPUSH", bytes(200)),
        ("LTRIM", 3, 34),
    ],
    "JSON": [("JSON.SET", "$", str([1 if number % 63 else 2**40 for number in range(2000)]))],
}


@pytest.mark.slow
@pytest.mark.cache_mode
@pytest.mark.parametrize("kind", slow_after(2, SHRINKING))
def test_a_promoted_replica_takes_the_encodings_that_a_load_would(kind: str) -> None:
    config = ON | {"string-compression": "no", "repl-diskless-sync-delay": 0}
    with Node(config=config) as first, Node(config=config) as second:
        primary, replica = connect(first), connect(second)
        follow(replica, first)
        with primary.pipeline(transaction=False) as pipeline:
            for number in range(1500):
                for name, *args in SHRINKING[kind]:
                    pipeline.execute_command(name, number, *args)
            pipeline.execute()
        primary.execute_command("DEBUG", "RELOAD")
        limit_bytes = counted_bytes(at_rest(primary)) + (1 << 20)
        replica.config_set("maxmemory", limit_bytes, "maxmemory-policy", "allkeys-random")
        assert_promotion_evicts_nothing(replica, primary)


@pytest.mark.parametrize(
    "directive",
    [
        {},
        pytest.param({"string-compression": "yes"}, marks=pytest.mark.slow),
        pytest.param({"list-compress-depth": 1}, marks=pytest.mark.slow),
        pytest.param({"maxmemory-policy": "volatile-lru"}, marks=pytest.mark.slow),
        {"maxmemory-policy": "allkeys-lru", "maxmemory-protected-databases": 0},
    ],
)
def test_a_restarted_node_that_cannot_evict_refuses_a_write_above_its_limit(directive: dict) -> None:
    with Node(config={"maxmemory": "20mb", **directive}) as node:
        node.call("MSET", *range(100_000))
        node.call("SAVE")
        node.restart()
        with connect(node) as client, pytest.raises(redis.OutOfMemoryError):
            client.set("long", bytes(30 << 20))
