"""Recall of HNSW fields whose vectors differ in length, or are equal."""

import random
import struct
from typing import Any

import pytest

DIMENSIONS, COUNT = 12, 2000


def create(client: Any, metric: str) -> None:
    vector = (
        f"HNSW 12 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC {metric} M 8 EF_CONSTRUCTION 50 EF_RUNTIME 25"
    )
    client.call(*f"FT.CREATE i SCHEMA n NUMERIC v VECTOR {vector}".split())


def vector(rng: random.Random, length: float = 1, dimensions: int = DIMENSIONS) -> bytes:
    return struct.pack(f"{dimensions}f", *[length * rng.gauss() for _ in range(dimensions)])


def distances(client: Any, query: bytes, among: str = "*", policy: str = "BATCHES") -> list[float]:
    text = f"{among}=>[KNN 10 @v $q HYBRID_POLICY {policy} AS d]"
    reply = client.call("FT.SEARCH", "i", text, "RETURN", 1, "d", "PARAMS", 2, "q", query)
    return [float(pairs[1]) for pairs in reply[2::2]]


def recall(client: Any, queries: list[bytes], among: str = "*") -> float:
    found = 0
    for query in queries:
        tenth = max(distances(client, query, among, "ADHOC_BF"))
        found += sum(each <= tenth for each in distances(client, query, among))
    return found / len(queries) / 10


def test_inner_product_of_unequal_lengths(client: Any) -> None:
    rng = random.Random(1)
    create(client, "IP")
    for number in range(COUNT + 500):
        client.call("HSET", number % COUNT, "v", vector(rng, rng.lognormvariate(0, 0.5)))
    assert recall(client, [vector(rng) for _ in range(30)]) >= 0.95


def test_euclidean_distance_of_unequal_lengths(client: Any) -> None:
    """The same few short vectors are nearest to all. Linked by plain distance, the recall is about a half."""
    rng, options = random.Random(1), "DIM 48 DISTANCE_METRIC L2 EF_CONSTRUCTION 100 EF_RUNTIME 20"
    client.call(*f"FT.CREATE i SCHEMA v VECTOR HNSW 10 TYPE FLOAT32 {options}".split())
    for number in range(5000):
        client.call("HSET", number, "v", vector(rng, rng.uniform(0.2, 3), 48))
    assert recall(client, [vector(rng, rng.uniform(0.2, 3), 48) for _ in range(100)]) >= 0.7


@pytest.mark.costly
@pytest.mark.parametrize("length", [0, 0.5])
@pytest.mark.parametrize("metric", ["L2", "IP", "COSINE"])
def test_equal_vectors_hide_neither_others_nor_each_other(client: Any, metric: str, length: float) -> None:
    rng = random.Random(2)
    common = vector(rng, length)
    create(client, metric)
    for number in range(COUNT + 500):  # the first of the equal ones is replaced too
        client.call(
            "HSET", number % COUNT, "n", number % 4, "v", common if rng.random() < 0.2 else vector(rng)
        )
    for among in ("*", "@n:[1 3]"):
        assert recall(client, [vector(rng) for _ in range(20)], among) >= 0.93
        assert metric == "IP" or recall(client, [common], among) == 1
