"""One Shoal node beside its peer (peer.py), measured in turns: strings in cluster mode owning all slots, the
other types in standalone mode (redis-benchmark's MSET names keys of many slots).

`make bench` prints medians of redis-benchmark's rates and of the server's CPU time a command, their ratios,
and memory.py's table. Server and client are pinned to a core each when there are two. The machine is
shared and noisy, so the ratios of one run are what counts; CPU time a command is the steadier of the two.

`persistence` is what keeping data costs: saving under writes, and the append-only file;
`pauses`, what a client waits meanwhile (snapshots.py, persistence.py and pauses.py beside this file tell
more).

    python tests/bench/bench.py [--rounds 5] [--quick] [--json] [--tests ZADD,]
                                [--only strings|types|memory|persistence|pauses]
"""

import argparse
import contextlib
import csv
import io
import json
import os
import shlex
import signal
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import memory
import pauses
import persistence
import snapshots
from lineup import free_port
from peer import COMMANDS, demand, peer_version

from shoal.testing import Cluster

ROOT = Path(__file__).resolve().parents[2]
DEPTHS = {1: 60_000, 16: 400_000, 64: 600_000}
"""Pipeline depth → requests a round."""
TYPE_DEPTHS = {1: 30_000, 16: 150_000, 64: 300_000}
TYPES: dict[str, list[str]] = {
    "INCR": ["-t", "incr"],
    "LPUSH": ["-t", "lpush"],
    "RPOP": ["-t", "rpop"],
    "SADD": ["-t", "sadd"],
    "HSET": ["-t", "hset"],
    "SPOP": ["-t", "spop"],
    "ZADD": ["-t", "zadd"],
    "ZPOPMIN": ["-t", "zpopmin"],
    "LRANGE_100": ["-t", "lrange"],
    "MSET": ["-t", "mset"],
    "MGET": ["MGET", *["key:__rand_int__"] * 10],
    "XADD": ["XADD", "stream:bench", "*", "field", "__rand_int__"],
    "EVAL": ["EVAL", "return redis.call('INCR', KEYS[1])", "1", "counter:__rand_int__"],
    "PUBLISH": ["PUBLISH", "channel:bench", "message"],
}
"""Name → what redis-benchmark is told; LRANGE_100 is the first of the four ranges its test measures,
PUBLISH has one subscriber.
"""

KEPT_KEYS = 1_000_000
CLIENTS = 50
VALUE_BYTES = 32


@dataclass(eq=False)
class Measured:
    """A server process with its port; `cpu_s` is what it has used so far, user and system."""

    name: str
    port: int
    pid: int

    def ask(self, *args: str) -> str:
        done = subprocess.run(
            ["redis-cli", "-p", str(self.port), *args], capture_output=True, text=True, check=False
        )
        return done.stdout.strip()

    def cpu_s(self) -> float:
        """By the clock that clock_getcpuclockid names, which also counts threads that have ended."""
        return time.clock_gettime(~self.pid << 3 | 2)

    def rss_bytes(self) -> int:
        return int(Path(f"/proc/{self.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


class Server(Measured):
    """Starts a single server in `directory`."""

    def __init__(self, name: str, command: list[str], directory: str, cpu: str | None, *options: str) -> None:
        port = free_port()
        args = ["--port", str(port), "--save", "", "--appendonly", "no", "--dir", directory]
        args += ["--bind", "127.0.0.1", "--cluster-config-file", f"nodes-{port}.conf", *options]
        self.process = subprocess.Popen(
            [*taskset(cpu), *command, *args], cwd=ROOT, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )
        super().__init__(name, port, self.process.pid)
        # Somebody else's server may have taken the port meanwhile.
        wait_for(lambda: f"process_id:{self.pid}\n" in self.ask("INFO", "server"), f"{name} answers", 60)

    def stop(self) -> None:
        self.process.send_signal(signal.SIGTERM)
        try:
            self.process.wait(10)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()


def taskset(cpu: str | None) -> list[str]:
    return ["taskset", "-c", cpu] if cpu is not None else []


AS_THE_PEERS = {"cluster-node-timeout": 15_000, "appendonly": "no"}
"""Their defaults, which make a cluster a cache."""


def cluster_of(command: list[str], cpu: str | None, *options: str, shards: int = 1) -> Cluster:
    """Its nodes are fresh processes, not forks. `options` are pairs such as "--maxmemory", "1gb"."""
    config = {**AS_THE_PEERS, **dict(zip(options[::2], options[1::2], strict=True))}
    return Cluster(shards=shards, replicas=0, server=shlex.join([*taskset(cpu), *command]), config=config)


def wait_for(condition, what: str, timeout_s: float = 20.0) -> None:
    end_s = time.monotonic() + timeout_s
    while not condition():
        if time.monotonic() > end_s:
            raise SystemExit(f"bench: gave up waiting until {what}")
        time.sleep(0.05)


@contextlib.contextmanager
def subscriber(server: Measured, pinned: list[str]) -> Iterator[None]:
    """A client that is subscribed to what PUBLISH publishes to."""
    channel = TYPES["PUBLISH"][1]
    command = [*pinned, "redis-cli", "-p", str(server.port), "SUBSCRIBE", channel]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as listener:
        wait_for(lambda: server.ask("PUBSUB", "NUMSUB", channel).endswith("1"), "somebody is subscribed")
        yield
        listener.kill()


def measure(
    server: Measured, what: list[str], depth: int, requests: int, cpu: str | None
) -> tuple[float, float]:
    """(requests a second, microseconds of server CPU a request) of one run of redis-benchmark."""
    pinned = taskset(cpu)
    before_s = server.cpu_s()
    with subscriber(server, pinned) if what[0] == "PUBLISH" else contextlib.nullcontext():
        done = subprocess.run(
            [
                *pinned, "redis-benchmark", "-p", str(server.port), "-P", str(depth), "-n", str(requests),
                "-c", str(CLIENTS), "-d", str(VALUE_BYTES), "-r", "100000", "--csv", *what,
            ],
            capture_output=True, text=True, check=True,
        )  # fmt: skip
    used_s = server.cpu_s() - before_s
    rows = [row for row in csv.reader(io.StringIO(done.stdout)) if row and row[0] != "test"]
    ours = [row for row in rows if "needed to benchmark" not in row[0]]
    runs = len(rows)
    return float(ours[0][1]), used_s / (requests * runs) * 1e6


def encode(command: list[bytes]) -> bytes:
    head = b"*%d\r\n" % len(command)
    return head + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in command)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5, help="runs of each measure; medians are printed")
    parser.add_argument("--quick", action="store_true", help="a tenth of the requests, no memory measure")
    parser.add_argument("--json", action="store_true")
    parser.add_argument("--only", choices=("strings", "types", "memory", "persistence", "pauses"))
    parser.add_argument("--tests", help="names of commands, with commas between: no others are measured")
    options = parser.parse_args()
    demand("redis-server", "redis-benchmark", "redis-cli")
    cpus = sorted(os.sched_getaffinity(0))
    server_cpu, client_cpu = (str(cpus[0]), str(cpus[1])) if len(cpus) > 1 else (None, None)
    results: Results = {}
    parts = {"strings": (True, run_strings), "types": (False, run_types)}
    for part, (in_cluster, run) in parts.items():
        if options.only in (None, part):
            with servers(server_cpu, in_cluster) as pair:
                run(pair, options, client_cpu, results)
    if options.only in (None, "persistence") and not options.tests:
        run_persistence(options, results)
    found = {}
    if options.only in (None, "pauses") and not options.tests:
        found = pauses.latencies(kept_keys(options), min(options.rounds, 3))
        for situation, by_server in found.items():
            for at, what in enumerate(("median", "p99", "longest")):
                times = {name: [figures[at]] for name, figures in by_server.items()}
                results[f"an answer, {situation}: {what}, ms"] = times
    if results:
        show(results, options.json)
    if options.only in (None, "memory") and not (options.quick or options.tests or options.json):
        memory.show(list(memory.ROWS))


Results = dict[str, dict[str, list[float]]]
"""Measure → server → the figures of every round."""


@contextlib.contextmanager
def servers(cpu: str | None, in_cluster: bool) -> Iterator[list[Measured]]:
    """Both servers, fresh."""
    with tempfile.TemporaryDirectory(prefix="shoal-bench-") as directory, contextlib.ExitStack() as stack:
        started: list[Measured] = []
        for name, command in COMMANDS.items():
            if in_cluster:
                [node] = stack.enter_context(cluster_of(command, cpu)).nodes
                started.append(Measured(name, node.port, node.pid))
            else:
                started.append(server := Server(name, command, directory, cpu))
                stack.callback(server.stop)
        yield started


def run_strings(pair: list[Measured], options: argparse.Namespace, cpu: str | None, results: Results) -> None:
    tests = {"SET": ["-t", "set"], "GET": ["-t", "get"]}
    run_rates(pair, options, cpu, results, tests, DEPTHS)


def run_types(pair: list[Measured], options: argparse.Namespace, cpu: str | None, results: Results) -> None:
    run_rates(pair, options, cpu, results, TYPES, TYPE_DEPTHS)


def run_rates(
    pair: list[Measured],
    options: argparse.Namespace,
    cpu: str | None,
    results: Results,
    tests: dict[str, list[str]],
    depths: dict[int, int],
) -> None:
    if options.tests:
        tests = {name: what for name, what in tests.items() if name in options.tests.split(",")}
    for _ in range(options.rounds):
        for depth, requests in depths.items():
            count = requests // 10 if options.quick else requests
            for name, what in tests.items():
                for server in pair:
                    rate, cpu_us = measure(server, what, depth, count, cpu)
                    measured = (
                        (f"{name} depth {depth}, requests/s", rate),
                        (f"{name} depth {depth}, CPU us", cpu_us),
                    )
                    for row, figure in measured:
                        results.setdefault(row, {}).setdefault(server.name, []).append(figure)


def kept_keys(options: argparse.Namespace) -> int:
    return KEPT_KEYS // 10 if options.quick else KEPT_KEYS


def run_persistence(options: argparse.Namespace, results: Results) -> None:
    for name in ("shoal", "peer"):
        for load, figures in snapshots.measure(name, kept_keys(options), min(options.rounds, 3)):
            results.setdefault(f"BGSAVE, s; writers: {load}", {})[name] = [figures.took_s]
    requests = persistence.SECTIONS["aof"][1] // (5 if options.quick else 1)
    rates, cpu_us = persistence.sets(options.rounds, requests, 16, CLIENTS, ("off", "everysec"))
    for row, measured in (("rate", rates), ("CPU", cpu_us)):
        for name in ("shoal", "peer"):
            middles = [statistics.median(measured[name, mode]) for mode in ("everysec", "off")]
            what = f"SET depth 16 with appendonly everysec, of the {row} without"
            results.setdefault(what, {})[name] = [middles[0] / middles[1]]


def show(results: dict[str, dict[str, list[float]]], as_json: bool) -> None:
    medians = {
        measure: {name: statistics.median(values) for name, values in by_server.items()}
        for measure, by_server in results.items()
    }
    if as_json:
        print(json.dumps(medians, indent=2))
        return
    print(f"{'':60}{'shoal':>12}{peer_version():>14}{'ratio':>8}")
    for measure, by_server in sorted(medians.items(), key=lambda item: "CPU us" in item[0]):
        ours, theirs = by_server["shoal"], by_server["peer"]
        digits = 0 if "requests/s" in measure else 2
        print(f"{measure:60}{ours:12.{digits}f}{theirs:14.{digits}f}{ours / theirs:8.2f}")


if __name__ == "__main__":
    main()
