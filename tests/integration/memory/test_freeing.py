"""Large values and whole databases leave a real node little by little, and the system gets their memory."""

import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import redis

import every_type
from seeded import slow_after
from waiting import wait_until

PAGE_BYTES = 4096
MB = 1 << 20


def private_bytes(node: Any) -> int:
    """What the kernel counts, without asking the node: a question would wake it."""
    _, resident, shared, *_ = Path(f"/proc/{node.process.pid}/statm").read_text().split()
    return (int(resident) - int(shared)) * PAGE_BYTES


def lazyfreed(client: Any) -> tuple[int, int]:
    """Values that wait, and that have waited."""
    reported = client.call("INFO", "memory").decode().split("\r\n")
    fields = dict(line.split(":", 1) for line in reported if ":" in line)
    return int(fields["lazyfree_pending_objects"]), int(fields["lazyfreed_objects"])


def test_a_large_set_goes_in_the_background(ready_node: Callable[..., Any]) -> None:
    client = ready_node().connect()
    for start in range(0, 100_000, 5000):
        client.call("SADD", "k", *(f"member:{number}" for number in range(start, start + 5000)))
    assert client.call("UNLINK", "k") == 1
    wait_until(lambda: lazyfreed(client) == (0, 1), "it is freed")
    assert client.call("CONFIG", "RESETSTAT") == b"OK"
    assert lazyfreed(client) == (0, 0)


@pytest.mark.parametrize("mode", ["SYNC", "ASYNC"])
def test_memory_comes_back_though_nobody_asks_for_anything_after(
    ready_node: Callable[..., Any], mode: str
) -> None:
    node = ready_node()
    client = node.connect()
    before = private_bytes(node)
    for start in range(0, 100_000, 1000):
        client.call("MSET", *(arg for at in range(start, start + 1000) for arg in (f"key:{at}", "x" * 200)))
    filled = private_bytes(node) - before
    assert filled > 20 * MB
    client.call("FLUSHALL", mode)
    wait_until(lambda: private_bytes(node) - before < filled / 3, "most of it is the system's again")


@pytest.mark.slow
def test_used_memory_does_not_drift(ready_node: Any) -> None:
    """It is a running total, so a block that is counted only when allocated, or only when freed, adds up."""
    client = redis.Redis("127.0.0.1", ready_node("--enable-debug-command", "yes").port)

    def statistics() -> bytes:
        return bytes(client.execute_command("MEMORY", "MALLOC-STATS"))

    def heap_bytes_after(rounds: int) -> int:
        for _ in range(rounds):
            every_type.fill(client, newest=True)
            client.execute_command("DEBUG", "RELOAD")
            for key in list(client.scan_iter()):
                client.restore(key + b":copy", 0, client.dump(key))
            client.flushall()
        wait_until(lambda: empty in statistics(), "everything is freed")
        return int(re.findall(rb"(-?\d+) from the C library", statistics())[0])

    empty = re.findall(rb" \d+ in records of keys", statistics())[0]
    before = heap_bytes_after(5)
    assert abs(heap_bytes_after(40) - before) < 100_000  # a round allocates and frees 2 MB


FILL_HASH = "for i = 1, 50000 do redis.call('HSET', 'h', i, string.rep('x', 40)) end"


@pytest.mark.parametrize(
    "commands",
    [
        ["COPY h copy REPLACE"],
        pytest.param(["COPY h copy", "UNLINK copy"], marks=pytest.mark.slow),
        pytest.param(["COPY h h DB 1", "SELECT 1", "FLUSHDB ASYNC", "SELECT 0"], marks=pytest.mark.slow),
    ],
)
def test_dropped_values_do_not_pile_up(ready_node: Any, commands: list[str]) -> None:
    """No timer runs during a transaction, and few do on a busy replica or while an AOF is replayed."""
    with redis.Redis(port=ready_node().port, socket_timeout=60) as client, client.pipeline() as transaction:
        client.eval(FILL_HASH, 0)
        before_bytes = client.info()["used_memory"]
        for command in 20 * commands:
            transaction.execute_command(*command.split())
        assert transaction.info().execute()[-1]["used_memory"] < 4 * before_bytes + 4 * MB


@pytest.mark.slow
@pytest.mark.parametrize("way", slow_after(1, ["disabled", "flushdb"]))
def test_a_full_sync_frees_the_old_data_as_fast_as_it_loads(ready_node: Any, way: str) -> None:
    options = (
        "--enable-debug-command",
        "yes",
        "--repl-diskless-sync-delay",
        "0",
        "--repl-diskless-load",
        way,
    )
    primary, replica = (ready_node(*options, "--rdbcompression", "no") for _ in range(2))
    for node in (primary, replica):
        node.connect().call("DEBUG", "POPULATE", 100_000, "key", 1000)
    with redis.Redis(port=replica.port, socket_timeout=60) as client:
        before_bytes = client.info()["used_memory"]
        client.replicaof("127.0.0.1", primary.port)
        wait_until(lambda: client.info()["master_link_status"] == "up")
        assert client.info()["used_memory_peak"] < 1.2 * before_bytes
