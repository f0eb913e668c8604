"""How fast the dashboard lists keys and opens huge values, and how long other clients wait meanwhile.

    python tests/bench/key_browser.py [--keys 10000000] [--megabytes 500] [--elements 1000000]

All data is on one node, which is the worst case. Times are in milliseconds: elapsed, the CPU time of the node
and of ctl, and the longest wait of a client that sends a PING every 5 ms.
"""

import argparse
import json
import signal
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import redis

from shoal.testing import Cluster

FILLS = {
    "hash": "'HSET', KEYS[1], i, i",
    "list": "'RPUSH', KEYS[1], i",
    "set": "'SADD', KEYS[1], i",
    "zset": "'ZADD', KEYS[1], i, i",
    "stream": "'XADD', KEYS[1], i, 'n', i",
    "array": "'ARSET', KEYS[1], i, i",
    "series": "'TS.ADD', KEYS[1], i, i % 97",
}


@dataclass(frozen=True)
class Bench:
    """A dashboard at `url`, a client of its node, and the process ids of the node and of ctl."""

    url: str
    client: Any
    pids: tuple[int, int]

    def ask(self, route: str, **fields: str) -> Any:
        headers = {"Content-Type": "application/json", "Origin": self.url.rsplit("/", 2)[0]}
        request = urllib.request.Request(f"{self.url}keys/{route}", json.dumps(fields).encode(), headers)
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as reply:
            return json.load(reply)

    def search(self, pattern: str) -> None:
        """As the page does: until it has 100 keys, or there are no more."""
        cursor, found = "", 0
        while cursor is not None and found < 100:
            reply = self.ask("scan", pattern=pattern, cursor=cursor)
            assert not reply["stalled"], reply
            cursor, found = reply["cursor"], found + len(reply["keys"])

    def clocks_s(self) -> list[float]:
        cpu_s = [int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) / 1e9 for pid in self.pids]
        return [time.monotonic(), *cpu_s]

    def measure(self, title: str, work: Callable[[], object]) -> None:
        before, longest_s = self.clocks_s(), 0.0
        with ThreadPoolExecutor() as pool:
            working = pool.submit(work)
            while wait([working], 0.005).not_done:
                sent = time.monotonic()
                self.client.ping()
                longest_s = max(longest_s, time.monotonic() - sent)
            working.result()
        spent_s = [end - start for start, end in zip(before, self.clocks_s(), strict=True)]
        print(f"{title:36}" + "".join(f"{1000 * each:9.0f}" for each in (*spent_s, longest_s)), flush=True)

    def run(self, size_bytes: int, elements: int) -> None:
        print(f"{'':36}  elapsed     node      ctl     wait")
        self.measure("first page of keys", partial(self.search, ""))
        self.measure("whole search for a rare pattern", partial(self.search, "*rare*"))
        read = partial(self.ask, "read")
        for key in ("string", *FILLS, "document", "huge element"):
            self.measure(f"{key}, first page", partial(read, key=key))
        self.measure("string, last page", partial(read, key="string", at=str(size_bytes - 65536)))
        self.measure(
            "series, a slice of the plot", partial(self.ask, "plot", key="series", last=str(elements))
        )
        self.measure("huge element, read anyway", partial(read, key="huge element", force="yes"))
        status = Path(f"/proc/{self.pids[1]}/status").read_text()
        print(f"peak memory of ctl: {int(status.partition('VmHWM:')[2].split()[0]) // 1024} MiB")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=10_000_000)
    parser.add_argument("--megabytes", type=int, default=500)
    parser.add_argument("--elements", type=int, default=1_000_000)
    options = parser.parse_args()
    size_bytes = options.megabytes * 1_000_000
    with Cluster(shards=1, replicas=0) as cluster:
        client: Any = redis.Redis.from_url(cluster.url, socket_timeout=None)
        client.execute_command("DEBUG", "POPULATE", options.keys)
        client.setrange("string", size_bytes - 1, "x")
        client.rpush("huge element", bytes(size_bytes))
        client.execute_command("JSON.SET", "document", "$", json.dumps([{"n": 1}] * options.elements))
        for key, command in FILLS.items():
            client.eval(f"for i = 1, {options.elements} do redis.call({command}) end", 1, key)
        verb = ["cluster", "dashboard", "--no-browser", "--show-values", "--dir", str(cluster.directory)]
        with subprocess.Popen([sys.executable, "-m", "ctl.cli", *verb], stdout=subprocess.PIPE) as ctl:
            assert ctl.stdout is not None
            try:
                url = ctl.stdout.readline().decode().strip()
                Bench(url, client, (cluster.nodes[0].pid, ctl.pid)).run(size_bytes, options.elements)
            finally:
                ctl.send_signal(signal.SIGINT)


if __name__ == "__main__":
    main()
