"""Rows, order and scores in a cluster are those of a single node."""

import random
import select
import struct

import pytest
from redis import Redis
from redis.commands.search.aggregation import AggregateRequest
from redis.commands.search.query import Query

from gossip.slots import key_slot
from node.search.query.options import SCORERS

pytestmark = pytest.mark.costly

SCHEMA = "SCHEMA t TEXT u TEXT WEIGHT 0.3 n NUMERIC v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
WORDS = ("run", "runs", "running", "red", "read", "wine", "green", "ruby")
TEXTS = (
    "*", "run", "red wine green ruby", "red|wine|green", "ru*", "%red%", "@u:wine -red", "~green @n:[0 3]",
    "id7", "id7 ~run", "id7|id8", "id7|id10", "absent", '"red wine"', "red=>[KNN 9 @v $q]",
)  # fmt: skip
COMMON = ("DIALECT", 2, "PARAMS", 2, "q", struct.pack("<f", 0.5))
OPTIONS = ["", "LIMIT 1 3", "LIMIT 0 140", "WITHSCORES LIMIT 70 9", "SORTBY t DESC LIMIT 64 5 HIGHLIGHT"]
OPTIONS += [f"WITHSCORES NOCONTENT SCORER {scorer.decode()}" for scorer in SCORERS]
REQUESTS = [("FT.SEARCH", "i", text, *options.split(), *COMMON) for text in TEXTS for options in OPTIONS]
REQUESTS += [("FT.SEARCH", "i", "red|wine", "WITHSCORES", "EXPLAINSCORE")]
AGGREGATE = ("FT.AGGREGATE", "i", "run", "ADDSCORES", "LOAD", 2, "@__key", "@t")


def fill(client) -> None:
    rng, requests = random.Random(1), [("FT.CREATE", "i", *SCHEMA.split())]
    for number in range(150):
        words = WORDS[number % 3 :]
        text = " ".join([f"id{number}", *rng.choices(words, k=rng.randint(1, 3 + 2 * (number % 3)))])
        fields = ("t", text, "u", rng.choice(words), "n", number % 7, "v", struct.pack("<f", rng.random()))
        requests.append(("HSET", f"{{{'abc'[number % 3]}}}{number}", *fields))
    assert client.pipeline(*requests) == [b"OK", *[4] * 150]


@pytest.mark.slow
def test_a_reshard_changes_no_ranking_and_ends_no_cursor(cluster, start_single):
    single, client = start_single()(), cluster.connect(3)
    fill(single)
    fill(client)
    expected = single.pipeline(*REQUESTS)
    assert not [reply for reply in expected if isinstance(reply, str)]
    rows, cursor = client.ask(*AGGREGATE, "WITHCURSOR", "COUNT", 20)

    def check(asked) -> None:
        for request, ours, theirs in zip(REQUESTS, asked.pipeline(*REQUESTS), expected, strict=True):
            assert ours == theirs, request
        rows.extend(client.ask("FT.CURSOR", "READ", "i", cursor)[0][1:])

    check(client)
    cluster.move(b"c", 1, 0)
    check(cluster.admins[0])
    source, target, slot = cluster.admins[0], cluster.admins[2], key_slot(b"c")
    assert target.ask("CLUSTER", "SETSLOT", slot, "IMPORTING", cluster.ids[0]) == b"OK"
    assert source.ask("CLUSTER", "SETSLOT", slot, "MIGRATING", cluster.ids[2]) == b"OK"
    migrate = ("MIGRATE", "127.0.0.1", cluster.nodes[2].port, "", 0, 60_000, "REPLACE")
    keys = [f"{{c}}{number}" for number in range(2, 150, 3)]
    assert (
        source.pipeline((*migrate, "KEYS", *keys[:20]), (*migrate, "COPY", "KEYS", *keys[20:30]))
        == [b"OK"] * 2
    )
    check(target)
    assert source.ask(*migrate, "KEYS", *keys[20:]) == b"OK"
    for admin in (target, source, cluster.admins[1]):
        assert admin.ask("CLUSTER", "SETSLOT", slot, "NODE", cluster.ids[2]) == b"OK"
    page, end = client.ask("FT.CURSOR", "READ", "i", cursor, "COUNT", 1000)
    assert (rows + page[1:], end) == (single.ask(*AGGREGATE), 0)


def mapped(pairs: list) -> dict:
    return dict(zip(pairs[::2], pairs[1::2], strict=True))


@pytest.mark.parametrize(
    ("query", "rounds"),
    [
        ("id7", [b"Statistics"]),
        ("@n:[1 1]", [b"Rows"]),
        ("run", [b"Statistics", b"Rows"]),
        ("*;SORTBY;n;LIMIT;140;5", [b"Ranks", b"Rows"]),
    ],
)
def test_a_profile_has_the_results_the_rounds_and_each_shard(cluster, query, rounds):
    fill(client := cluster.connect(0))
    results, profile = client.ask("FT.PROFILE", "i", "SEARCH", "QUERY", *query.split(";"))
    assert results == client.ask("FT.SEARCH", "i", *query.split(";"))
    assert [each[1] for each in mapped(mapped(profile)[b"Coordinator"])[b"Rounds"]] == rounds
    roots = [mapped(mapped(shard)[b"Iterators profile"]) for shard in mapped(profile)[b"Shards"]]
    assert (len(roots), sum(root[b"Number of reading operations"] for root in roots)) == (3, results[0])


@pytest.mark.parametrize("protocol", [2, 3])
def test_the_client_reads_a_profile(cluster, protocol):
    fill(cluster.connect(0))
    with Redis(port=cluster.proxy_ports[0], protocol=protocol) as client:
        for query in (Query("ru* wine").no_content(), AggregateRequest("ru* wine").group_by("@n")):
            reply = client.ft("i").profile(query, limited=True)
            assert "INTERSECT" in str((reply[1] if isinstance(reply, tuple) else reply).info)


@pytest.mark.slow
def test_large_parts_and_replies_evict_nothing(cluster):
    client, text = cluster.connect(0), "x" * 2000
    client.pipeline(
        ("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC"), *[("HSET", n, "n", n, "t", text) for n in range(3000)]
    )
    search, aggregate = (
        ("FT.SEARCH", "i", "*", "SORTBY", "n", "LIMIT"),
        ("FT.AGGREGATE", "i", "*", "LOAD", "*"),
    )
    assert client.ask(*aggregate, "LIMIT", 0, 0) == [1]
    try:
        for admin in cluster.admins[:3]:
            assert admin.ask("CONFIG", "SET", "maxmemory", "1gb") == b"OK"  # measures the code just loaded
            limit = int(admin.info("memory")["used_memory"]) + 1_000_000
            assert admin.ask("CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", "allkeys-lru") == b"OK"
        client.post(aggregate, (*search, 0, 3000), ("PING",))
        while not select.select([client.socket], [], [], 0)[0]:
            for admin, key in zip(cluster.admins, "bca", strict=False):
                assert admin.ask("SET", key, 1) == b"OK"
        assert (len(client.next()), len(client.next()), client.next()) == (3001, 6001, b"PONG")
        assert cluster.admins[0].ask("CONFIG", "SET", "search-max-query-memory", "2mb") == b"OK"
        assert "search-max-query-memory" in client.ask(*aggregate)
        assert client.ask(*search, 2998, 10)[1::2] == [b"2998", b"2999"]
        assert len(client.ask(*aggregate, "WITHCURSOR", "COUNT", 10)[0]) == 11
        assert client.ask(*search, 0, 0) == [3000]
        replica = cluster.admins[3]  # all its parts come from other nodes
        assert replica.ask("CONFIG", "SET", "search-max-query-memory", "2mb") == b"OK"
        assert "search-max-query-memory" in replica.ask(*aggregate)
        assert len(replica.ask(*search, 0, 200)) == 401  # a page from each shard would be too much
    finally:
        for admin in cluster.admins:
            admin.ask("CONFIG", "SET", "maxmemory", 0, "search-max-query-memory", 0)
