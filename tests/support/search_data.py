"""Indexes with every kind of definition, and documents with vectors. `call` takes a request's arguments."""

import random
import struct
from collections.abc import Callable
from typing import Any

DEFINITIONS = [
    "FT.CREATE notes PREFIX 1 n: LANGUAGE german STOPWORDS 1 und SCHEMA text TEXT n NUMERIC SORTABLE"
    " v VECTOR HNSW 8 TYPE FLOAT32 DIM 4 DISTANCE_METRIC L2 EPSILON 0.5",
    "FT.ALTER notes SCHEMA ADD tag TAG",
    "FT.ALIASADD alias notes",
    "FT.SYNUPDATE notes group haus hütte",
    "FT.DICTADD words one two",
]
COUNT = 60


def vector(number: int) -> bytes:
    rng = random.Random(number)
    return struct.pack("<4f", *(rng.random() for _ in range(4)))


def define(call: Callable[..., Any]) -> None:
    for line in DEFINITIONS:
        call(*line.split())


def fill(call: Callable[..., Any]) -> None:
    for n in range(COUNT):
        call("HSET", f"n:{n}", "text", "haus" if n % 2 else "katzen", "n", n, "tag", n % 3, "v", vector(n))


def check(call: Callable[..., Any]) -> None:
    """Asserts that a server has what `define` and `fill` made; `call` must return RESP2's replies."""

    def total(query: str) -> int:
        return call("FT.SEARCH", "alias", query, "LIMIT", 0, 0)[0]

    assert [total(query) for query in ("*", "hütte", "katze", "@tag:{0}")] == [COUNT, 30, 30, 20]
    nearest = ("*=>[KNN 1 @v $v]", "PARAMS", 2, "v", vector(7), "NOCONTENT", "DIALECT", 2)
    assert call("FT.SEARCH", "notes", *nearest) == [1, b"n:7"]
    assert sorted(call("FT.DICTDUMP", "words")) == [b"one", b"two"]
