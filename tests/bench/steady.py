"""Latency and CPU at a steady rate of requests (steady.c), on nodes that are set up as in production.

    python tests/bench/steady.py [--only REGEX] [--rounds 3] [--seconds 4]

The servers take turns on core 0, and the load runs on another. Each figure is the median of the rounds.
A round is repeated if a hypervisor took a core away meanwhile: its tail would show the host, not the server.
"""

import argparse
import contextlib
import re
import statistics
import subprocess
import tempfile
from pathlib import Path

from lineup import lineup
from peer import demand
from side_by_side import pinned
from states import CLUSTER, Node, request

KEYS = 1_000_000
CONNECTIONS = 50
STOLEN_TICKS_MAX = 2  # of 10 ms
ATTEMPTS = 4
PRODUCTION = (
    f"{CLUSTER} --appendonly yes --auto-aof-rewrite-percentage 0 "
    "--maxmemory 4gb --maxmemory-policy allkeys-lru"
)
SETUPS = {  # name: options, requests a second, and what an operator sends once a second meanwhile
    "standalone, 2,000/s": ("", 2_000, ""),
    "standalone, 20,000/s": ("", 20_000, ""),
    "production, 20,000/s": (PRODUCTION, 20_000, "INFO ALL"),
    "slot statistics, 20,000/s": (PRODUCTION + " --cluster-slot-stats-enabled yes", 20_000, ""),
    "full cache, 20,000/s": ("--maxmemory 40mb --maxmemory-policy allkeys-lru", 20_000, ""),
}


def one_round(program: Path, node: Node, rate: int, seconds: float, scrape: str) -> list[float]:
    """Microseconds: the median latency, p99, p99.9, and the server's CPU for a request."""
    before_s = node.server.cpu_s()
    command = [program, *map(str, (node.server.port, rate, seconds, CONNECTIONS, KEYS))]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as load:
        while load.poll() is None:
            with contextlib.suppress(subprocess.TimeoutExpired):
                load.wait(1)
            if scrape:
                node.client.run([request(scrape)], 1)
        if load.returncode:
            raise SystemExit(f"bench: the load on {node.server.name} failed")
        count, median, p99, p999, *_ = map(float, load.communicate()[0].split())
    return [median, p99, p999, (node.server.cpu_s() - before_s) / count * 1e6]


def stolen_ticks() -> int:
    return int(Path("/proc/stat").read_text().split(maxsplit=9)[8])


def undisturbed_round(program: Path, node: Node, rate: int, seconds: float, scrape: str) -> list[float]:
    """The first such round, or else the last attempt."""
    for _ in range(ATTEMPTS):
        before = stolen_ticks()
        figures = one_round(program, node, rate, seconds, scrape)
        if stolen_ticks() - before <= STOLEN_TICKS_MAX:
            break
    return figures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--only", default="", metavar="REGEX", help="set-ups whose name matches")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=4)
    options = parser.parse_args()
    demand("cc")
    keys = [request(f"SET key:{n:012} {n:032} EX 3600") for n in range(KEYS)]
    print("| microseconds | server | median | p99 | p99.9 | CPU |\n|---|---|---|---|---|---|")
    with tempfile.TemporaryDirectory(prefix="shoal-bench-") as directory, pinned("0"):
        program = Path(directory, "steady")
        subprocess.run(["cc", "-O2", "-o", program, Path(__file__).with_suffix(".c")], check=True)
        for name, (settings, rate, scrape) in SETUPS.items():
            if not re.search(options.only, name):
                continue
            with contextlib.ExitStack() as stack:
                nodes = [Node(server, settings, "0", stack) for server in lineup()]
                for node in nodes:
                    node.client.run(keys, 500)
                rounds = [
                    [undisturbed_round(program, node, rate, options.seconds, scrape) for node in nodes]
                    for _ in range(options.rounds)
                ]
            for server, runs in zip(lineup(), zip(*rounds, strict=True), strict=True):
                figures = " | ".join(f"{statistics.median(column):.1f}" for column in zip(*runs, strict=True))
                print(f"| {name} | {server} | {figures} |", flush=True)


if __name__ == "__main__":
    main()
