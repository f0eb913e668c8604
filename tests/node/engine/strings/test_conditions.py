"""What is propagated for SET, DELEX and DELIFEQ that compare, and of MSETEX."""

from itertools import product
from typing import Any

import pytest

from propagated import on_propagated


@pytest.mark.parametrize(
    ("args", "expected"),
    [
        ("SET k w IFEQ v", ["SET k w"]),
        ("SET k w IFNE x GET KEEPTTL", ["SET k w KEEPTTL"]),
        ("SET k w IFDEQ f7042be43fb80714 PXAT 9999999999999", ["SET k w PXAT 9999999999999"]),
        ("SET k w IFEQ x", []),
        ("DELEX k IFNE x", ["DEL k"]),
        ("DELIFEQ k v", ["DEL k"]),
        ("MSETEX 2 a 1 b 2", ["SET a 1", "SET b 2"]),
        ("MSETEX 2 a 1 b 2 XX", []),
        ("MSETEX 2 a 1 b 2 KEEPTTL", ["SET a 1 KEEPTTL", "SET b 2 KEEPTTL"]),
        ("MSETEX 1 a 1 PXAT 9999999999999", ["SET a 1 PXAT 9999999999999"]),
    ],
)
def test_propagation_uses_commands_that_every_version_knows(
    client: Any, args: str, expected: list[str]
) -> None:
    client.call("SET", "k", "v")
    propagated: list[str] = []
    on_propagated(client.node, lambda _db, said: propagated.append(b" ".join(said).decode()))
    client.call(*args.split())
    client.node.loop.end_turn()
    assert [each for each in propagated if each not in ("MULTI", "EXEC")] == expected


@pytest.mark.parametrize("request_", ["SET k {} EX 500", "SETEX k 500 {}", "MSETEX 1 k {} EX 500"])
def test_a_key_with_an_expiry_is_set_as_a_new_one_is(client: Any, request_: str) -> None:
    def propagated(value: str) -> list[object]:
        client.call(*request_.format(value).split())
        return [client.call("GET", "k"), client.call("OBJECT", "ENCODING", "k"), client.call("TTL", "k")]

    values = ["5", "007", "short", "x" * 44, "x" * 300, "x" * 100_000]
    before = [("SET", "k", each) for each in values] + [("SETRANGE", "k", 0, "edited"), ("RPUSH", "k", 1)]
    for value, making in product(values, before):
        client.call("DEL", "k")
        expected = propagated(value)
        client.call("DEL", "k")
        client.call(*making)
        client.call("EXPIRE", "k", 9000)
        assert propagated(value) == expected
        assert b"keys=1,expires=1," in client.call("INFO", "keyspace")
