"""What Valkey's clients expect of search, and the figures of FT.INFO."""

import struct
from collections.abc import Iterator
from typing import Any

import pytest
import redis

from waiting import wait_until

SCHEMA = "FT.CREATE i SCHEMA g TAG SORTABLE t TEXT v VECTOR HNSW 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
KNN = ("FT.SEARCH", "i", "@g:{a} =>[KNN 3 @v $q]", "NOCONTENT", "PARAMS", 2, "q", struct.pack("f", 3.1))


@pytest.fixture
def call(shared_node: Any) -> Iterator[Any]:
    with redis.Redis(port=shared_node.port, protocol=3, socket_timeout=60) as client:
        client.response_callbacks.clear()
        client.flushall()
        client.execute_command(*SCHEMA.split())
        for number in range(6):
            client.hset(str(number), mapping={"g": "a", "t": "kettle", "v": struct.pack("f", number)})
        yield client.execute_command


def test_knn_without_a_dialect_gives_the_nearest_first(call: Any) -> None:
    assert [row[b"id"] for row in call(*KNN)[b"results"]] == [b"3", b"4", b"2"]
    assert [row[b"id"] for row in call(*KNN, "LIMIT", 1, 1)[b"results"]] == [b"4"]


def test_glide_gets_arrays_in_resp3(call: Any) -> None:
    call("CLIENT", "SETINFO", "LIB-NAME", "GlidePy")
    assert call(*KNN, "DIALECT", 2, "CONSISTENT") == [3, b"3", b"4", b"2"]
    assert call("FT.INFO", "i", "LOCAL")[:2] == [b"index_name", b"i"]
    assert call("FT.AGGREGATE", "i", "*", "GROUPBY", 1, "@g") == [1, [b"g", b"a"]]
    _, cursor = call("FT.AGGREGATE", "i", "*", "LOAD", 1, "@g", "WITHCURSOR", "COUNT", 5)
    assert call("FT.CURSOR", "READ", "i", cursor)[0][1:] == [[b"g", b"a"]]


def test_info_reports_what_has_happened(call: Any) -> None:
    call("FT.AGGREGATE", "i", "*", "LOAD", 1, "@g", "WITHCURSOR", "COUNT", 1, "DIALECT", 3)
    call("FT.SEARCH", "i", "*", "DIALECT", 2)
    info = call("FT.INFO", "i")
    assert list(info[b"dialect_stats"].values()) == [0, 1, 1, 0]
    assert (info[b"cursor_stats"][b"index_total"], info[b"gc_stats"][b"total_cycles"]) == (1, 0)
    assert info[b"state"] == b"ready"
    assert info[b"field statistics"][2][b"memory"] == pytest.approx(info[b"vector_index_sz_mb"] * 2**20)
    for name in (b"total_indexing_time", b"key_table_size_mb", b"sortable_values_size_mb"):
        assert info[name] > 0
    call("EVAL", "for n = 1, 3000 do redis.call('HSET', 'k', 't', 'w' .. n) end", 0)
    wait_until(lambda: call("FT.INFO", "i")[b"gc_stats"][b"bytes_collected"] > 0)
