"""Patterns that take seconds against one long term."""

from time import process_time
from typing import Any

import pytest

LONG = "a" * 50_000


@pytest.fixture(autouse=True)
def documents(client: Any) -> None:
    client.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT", "t", "AS", "g", "TAG")
    for key, text in (("long", 2 * LONG), ("longer", 2 * LONG + "c"), ("short", "bac")):
        client.call("HSET", key, "t", text)


@pytest.mark.parametrize("form", ["w'*{}b'", "w'*?{}b*'", "*{}b", "*{}b*", "@g:{{*{}b}}", '@g:{{*"{}b"*}}'])
@pytest.mark.usefixtures("no_collections")
def test_a_pattern_keeps_to_the_timeout(client: Any, form: str) -> None:
    start_s = process_time()
    assert b"Timeout" in client.raw("FT.SEARCH", "i", form.format(LONG), "TIMEOUT", 10, "DIALECT", 2)
    assert process_time() - start_s < 0.5


def test_long_terms_still_match(client: Any) -> None:
    for query, keys in (
        ("*ac", [b"longer", b"short"]),
        ("*aaaaaaaaac*", [b"longer"]),
        (f"{LONG}*", [b"long", b"longer"]),
        (f"%%%{2 * LONG}b%%%", [b"long", b"longer"]),
    ):
        assert sorted(client.call("FT.SEARCH", "i", query, "NOCONTENT", "TIMEOUT", 0)[1:]) == keys
