"""What the reply of FT.SEARCH shows."""

from __future__ import annotations

from typing import Any

import pytest


@pytest.fixture(autouse=True)
def documents(client: Any) -> None:
    client.call("FT.CREATE", "i", "SCHEMA", "p", "AS", "price", "NUMERIC", "n", "NUMERIC")
    client.call("HSET", "a", "p", 2, "n", 1)
    client.call("HSET", "b", "price", "hidden", "p", 1)
    client.call("HSET", "c", "price", "own")


def test_the_alias_of_the_sort_field_is_shown(client: Any) -> None:
    assert client.call("FT.SEARCH", "i", "*", "SORTBY", "price")[2::2] == [
        [b"price", b"1", b"p", b"1"], [b"price", b"2", b"p", b"2", b"n", b"1"], [b"price", b"own"],
    ]  # fmt: skip
    assert client.call("FT.SEARCH", "i", "*", "SORTBY", "n")[2] == [b"p", b"2", b"n", b"1"]
    assert client.call("FT.SEARCH", "i", "*", "SORTBY", "price", "RETURN", 1, "n")[4] == [b"n", b"1"]


@pytest.mark.parametrize("command", ["FT.SEARCH", "FT.AGGREGATE", "FT.EXPLAIN"])
def test_format_string_is_the_default(client: Any, command: str) -> None:
    assert client.raw(command, "i", "*", "format", "string") == client.raw(command, "i", "*")


def test_other_formats_are_refused(client: Any) -> None:
    assert "Only FORMAT STRING" in client.error("FT.SEARCH", "i", "*", "FORMAT", "EXPAND")
