"""XREAD's MAXCOUNT, which no peer has yet."""

from __future__ import annotations

from typing import Any

import pytest

from transcripts import parsed


def fill(client: Any) -> None:
    for key in "abc":
        for _ in range(3):
            client.call("XADD", key, "*", "f", "v")


def lengths(reply: Any) -> list[int]:
    return [len(entries) for entries in dict(reply).values()]


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ("MAXCOUNT 1", [1]),
        ("MAXCOUNT 6", [3, 3]),
        ("COUNT 2 MAXCOUNT 5", [2, 2, 1]),
        ("MAXCOUNT 99", [3, 3, 3]),
    ],
)
def test_it_limits_all_streams_together(
    client: Any, protocol: int, options: str, expected: list[int]
) -> None:
    fill(client)
    client.call("HELLO", protocol)
    assert lengths(client.call("XREAD", *options.split(), "STREAMS", "none", *"abc", *"0000")) == expected


def test_it_holds_after_blocking(client: Any, new_client: Any) -> None:
    reader = new_client()
    assert reader.raw("XREAD", "BLOCK", 0, "MAXCOUNT", 2, "STREAMS", *"abc", *"$$$") is None
    client.call("MULTI")
    fill(client)
    client.call("EXEC")
    assert lengths(parsed(reader.transport.sent)) == [2]


def test_errors(client: Any) -> None:
    assert "positive" in client.error("XREAD", "MAXCOUNT", 0, "STREAMS", "a", 0)
    assert "COUNT" in client.error("XREAD", "MAXCOUNT", 1, "COUNT", 2, "STREAMS", "a", 0)
