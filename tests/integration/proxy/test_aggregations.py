"""Aggregations give the same results on a cluster as on a single node."""

import random
import struct

import pytest
from redis import Redis
from redis.cluster import RedisCluster
from redis.commands.search.aggregation import AggregateRequest
from redis.commands.search.hybrid_query import HybridQuery, HybridSearchQuery, HybridVsimQuery

pytestmark = pytest.mark.costly

SCHEMA = "SCHEMA g TAG n NUMERIC t TEXT v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC COSINE"
REDUCERS = (
    "COUNT 0", "SUM 1 n", "AVG 1 n", "STDDEV 1 n", "MIN 1 n", "QUANTILE 2 n 0.3", "TOLIST 1 t",
    "COUNT_DISTINCT 1 t", "FIRST_VALUE 1 n", "FIRST_VALUE 3 n BY t", "COLLECT 6 FIELDS 1 n LIMIT 0 2",
)  # fmt: skip
REQUESTS = (
    ("*", "LOAD *"),
    ("red|wine", "ADDSCORES LOAD * SORTBY 2 @__score DESC LIMIT 70 9 SCORER BM25STD.NORM"),
    ("*", "LOAD 1 __key APPLY split(@g) AS l SORTBY 4 @l DESC @t ASC LIMIT 5 20"),
    ("red", "WITHCOUNT FILTER @n>0 LIMIT 3 30 GROUPBY 2 @t @g REDUCE COUNT 0"),
    ("*", "APPLY split(@g) AS l GROUPBY 1 @l REDUCE " + " REDUCE ".join(REDUCERS)),
    ("*", "GROUPBY 2 @g @t REDUCE SUM 1 @n AS s GROUPBY 0 REDUCE MAX 1 @s"),
    ("red=>[KNN 7 @v $q AS d]", "GROUPBY 1 @g REDUCE AVG 1 @d REDUCE COUNT 0 DIALECT 2"),
)
HYBRID = "SEARCH red VSIM @v $q KNN 2 K 15 LOAD 3 @__key @__score @n LIMIT 0 30"
PARAMS = ("PARAMS", 2, "q", struct.pack("<2f", 1, 0))


def fill(client, name: str) -> None:
    rng = random.Random(1)
    assert client.execute_command("FT.CREATE", name, "PREFIX", 1, name, *SCHEMA.split())
    with client.pipeline(transaction=False) as pipeline:
        for number in range(200):
            fields = {
                "g": ",".join(rng.sample("abc", rng.randint(1, 2))),
                "n": rng.choice([1e15, -1e15, 0]) + rng.random(),
                "t": rng.choice(["red", "red wine", "green"]),
                "v": struct.pack("<2f", rng.random(), rng.random()),
            }
            pipeline.hset(f"{name}{number}", mapping=dict(rng.sample(list(fields.items()), 3)))
        pipeline.execute()


def answers(client) -> list:
    replies = [client.ask("FT.AGGREGATE", "i", query, *steps.split(), *PARAMS) for query, steps in REQUESTS]
    return [*replies, client.ask("FT.HYBRID", "i", *HYBRID.split(), *PARAMS)[:4]]


def test_results_do_not_depend_on_how_documents_are_spread(cluster, starter):
    alone = starter.start()
    alone.wait_for_log("Ready to accept connections")
    with Redis(port=alone.port, protocol=2) as single, Redis(port=cluster.proxy_ports[0]) as spread:
        fill(single, "i")
        fill(spread, "i")
        single.response_callbacks.clear()
        single.ask = single.execute_command
        expected = answers(single)
    for client in (cluster.direct(0), cluster.direct(3), cluster.connect(2)):
        assert answers(client) == expected


def test_the_cluster_client_reads_a_cursor(cluster):
    with Redis(port=cluster.proxy_ports[0]) as spread:
        fill(spread, "j")
    with RedisCluster("127.0.0.1", cluster.nodes[0].port, protocol=2) as client:
        result = client.ft("j").aggregate(AggregateRequest().load("__key").cursor(count=30, max_idle=200.0))
        rows = list(result.rows)
        while result.cursor.cid:
            result = client.ft("j").aggregate(result.cursor)
            rows += result.rows
    assert [key for _, key in rows] == sorted(b"j%d" % number for number in range(200))


@pytest.mark.filterwarnings("ignore:.*experimental")
@pytest.mark.parametrize("protocol", [2, 3])
def test_the_client_reads_a_hybrid_reply(cluster, protocol):
    query = HybridQuery(HybridSearchQuery("wine"), HybridVsimQuery("@v", "$q", yield_score_as="near"))
    with Redis(port=cluster.proxy_ports[0], protocol=protocol) as client:
        fill(client, f"h{protocol}")
        reply = client.ft(f"h{protocol}").hybrid_search(query, params_substitution={"q": PARAMS[-1]})
    rows = reply["results"] if isinstance(reply, dict) else reply.results
    assert len(rows) == 10
    assert {name for row in rows for name in row} == {"__key", "__score", "near"}
