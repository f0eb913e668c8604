"""What is propagated for INCREX."""

from typing import Any

import pytest

from propagated import on_propagated


@pytest.mark.parametrize(
    ("args", "expected"),
    [
        ("INCREX k", ["SET k 6 KEEPTTL"]),
        ("INCREX k BYFLOAT 0.5", ["SET k 5.5 KEEPTTL"]),
        ("INCREX k PXAT 99999999999999", ["SET k 6 PXAT 99999999999999"]),
        ("INCREX t PXAT 99999999999999 ENX", ["SET t 6 KEEPTTL"]),
        ("INCREX k PERSIST", ["SET k 6"]),
        ("INCREX k UBOUND 5", []),
        ("INCREX k UBOUND 5 SATURATE", ["SET k 5 KEEPTTL"]),
        ("INCREX k EXAT 1", ["UNLINK k"]),
        ("INCREX new EXAT 1", []),
    ],
)
def test_it_is_propagated_as_set(client: Any, args: str, expected: list[str]) -> None:
    client.call("SET", "k", 5)
    client.call("SET", "t", 5, "EX", 100)
    propagated: list[str] = []
    on_propagated(client.node, lambda _db, said: propagated.append(b" ".join(said).decode()))
    client.call(*args.split())
    client.node.loop.end_turn()
    assert propagated == expected
