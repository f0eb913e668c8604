"""FT.SEARCH with a text that was sent before, whose tree is kept."""

import struct

import pytest

from node.search.query.parser import KEPT_MAX

KNN = "(@g:{$tag})=>[KNN $k @v $q AS d]"
SCHEMA = "FT.CREATE i SCHEMA g TAG n NUMERIC t TEXT v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"


@pytest.fixture(autouse=True)
def documents(client) -> None:
    client.call(*SCHEMA.split())
    for n in range(10):
        client.call("HSET", n, "g", "ab"[n % 2], "n", n, "t", "x", "u", "y", "v", struct.pack("f", n))


def found(client, text: str, near: float, options: str = "", **params: object) -> list[int]:
    pairs = [each for pair in (params | {"q": struct.pack("f", near)}).items() for each in pair]
    arguments = ["NOCONTENT", "SORTBY", "d", "PARAMS", len(pairs), *pairs, *options.split()]
    return list(map(int, client.call("FT.SEARCH", "i", text, *arguments)[1:]))


def test_each_request_has_its_own_parameters(client) -> None:
    assert found(client, KNN, 0, tag="a", k=2) == [0, 2]
    assert found(client, KNN, 9, tag="a", k=2) == [8, 6]
    assert found(client, KNN, 9, tag="b", k=2) == [9, 7]
    assert found(client, KNN, 9, tag="b", k=1) == [9]
    assert b"No such parameter `q`" in client.raw("FT.SEARCH", "i", KNN, "PARAMS", 4, "tag", "b", "k", 1)


def test_options_of_one_request_do_not_reach_the_next(client) -> None:
    text = "(x)=>[KNN 2 @v $q AS d]"
    for _ in range(2):
        assert found(client, text, 0, "FILTER n 5 9") == [5, 6]
        assert found(client, text, 0) == [0, 1]
        assert found(client, text, 0, "INFIELDS 1 other") == []


def test_changed_schema_applies_to_a_text_that_was_sent_before(client) -> None:
    text = "(y)=>[KNN 1 @v $q AS d]"
    assert found(client, text, 3, "INFIELDS 1 u") == []
    client.call(*["FT.ALTER", "i", "SCHEMA", "ADD", "u", "TEXT"])
    assert found(client, text, 3, "INFIELDS 1 u") == [3]


def test_more_texts_than_are_kept(client) -> None:
    for n in [*range(KEPT_MAX + 5)] * 2:
        assert found(client, f"(@n:[{n % 10} {n + 10}])=>[KNN 1 @v $q AS d]", 0) == [n % 10]
