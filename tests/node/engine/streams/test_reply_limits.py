"""MAXCOUNT and MAXSIZE of XREAD and XREADGROUP, which no peer has yet."""

from typing import Any

import pytest

from transcripts import parsed

GROUP = "XREADGROUP GROUP g c"


def create(client: Any) -> None:
    for key in ("empty", *"abc"):
        client.call("XGROUP", "CREATE", key, "g", 0, "MKSTREAM")


def fill(client: Any) -> None:
    """Each entry takes a little over 1000 bytes of a reply."""
    for key in "abc":
        for _ in range(3):
            client.call("XADD", key, "*", "f", "v" * 1000)


def lengths(reply: Any) -> list[int]:
    return [len(entries) for entries in dict(reply).values() if entries]


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ("MAXCOUNT 1", [1]),
        ("MAXCOUNT 6", [3, 3]),
        ("COUNT 2 MAXCOUNT 5", [2, 2, 1]),
        ("MAXCOUNT 99", [3, 3, 3]),
        ("MAXSIZE 1", [1]),
        ("MAXSIZE 3000", [3]),
        ("MAXSIZE 4000", [3, 1]),
        ("COUNT 2 MAXSIZE 5000", [2, 2, 1]),
        ("MAXCOUNT 2 MAXSIZE 5000", [2]),
        ("MAXCOUNT 8 MAXSIZE 2000", [2]),
        ("MAXSIZE 99999", [3, 3, 3]),
    ],
)
def test_they_limit_all_streams_together(
    client: Any, replica: Any, protocol: int, options: str, expected: list[int]
) -> None:
    def read(command: str, position: str, limits: str = options) -> list[int]:
        return lengths(client.call(*f"{command} {limits} STREAMS empty a b c".split(), *[position] * 4))

    def pending(node: Any, consumer: str) -> list[int]:
        counts = [len(node.call("XPENDING", key, "g", "-", "+", 9, consumer)) for key in "abc"]
        return [count for count in counts if count]

    create(client)
    fill(client)
    client.call("HELLO", protocol)
    assert read("XREAD", "0") == expected
    assert read(GROUP, ">") == pending(client, "c") == pending(replica, "c") == expected
    client.call(*f"{GROUP} STREAMS a b c > > >".split())
    assert pending(client, "c") == [3, 3, 3]
    assert read(GROUP, "0") == expected
    assert read("XREADGROUP GROUP g d CLAIM 0", ">") == expected
    assert pending(client, "d") == pending(replica, "d") == expected


@pytest.mark.parametrize(("command", "position"), [("XREAD", "$"), (GROUP, ">")])
@pytest.mark.parametrize("limit", ["MAXCOUNT 2", "MAXSIZE 2000"])
def test_they_hold_after_blocking(
    client: Any, new_client: Any, command: str, position: str, limit: str
) -> None:
    create(client)
    reader = new_client()
    assert reader.raw(*f"{command} BLOCK 0 {limit} STREAMS a b c".split(), *[position] * 3) is None
    client.call("MULTI")
    fill(client)
    client.call("EXEC")
    assert lengths(parsed(reader.transport.sent)) == [2]


@pytest.mark.parametrize("command", ["XREAD", GROUP])
@pytest.mark.parametrize(
    ("options", "error"),
    [
        ("MAXCOUNT 0", "MAXCOUNT must be a positive"),
        ("MAXSIZE -1", "MAXSIZE must be a positive"),
        ("MAXSIZE x", "not an integer"),
        ("MAXCOUNT 1 COUNT 2", "equal to COUNT"),
    ],
)
def test_errors(client: Any, command: str, options: str, error: str) -> None:
    assert error in client.error(*f"{command} {options} STREAMS a 0".split())
