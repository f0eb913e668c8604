"""What an application pays for moving from one server to the cluster of `make up`.

The cluster has three primaries with a replica each, behind one shared proxy port. One peer is a single such
pair. The other is nutcracker (twemproxy) in front of three pairs; it has no failover and no isolation across
shards. They take turns under redis-benchmark. Figures are medians of the CPU of all processes, and of the
median latency.

    python tests/bench/one_address.py [--cpu 0] [--rounds 5] [--only REGEX]
"""

import argparse
import contextlib
import csv
import re
import shlex
import statistics
import subprocess
import tempfile
from pathlib import Path
from typing import NamedTuple

from bench import AS_THE_PEERS, Measured, Server, free_port, taskset, wait_for
from peer import PEER, SHOAL, demand, peer_version
from side_by_side import pinned

from ctl.roles.plan.modes import mode_directives
from shoal.testing import Cluster

KEY, VALUE = "key:__rand_int__", "x" * 100
LIMITER = "local n = redis.call('INCR', KEYS[1]) redis.call('EXPIRE', KEYS[1], 60) return n"


class Load(NamedTuple):
    requests: int
    options: str  # of redis-benchmark
    command: list[str]


FILL = Load(300_000, "-P 50", ["SET", KEY, VALUE])
LOADS = {
    "GET, 50 clients": Load(30_000, "-c 50", ["GET", KEY]),
    "SET, 50 clients": Load(30_000, "-c 50", ["SET", KEY, VALUE]),
    "GET, one client": Load(5_000, "-c 1", ["GET", KEY]),
    "GET in pipelines of 16": Load(160_000, "-c 50 -P 16", ["GET", KEY]),
    "SET in pipelines of 16": Load(160_000, "-c 50 -P 16", ["SET", KEY, VALUE]),
    "MGET of ten": Load(5_000, "-c 50", ["MGET", *[KEY] * 10]),
    "MSET of ten": Load(5_000, "-c 50", ["MSET", *[KEY, VALUE] * 10]),
    "a script": Load(20_000, "-c 50", ["EVAL", LIMITER, "1", "n:__rand_int__"]),
    "a connection for each GET": Load(2_000, "-c 10 -k 0", ["GET", KEY]),
    "database 1: LPUSH": Load(30_000, "-c 50 --dbnum 1", ["LPUSH", "jobs", VALUE]),
    "database 1: BRPOP": Load(10_000, "-c 50 --dbnum 1", ["BRPOP", "jobs", "0.01"]),
    "PUBLISH": Load(10_000, "-c 50", ["PUBLISH", "news", VALUE]),
}
NOT_IN_NUTCRACKER = ("database 1", "PUBLISH")


class Side(NamedTuple):
    port: int
    servers: list[Measured]

    def measure(self, load: Load) -> tuple[float, float]:
        """Microseconds of CPU a request, and the median latency in milliseconds."""
        words = ["redis-benchmark", "-h", "127.0.0.1", "-p", str(self.port), "-r", "100000", "--csv"]
        words += ["-n", str(load.requests), *load.options.split(), *load.command]
        before_s = sum(server.cpu_s() for server in self.servers)
        printed = subprocess.run(words, check=True, capture_output=True, text=True, timeout=120).stdout
        took_s = sum(server.cpu_s() for server in self.servers) - before_s
        *_, last = csv.reader(printed.splitlines())
        return took_s / load.requests * 1e6, float(last[-4])


def start_peer(stack: contextlib.ExitStack, cpu: str | None) -> Side:
    def start(*options: str) -> Server:
        directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="shoal-bench-"))
        server = Server("peer", PEER, directory, cpu, *options)
        stack.callback(server.stop)
        return server

    primary = start("--repl-diskless-sync-delay", "0")
    replica = start("--replicaof", "127.0.0.1", str(primary.port))
    wait_for(lambda: "master_link_status:up" in replica.ask("INFO", "replication"), "the replica is in sync")
    return Side(primary.port, [primary, replica])


def start_nutcracker(stack: contextlib.ExitStack, cpu: str | None) -> Side:
    pairs, port = [start_peer(stack, cpu) for _ in range(3)], free_port()
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="shoal-bench-")))
    pool = ["peer:", f"listen: 127.0.0.1:{port}", "redis: true", "servers:"]
    (directory / "pool.yml").write_text("\n  ".join(pool + [f"- 127.0.0.1:{each.port}:1" for each in pairs]))
    options = ["-c", "pool.yml", "-o", "log", "-a", "127.0.0.1", "-s", str(free_port())]
    process = stack.enter_context(subprocess.Popen([*taskset(cpu), "nutcracker", *options], cwd=directory))
    stack.callback(process.kill)
    proxy = Measured("nutcracker", port, process.pid)
    wait_for(lambda: proxy.ask("PING") == "PONG", "nutcracker answers")
    return Side(port, [proxy, *(server for pair in pairs for server in pair.servers)])


def start_cluster(stack: contextlib.ExitStack, cpu: str | None, *, is_cache: bool = True) -> Side:
    config = {
        **AS_THE_PEERS,
        **mode_directives({}, is_cache=is_cache),
        "cluster-proxy-port": (port := free_port()),
        "cluster-proxy-reuse-port": "yes",
        "cluster-databases": 16,
        "cluster-unsharded-databases": "yes",
    }
    cluster = stack.enter_context(Cluster(server=shlex.join([*taskset(cpu), *SHOAL]), config=config))
    wait_for(lambda: Measured("cluster", port, 0).ask("PING") == "PONG", "the proxy port is open")
    return Side(port, [Measured(node.address, node.port, node.pid) for node in cluster.nodes])


def cells(rounds: list[list[tuple[float, float]]]) -> list[str]:
    def ratio(side: int, figure: int) -> float:
        return statistics.median(each[0][figure] / each[side][figure] for each in rounds)

    cpu_us = statistics.median(each[0][0] for each in rounds)
    to_nutcracker = f"{ratio(2, 0):.2f}" if len(rounds[0]) > 2 else ""
    return [f"{cpu_us:.1f}", f"{ratio(1, 0):.1f}", to_nutcracker, f"{ratio(1, 1):.1f}"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--cpu", help="the core for all servers")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--only", default="", metavar="REGEX")
    args = parser.parse_args()
    demand("redis-benchmark", "redis-cli", "nutcracker")
    with pinned(args.cpu), contextlib.ExitStack() as stack:
        sides = [start(stack, args.cpu) for start in (start_cluster, start_peer, start_nutcracker)]
        for side in sides:
            side.measure(FILL)
        print(f"peer: {peer_version()}\n")
        print("| request | µs of CPU | ratio to one pair | to nutcracker | latency, to one pair |")
        print("|---" * 5 + "|")
        for name, load in LOADS.items():
            if re.search(args.only, name):
                able = sides[:2] if name.startswith(NOT_IN_NUTCRACKER) else sides
                rounds = [[side.measure(load) for side in able] for _ in range(args.rounds)]
                print(f"| {name} | {' | '.join(cells(rounds))} |", flush=True)


if __name__ == "__main__":
    main()
