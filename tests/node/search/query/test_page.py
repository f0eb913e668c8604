"""What the reply of FT.SEARCH shows."""

from typing import Any

import pytest


@pytest.fixture(autouse=True)
def documents(client: Any) -> None:
    client.call("FT.CREATE", "i", "SCHEMA", "p", "AS", "price", "NUMERIC", "n", "NUMERIC")
    client.call("HSET", "a", "p", 2, "n", 1)
    client.call("HSET", "b", "price", "low", "p", 1)
    client.call("HSET", "c", "price", "own")


def test_the_alias_of_the_sort_field_is_shown_unless_a_field_has_its_name(client: Any) -> None:
    assert client.call("FT.SEARCH", "i", "*", "SORTBY", "price")[2::2] == [
        [b"price", b"low", b"p", b"1"], [b"price", b"2", b"p", b"2", b"n", b"1"], [b"price", b"own"],
    ]  # fmt: skip
    assert client.call("FT.SEARCH", "i", "*", "SORTBY", "n")[2] == [b"p", b"2", b"n", b"1"]
    assert client.call("FT.SEARCH", "i", "*", "SORTBY", "price", "RETURN", 1, "n")[4] == [b"n", b"1"]


def test_a_distance_replaces_the_field_of_its_name(client: Any) -> None:
    schema = "v VECTOR FLAT 6 TYPE INT8 DIM 1 DISTANCE_METRIC L2"
    client.call("FT.CREATE", "near", "SCHEMA", *schema.split())
    client.call("HSET", "d", "v", "a", "far", "own")
    found = client.call("FT.SEARCH", "near", "*=>[KNN 1 @v $q AS far]", "PARAMS", 2, "q", "c", "DIALECT", 2)
    assert found == [1, b"d", [b"far", b"4", b"v", b"a"]]


@pytest.mark.parametrize("command", ["FT.SEARCH", "FT.AGGREGATE", "FT.EXPLAIN"])
def test_format_string_is_the_default(client: Any, command: str) -> None:
    assert client.raw(command, "i", "*", "format", "string") == client.raw(command, "i", "*")


def test_other_formats_are_refused(client: Any) -> None:
    assert "Only FORMAT STRING" in client.error("FT.SEARCH", "i", "*", "FORMAT", "EXPAND")
