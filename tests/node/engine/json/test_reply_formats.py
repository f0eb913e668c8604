"""FORMAT in JSON.GET and JSON.ARRPOP."""

import json
from typing import Any

import pytest

from propagated import on_propagated

VALUES = [None, True, 1, 2.5, "s", [1, False], {"a": {}}]
SCALARS = [None, True, 1, 2.5, b"s"]
EXPANDED = {"EXPAND": [*SCALARS, [1, False], {b"a": {}}], "EXPAND1": [*SCALARS, b"[1,false]", b'{"a":{}}']}


@pytest.fixture(autouse=True)
def document(client: Any) -> None:
    client.call("JSON.SET", "k", "$", json.dumps({"l": VALUES, "format": [7, 8]}))


@pytest.mark.parametrize("name", EXPANDED)
def test_values_are_expanded_in_resp3(client: Any, name: str) -> None:
    assert "RESP3" in client.error("JSON.GET", "k", "FORMAT", name)
    client.call("HELLO", 3)
    reply = client.call("JSON.GET", "k", "FORMAT", name, "$.l[*]", "$.none", ".l[2]")
    assert repr(reply) == repr([EXPANDED[name], [], [1]])
    assert client.call("JSON.GET", "k", "FORMAT", name) == client.call("JSON.GET", "k", "$", "format", name)
    assert client.call("JSON.GET", "none", "FORMAT", name) is None
    popped = [client.call("JSON.ARRPOP", "k", "FORMAT", name, "$.l", 0) for _ in VALUES]
    assert repr(popped) == repr([[value] for value in EXPANDED[name]])


def test_text_is_the_default(client: Any) -> None:
    for paths in ([], ["$.l"], [".l", ".format"]):
        assert client.raw("JSON.GET", "k", "FORMAT", "STRING", *paths) == client.raw("JSON.GET", "k", *paths)
    assert client.call("JSON.ARRPOP", "k", "FORMAT", "STRINGS", "$.l") == [b'{"a":{}}']


def test_format_is_still_a_path(client: Any) -> None:
    assert client.call("JSON.GET", "k", "format") == b"[7,8]"
    assert client.call("JSON.GET", "k", "format", "l[2]") == b'{"format":[7,8],"l[2]":1}'
    assert client.call("JSON.ARRPOP", "k", "format", 0) == b"7"


def test_a_pop_is_propagated_without_its_format(client: Any) -> None:
    propagated: list[list[bytes]] = []
    on_propagated(client.node, lambda _db, args: propagated.append(args))
    client.call("HELLO", 3)
    client.call("JSON.ARRPOP", "k", "FORMAT", "EXPAND", "$.l", 2)
    client.call("JSON.ARRPOP", "k", "FORMAT", "EXPAND", "$.none")
    assert propagated == [[b"JSON.ARRPOP", b"k", b"$.l", b"2"]]


def test_bad_formats_are_refused(client: Any) -> None:
    for line in ("GET k FORMAT JSON $", "GET k FORMAT STRINGS $", "ARRPOP k FORMAT STRING $.l"):
        assert "wrong reply format" in client.error(*f"JSON.{line}".split())
    for path in ([], [".l"]):
        assert "starts with $" in client.error("JSON.ARRPOP", "k", "FORMAT", "STRINGS", *path)
