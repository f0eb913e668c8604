"""The CPU that a live import needs per write, and how long its cut-over pauses the source.

    python tests/bench/live_import.py [KEYS [WRITES]]

The source is a Shoal node and the target has three primaries. Writes are SETs of 32 bytes to random keys.
"""

import os
import random
import sys
import time
from pathlib import Path

import psutil

sys.path.insert(0, str(Path(__file__).parents[1] / "support"))

from live_imports import SYNC_AT_ONCE, Import, started
from shoal import testing

RATE = 50_000
PIPELINE = 500


def cpu_s(pids: list[int]) -> float:
    return sum(sum(psutil.Process(pid).cpu_times()[:2]) for pid in pids)


def main(keys: int = 200_000, writes: int = 300_000) -> None:
    cluster = testing.Cluster(replicas=0, config={"cluster-node-timeout": 60_000})
    with started(testing.Node(config=SYNC_AT_ONCE)) as source, started(cluster) as target:
        os.environ["XDG_STATE_HOME"] = str(cluster.directory)
        [node] = source.nodes
        node.call("DEBUG", "POPULATE", keys)

        def write(count: int) -> None:
            node.ask_unchecked(
                [[b"SET", b"key:%d" % random.randrange(keys), random.randbytes(32)] for _ in range(count)]
            )

        with Import(source.address, target, "--live") as live:
            live.catch_up(source)
            parts = {
                "ctl": [live.process.pid],
                "source": [node.pid],
                "cluster": [n.pid for n in target.nodes],
            }
            before, start_s = {name: cpu_s(pids) for name, pids in parts.items()}, time.monotonic()
            for sent in range(0, writes, PIPELINE):
                time.sleep(max(start_s + sent / RATE - time.monotonic(), 0))
                write(PIPELINE)
            end_s = time.monotonic()
            live.catch_up(source)
            print(f"{writes / (end_s - start_s):,.0f} writes/s; lag {time.monotonic() - end_s:.2f} s")
            for name, pids in parts.items():
                print(f"{name}: {(cpu_s(pids) - before[name]) / writes * 1e6:.1f} µs of CPU per write")
            live.stop()
        with Import(source.address, target, "--cutover", "--replace") as cutover:
            while cutover.is_running:
                write(20)
                time.sleep(0.01)
            print(f"paused for {cutover.result()['paused_ms']} ms, with {keys:,} keys")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
