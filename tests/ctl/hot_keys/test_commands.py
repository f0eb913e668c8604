"""`ctl cluster hot-keys` on six nodes of ours and on six redis-servers, of which those before 8.6 cannot."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from redis import Redis


@contextmanager
def load(port: int) -> Iterator[None]:
    """Reads two keys. One costs so much more that a preempted read of the other cannot outweigh it."""
    ended = threading.Event()

    def run() -> None:
        with Redis(port=port) as client:
            client.mset({"{bar}hot": "x" * 1000, "{bar}cool": "x" * 50})
            while not ended.is_set():
                for key in ("{bar}hot", "{bar}cool"):
                    client.lcs(key, key)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


@pytest.mark.costly
def test_the_keys_that_cost_most_are_found(made: Any) -> None:
    owner = made.cluster.nodes[0]
    with Redis(port=owner.port) as client:
        if "hotkeys" not in client.command():
            document = made.json("hot-keys", "--seconds", "1", status=1)
            assert document["error"] == "no primary can track keys"
            pytest.skip("this server has no HOTKEYS")
        with load(owner.port):
            hot, cool = made.json("hot-keys", "--seconds", "1", "--count", "2")
            text = made("hot-keys", "--seconds", "1", "--by", "traffic", "--count", "1")
        assert (hot["key"], cool["key"]) == ("{bar}hot", "{bar}cool")
        assert hot["cpu_percent"] > cool["cpu_percent"] > 0
        assert hot["bytes_per_s"] > 1000
        assert hot["address"] == f"127.0.0.1:{owner.port}"
        assert "{bar}hot" in text
        assert "{bar}cool" not in text
        assert client.execute_command("HOTKEYS", "GET") is None  # nothing is left behind


@pytest.mark.quick
def test_tracking_started_by_another_client_keeps_running(made: Any) -> None:
    with Redis(port=made.cluster.nodes[0].port) as client:
        if "hotkeys" not in client.command():
            pytest.skip("this server has no HOTKEYS")
        client.execute_command("HOTKEYS", "START", "METRICS", 1, "NET")
        client.set("{bar}mine", "x")
        try:
            [found] = [each for each in made.json("hot-keys", "--seconds", "1") if each["key"] == "{bar}mine"]
            assert (found["cpu_percent"], found["slot"]) == (None, 5061)
        finally:
            assert client.execute_command("HOTKEYS", "STOP") in ("OK", b"OK", True)
            client.execute_command("HOTKEYS", "RESET")
