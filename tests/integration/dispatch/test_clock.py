"""Each request of a pipeline sees the time at which it runs."""

from collections.abc import Callable
from typing import Any

import hiredis
import pytest

SLEEP = ("DEBUG", "SLEEP", "0.2")


@pytest.mark.parametrize(
    "slow", [[SLEEP], [("MULTI",), SLEEP, ("EXEC",)], [("DEBUG", "SLEEP", "0.0005")] * 400]
)
def test_times_to_live_count_from_after_a_slow_request(
    ready_node: Callable[..., Any], slow: list[Any]
) -> None:
    client = ready_node("--enable-debug-command", "yes").connect()
    requests = [("SET", "old", 1, "PX", 100), *slow, ("GET", "old"), ("TIME",)]
    requests += [("SET", "new", 1, "PX", 60_000), ("PEXPIRETIME", "new")]
    client.send(b"".join(map(hiredis.pack_command, requests)))
    *_, old, (seconds, microseconds), _, expiry_ms = [client.reply() for _ in requests]
    assert old is None
    assert expiry_ms >= int(seconds) * 1000 + int(microseconds) // 1000 + 60_000 - 100
