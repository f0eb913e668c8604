"""An index takes memory for its documents, and little besides, also while it scans the keys."""

import pytest
import redis

from connections import shut_down
from seeded import slow_after
from waiting import wait_until

pytestmark = pytest.mark.cache_mode

INDEXES, KEYS = 40, 3000
SCHEMA = "t TEXT g TAG n NUMERIC v VECTOR HNSW 6 TYPE FLOAT32 DIM 4 DISTANCE_METRIC L2"
CACHE = ("--maxmemory-policy", "allkeys-lru", "--repl-diskless-sync-delay", "0")
INDEX_BYTES_MAX = 160 << 10


def connect(node):
    return redis.Redis(port=node.port, protocol=2, socket_timeout=60)


def for_each_index(client, line):
    with client.pipeline() as transaction:
        for number in range(INDEXES):
            transaction.execute_command(*line.format(number).split())
        return transaction.execute()


def assert_complete(client, count=KEYS):
    wait_until(lambda: not client.info("search", "stats")["search_number_of_active_indexes_indexing"])
    info = client.info("search", "stats")
    assert (info["evicted_keys"], info["search_total_num_docs_in_indexes"]) == (0, count)


@pytest.mark.slow
@pytest.mark.parametrize("event", slow_after(2, ["create", "restart", "alter", "full sync"]))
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


def counted_bytes(client):
    client.config_set("maxmemory", 0)
    client.config_set("maxmemory", "1gb")  # measures the memory
    info = client.info("memory")
    return info["used_memory"] - info["mem_not_counted_for_evict"]


def for_each_document(client, count, statements):
    for first in range(0, count, 1000):
        client.eval(f"for i = ARGV[1], ARGV[1] + 999 do {statements} end", 0, first)


WORDS = "local t = '' for j = 1, 30 do t = t .. ' w' .. math.floor(i / 20) * 20 + j end "
NUMBERS = "redis.call('HSET', i" + "".join(f", {field}, i" for field in range(1, 21)) + ")"
EARLY_FIELDS = "for j = 1, i < 50 and 20 or 1 do redis.call('HSET', i, j, 'four') end"
FLAT = "VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("schema", "count", "write"),
    [
        pytest.param("t TEXT", 20_000, WORDS + "redis.call('HSET', i, 't', t)", marks=pytest.mark.slow),
        (" ".join(f"{j} NUMERIC" for j in range(1, 21)), 9000, NUMBERS),
        (
            "v VECTOR HNSW 10 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2 M 4 EF_CONSTRUCTION 4",
            22_000,
            "redis.call('HSET', i, 'v', struct.pack('f', i))",
        ),
        (" ".join(f"{j} TAG SORTABLE" for j in range(1, 21)), 12_000, EARLY_FIELDS),
        (" ".join(f"{j} {FLAT}" for j in range(1, 21)), 12_000, EARLY_FIELDS),
    ],
    ids=["neighbours share words", "ascending numbers", "saved graph", "early sort keys", "early vectors"],
)
def test_an_index_fits_again_after_a_restart(ready_node, schema, count, write):
    node = ready_node(*CACHE)
    with connect(node) as client:
        client.execute_command("FT.CREATE", "i", "SCHEMA", *schema.split())
        for_each_document(client, count, write)
        assert_complete(client, count)
        limit = counted_bytes(client) + 200_000
        shut_down(client, save=True)
    assert node.exit_status() == 0
    with connect(ready_node(*CACHE, "--maxmemory", str(limit), "--dir", str(node.directory))) as client:
        wait_until(lambda: not client.info("persistence")["loading"])
        assert_complete(client, count)


def test_the_scan_of_a_large_slot_evicts_nothing(ready_node):
    with connect(ready_node(*CACHE)) as client:
        client.execute_command("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC")
        for_each_document(client, 100_000, "redis.call('SET', '{tag}' .. i, 1)")
        assert_complete(client, 0)
        client.config_set("maxmemory", counted_bytes(client) + 200_000)
        client.execute_command("FT.ALTER", "i", "SCHEMA", "ADD", "m", "NUMERIC")
        assert_complete(client, 0)


HASHES = "SCHEMA t TEXT SORTABLE n NUMERIC g TAG", WORDS + "redis.call('HSET', i, 't', t, 'n', i, 'g', 'a')"
JSON = (
    "ON JSON SCHEMA $.t AS t TEXT $.n AS n NUMERIC",
    WORDS + "redis.call('JSON.SET', i, '$', cjson.encode({t = t, n = {i, 1}}))",
)


def nearly_fill(client, definition, write, room_bytes=500_000):
    client.execute_command("FT.CREATE", "i", *definition.split())
    for_each_document(client, 4000, write)
    assert_complete(client, 4000)
    client.config_set("maxmemory", counted_bytes(client) + room_bytes)


@pytest.mark.parametrize(
    ("documents", "deletion"), [(HASHES, "'HDEL', i, 'g'"), (JSON, "'JSON.ARRPOP', i, '$.n'")]
)
def test_deleting_indexed_values_evicts_nothing(ready_node, documents, deletion):
    with connect(ready_node(*CACHE)) as client:
        nearly_fill(client, *documents)
        client.eval(f"for i = 0, 3999 do redis.call({deletion}) end", 0)
        assert_complete(client, 4000)
        wait_until(lambda: client.info("memory")["mem_not_counted_for_evict"] < 700_000, "the purge")
        assert_complete(client, 4000)
        client.execute_command("FT.DROPINDEX", "i")
        wait_until(lambda: not client.info("memory")["mem_not_counted_for_evict"], "the index is freed")


@pytest.mark.parametrize("policy", ["allkeys-lru", "noeviction"])
@pytest.mark.parametrize("batch", [10, 4000])
def test_rewritten_documents_need_no_room(ready_node, policy, batch):
    with connect(ready_node(*CACHE, "--maxmemory-policy", policy)) as client:
        nearly_fill(client, *HASHES, room_bytes=150_000)
        for first in range(0, 4000, batch):
            client.eval(
                "for i = ARGV[1], ARGV[2] do redis.call('HSET', i, 'g', 1) end", 0, first, first + batch - 1
            )
        client.set("last", 1)
        assert_complete(client, 4000)


def test_a_writer_cannot_outrun_the_purge(ready_node):
    with connect(ready_node(*CACHE)) as client:
        nearly_fill(client, *HASHES)
        with client.pipeline(transaction=False) as pipeline:
            for number in range(20_000):
                pipeline.hset(number % 4000, "g", number // 4000)
                if not number % 500:
                    pipeline.info("memory")
            infos = pipeline.execute()[1::501]
        assert max(info["used_memory"] - info["mem_clients_normal"] for info in infos) < (
            1.2 * infos[0]["maxmemory"]
        )
        assert_complete(client, 4000)


def test_restored_documents_evict_nothing(ready_node):
    with connect(ready_node(*CACHE)) as client:
        nearly_fill(client, *HASHES, room_bytes=150_000)
        with client.pipeline(transaction=False) as pipeline:
            for number in range(4000):
                pipeline.dump(number)
            for number, payload in enumerate(reversed(pipeline.execute())):
                pipeline.restore(number, 0, payload, replace=True)
            pipeline.execute()
        assert_complete(client, 4000)


@pytest.mark.slow
def test_documents_that_return_with_their_slots_evict_nothing(new_cluster):
    cluster = new_cluster(1, {"maxmemory-policy": "allkeys-lru"})
    home, away = cluster.nodes[0], cluster.join(cluster.start_node())
    with connect(home) as client:
        client.execute_command("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
        for number in range(2000):
            client.hset(number, "t", " ".join(f"w{number * each % 5000}" for each in range(1000)))

        def move(target):
            cluster.reshard(range(2500), to=target)
            assert client.execute_command("FT.SEARCH", "i", "w0", "LIMIT", 0, 0) == [2000]

        limit = counted_bytes(client) + 700_000
        client.config_set("maxmemory", limit)
        move(away)
        move(home)
        client.set("last", 1)
        assert_complete(client, 2000)


def test_eviction_stops_at_what_a_purge_would_leave(ready_node):
    with connect(ready_node(*CACHE)) as client:
        client.execute_command("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
        words = "local t = '' for j = 1, 30 do t = t .. ' ' .. i .. 'w' .. j end "
        for_each_document(client, 4000, words + "redis.call('HSET', i, 't', t)")
        limit = counted_bytes(client) * 9 // 10
        client.config_set("maxmemory", limit)

        def fits():
            info = client.info()
            return info["evicted_keys"] and not info["current_eviction_exceeded_time"]

        wait_until(fits)
        assert 2800 < client.dbsize() < 3800  # the tables of terms do not shrink so soon


def test_deletions_from_one_large_document_start_a_purge(ready_node):
    with connect(ready_node(*CACHE)) as client:
        client.execute_command("FT.CREATE", "i", *JSON[0].split())
        client.json().set("large", "$", {"t": "word " * 20_000, "n": [1] * 40})
        client.eval("for _ = 1, 40 do redis.call('JSON.ARRPOP', 'large', '$.n') end", 0)
        wait_until(lambda: client.info("search")["search_used_memory_indexes"] < 1 << 20)
