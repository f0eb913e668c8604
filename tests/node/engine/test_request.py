"""What all handlers of the engine share."""

from typing import Any


def _used_bytes(client: Any) -> int:
    reported = client.call("INFO", "memory").split(b"\r\n")
    return next(int(line[12:]) for line in reported if line.startswith(b"used_memory:"))


def test_a_very_long_reply_leaves_no_memory_behind(client: Any) -> None:
    client.call("SETRANGE", "k", 30_000_000, "end")
    client.call("GET", "none")
    before = _used_bytes(client)
    assert len(client.call("GETRANGE", "k", 0, -1)) == 30_000_003
    assert _used_bytes(client) < before + 5_000_000
