"""Atomic slot migration while clients write to the slot as fast as they can."""

from __future__ import annotations

import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from slot_moves import ENDED, REDIS, SHOAL, VALKEY, Node, form, moving, outcome
from waiting import standing_still, wait_until

pytestmark = pytest.mark.extended

WRITERS = 4
VALUE = "v" * 100_000
PATIENT = {"cluster-node-timeout": 60_000}  # the stopped target must not count as failed


def write(source: Node, name: str, stop: threading.Event) -> int:
    """Appends 0, 1, 2, … to a list, between large SETs, until redirected; returns how many were appended."""
    count = 0
    with redis.Redis(port=source.server.port, protocol=2, socket_timeout=60) as client:
        while not stop.is_set():
            pipe = client.pipeline(transaction=False)
            for number in range(count, count + 10):
                pipe.set(f"{name}:value", VALUE).rpush(name, number)
            replies = pipe.execute(raise_on_error=False)
            count += sum(isinstance(reply, int) for reply in replies[1::2])
            if errors := [reply for reply in replies if isinstance(reply, Exception)]:
                assert all(isinstance(error, redis.exceptions.MovedError) for error in errors), errors
                break
    return count


@pytest.mark.parametrize(
    ("server", "pulled"), [(SHOAL, False), (VALKEY, False), (SHOAL, True), (REDIS, True)]
)
def test_a_slot_moves_under_unthrottled_writes_from_four_clients(
    cluster_node: Callable[..., Node], server: str, pulled: bool
) -> None:
    """The target stands still for a while, so the writers outrun it on any machine."""
    source, target = cluster_node(PATIENT), cluster_node(PATIENT, server=server)
    form(source, target)
    source.client.config_set("client-output-buffer-limit", "replica 32mb 0 0")
    names = [f"{{b}}{number}" for number in range(WRITERS)]
    stop = threading.Event()

    def all_wait() -> bool:
        assert source.job()["state"] not in ENDED, source.job()["message"]
        return bool(source.client.info("clients")["blocked_clients"] == WRITERS)

    with ThreadPoolExecutor(WRITERS) as pool:
        try:
            with moving(source, target, pulled=pulled), standing_still(target.server.pid):
                writers = [pool.submit(write, source, name, stop) for name in names]
                wait_until(all_wait, "the writers are held")
            job = outcome(source)
        finally:
            stop.set()
    assert job["state"] == "success", job
    wait_until(target.keys, "the target has the slot")
    for name, writer in zip(names, writers, strict=True):
        assert target.client.lrange(name, 0, -1) == [str(number) for number in range(writer.result())]
