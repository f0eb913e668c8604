"""While a script runs for long: the cluster goes on to count on its node, and a signal is heard."""

import signal
import threading
from collections.abc import Callable
from typing import Any

import hiredis

from connections import raw_client
from shoal.testing import Cluster

NODE_TIMEOUT_MS = 3000
NAP_S = 0.01
NAPS = f"""
for _ = 1, ARGV[1] / {NAP_S} do
  redis.call('DEBUG', 'SLEEP', '{NAP_S}')
  for _ = 1, 20000 do end  -- so many instructions pass between two looks at what others want
end
"""
"""Holds a node for so many seconds, as a script that computes would, but leaves the processor to others."""
SLOW = ("--busy-reply-threshold", "100")
NAPPING = (*SLOW, "--enable-debug-command", "yes")
Start = Callable[..., Any]


def flags(client: Any) -> list[bytes]:
    return [line.split()[2] for line in client.call("CLUSTER", "NODES").splitlines()]


def test_a_node_that_runs_a_script_is_not_taken_for_failed(new_cluster: Callable[..., Cluster]) -> None:
    """Neither by the others, nor they by it."""
    three = new_cluster(3, {"cluster-node-timeout": NODE_TIMEOUT_MS, "busy-reply-threshold": 100}).nodes
    busy, others = three[0], list(map(raw_client, three[1:]))
    runner = raw_client(busy)
    runner.call("DEBUG", "SET-DISABLE-DENY-SCRIPTS", 1)
    runner.send(hiredis.pack_command(("EVAL", f"{NAPS} return 'done'", "0", str(2 * NODE_TIMEOUT_MS / 1000))))
    replies: list[Any] = []
    waiter = threading.Thread(target=lambda: replies.append(runner.reply()))
    waiter.start()
    seen: set[bytes] = set()
    while waiter.is_alive():
        for node in others:
            seen.update(flags(node))
        waiter.join(0.02)
    assert replies == [b"done"]
    seen.update(flags(busy))
    assert seen <= {b"master", b"myself,master"}
    for node in three:
        assert "FAIL" not in node.log
        assert b"cluster_state:ok" in node.call("CLUSTER", "INFO")


def test_a_signal_ends_a_script_that_has_not_written(ready_node: Start) -> None:
    node = ready_node(*SLOW)
    client = node.connect()
    client.send(hiredis.pack_command(("EVAL", "while true do end", "0")))
    node.wait_for_log("Slow script detected")
    node.process.send_signal(signal.SIGTERM)
    assert "stopped before it wrote anything, because the server was asked to shut down" in str(
        client.reply()
    )
    assert node.exit_status() == 0
    assert "Shoal is now ready to exit" in node.logged()


def test_a_signal_waits_for_a_script_that_has_written(ready_node: Start) -> None:
    node = ready_node(*NAPPING)
    client = node.connect()
    client.call("DEBUG", "SET-DISABLE-DENY-SCRIPTS", 1)
    script = f"redis.call('SET', 'k', 'a') {NAPS} redis.call('SET', 'k', 'b') return 'done'"
    client.send(hiredis.pack_command(("EVAL", script, "0", "1")))
    node.wait_for_log("Slow script detected")
    node.process.send_signal(signal.SIGTERM)
    assert client.reply() == b"done"
    assert node.exit_status() == 0
    again = ready_node("--dir", str(node.directory))
    assert again.connect().call("GET", "k") == b"b"


def test_shutdown_nosave_ends_any_script(ready_node: Start) -> None:
    node = ready_node(*SLOW)
    client, other = node.connect(), node.connect()
    client.send(hiredis.pack_command(("EVAL", "redis.call('SET', 'k', 'a') while true do end", "0")))
    node.wait_for_log("Slow script detected")
    assert str(other.call("SHUTDOWN")).startswith("BUSY ")
    other.send(hiredis.pack_command(("SHUTDOWN", "NOSAVE")))
    assert other.is_closed()
    assert node.exit_status() == 0
