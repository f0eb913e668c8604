"""What it costs to keep every write: the default cluster beside Valkey's default, and two safe peers.

    python tests/bench/safety.py VALKEY_SERVER KVROCKS [--rounds 5] [--seconds 1]

Each side has three primaries with a replica each, on core 0. The clients (busy.c) run on another, and know
which primary has which of 300,000 keys; values have 100 bytes. CPU is that of all six processes.

- `Valkey` has its defaults, and can lose writes. So can `--cache`.
- `Valkey, synced` has `appendfsync always`, and each pipeline of writes ends with WAITAOF 1 1 0. WAIT 1
  precedes that, or the replica would report its sync only up to a second later.
- `Kvrocks` has `rocksdb.write_options.sync yes`. It waits for no replica, since its WAIT takes seconds.

On the slow disk, a preloaded library makes each sync take 5 ms longer. Figures are medians of rounds in which
the sides take turns.
"""

import argparse
import os
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import NamedTuple

from bench import Measured, encode, taskset, wait_for
from lineup import free_port
from peer import demand
from redis import ConnectionError as Unreachable
from redis import Redis
from side_by_side import pinned
from tables import heading, row

from preloaded import preloaded

CPU, FIRST_PORT, KEYS, IDLE_S, SILENCE_S = "0", 21_500, 100_000, 10, 0.5
TAGS, OTHER_TAGS = ("b", "c", "a"), ("f", "g", "d")  # a slot of each shard, and another
VALUE = "x" * 100
SLOW_SYNCS = r"""
#include <sys/syscall.h>
#include <unistd.h>
int fsync(int fd) { return usleep(5000), syscall(SYS_fsync, fd); }
int fdatasync(int fd) { return usleep(5000), syscall(SYS_fdatasync, fd); }
"""


class Load(NamedTuple):
    """Each client sends `text` `depth` times at once, and each reply has `lines` lines."""

    text: str
    lines: int
    clients: int
    depth: int = 1
    tags: Sequence[str] = TAGS


SHAPES = {"3 clients": (3, 1), "50 clients": (50, 1), "pipelines of 16": (50, 16)}
WRITES = {f"SET, {name}": Load(f"SET {{TAG}}##### {VALUE}", 1, *shape) for name, shape in SHAPES.items()}
READS = {f"GET, {name}": Load("GET {TAG}#####", 2, *shape) for name, shape in SHAPES.items()}


class Result(NamedTuple):
    cpu_us: float
    rate: float
    median_ms: float
    p99_ms: float


@dataclass
class Side:
    """`wait` follows each pipeline of writes, and its reply has `wait_lines` lines."""

    servers: list[Measured]
    wait: str = ""
    wait_lines: int = 0

    def cpu_s(self) -> float:
        return sum(each.cpu_s() for each in self.servers)

    @property
    def ports(self) -> list[int]:
        return [each.port for each in self.servers[:3]]

    def fill(self) -> None:
        for port, tag in zip(self.ports, TAGS, strict=True):
            with Redis(port=port, protocol=2) as client:
                for first in range(0, KEYS, 5_000):
                    client.mset({f"{{{tag}}}{at:05}": VALUE for at in range(first, first + 5_000)})


def packed(text: str) -> str:
    return "".join(encode(each.encode().split()).decode() for each in text.split(";") if each)


class Bench:
    def __init__(self, stack: ExitStack, options: argparse.Namespace) -> None:
        self._stack, self._options, self._next_port = stack, options, FIRST_PORT
        self._directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self._program = self._directory / "busy"
        subprocess.run(["cc", "-O2", "-o", self._program, Path(__file__).with_name("busy.c")], check=True)
        self._slow = {"LD_PRELOAD": preloaded(SLOW_SYNCS, self._directory)}

    def _environment(self, is_slow: bool) -> dict[str, str]:
        return {**os.environ, **(self._slow if is_slow else {})}

    def cluster(self, *options: str, is_slow: bool = False) -> list[Measured]:
        """Shoal's seventh port is the proxy port."""
        port, self._next_port = self._next_port, self._next_port + 10
        ctl = [*taskset(CPU), Path(sys.executable).with_name("ctl"), "cluster"]
        where = ["--dir", self._directory / str(port), "--yes"]
        proxy = [] if "--server" in options else ["--proxy-port", str(port + 6)]
        create = [*ctl, "create", *where, "--base-port", str(port), *proxy, *options]
        self._stack.callback(subprocess.run, [*ctl, "destroy", *where], capture_output=True)
        subprocess.run(create, env=self._environment(is_slow), check=True, capture_output=True)
        return [Measured("", at, Redis(port=at).info()["process_id"]) for at in range(port, port + 6)]

    def kvrocks(self, is_slow: bool) -> list[Measured]:
        servers: list[Measured] = []
        for number in range(6):
            port = free_port()
            options = {"port": port, "dir": self._directory / str(port), "rocksdb.write_options.sync": "yes"}
            options |= {"workers": 1} | ({"replicaof": f"127.0.0.1 {servers[-3].port}"} if number > 2 else {})
            words = [word for name, value in options.items() for word in (f"--{name}", str(value))]
            command = [*taskset(CPU), self._options.kvrocks, *words]
            process = subprocess.Popen(command, env=self._environment(is_slow), stdout=subprocess.DEVNULL)
            self._stack.enter_context(process)
            self._stack.callback(process.kill)
            servers.append(Measured("", port, process.pid))
        wait_for(lambda: all(map(is_linked, servers[3:])), "Kvrocks's replicas are linked", 60)
        return servers

    def safe_sides(self, is_slow: bool) -> dict[str, Side]:
        synced = "--server", self._options.valkey, "--", "--appendonly", "yes", "--appendfsync", "always"
        return {
            "Shoal": Side(self.cluster(is_slow=is_slow)),
            "Valkey, synced": Side(self.cluster(*synced, is_slow=is_slow), "WAIT 1 0;WAITAOF 1 1 0", 4),
            "Kvrocks": Side(self.kvrocks(is_slow)),
        }

    def start(self, side: Side, load: Load, seconds: float, ports: Sequence[int] = ()) -> subprocess.Popen:
        is_write = load.text.startswith("SET")
        words = [seconds, load.clients, load.lines * load.depth + side.wait_lines * is_write]
        for port, tag in zip(ports or side.ports, load.tags, strict=False):
            words += port, packed(load.text.replace("TAG", tag)) * load.depth + packed(side.wait) * is_write
        return subprocess.Popen([self._program, *map(str, words)], stdout=subprocess.PIPE)

    def run(self, side: Side, load: Load, ports: Sequence[int] = ()) -> Result:
        before_s, began_s = side.cpu_s(), time.monotonic()
        with self.start(side, load, self._options.seconds, ports) as clients:
            output = clients.communicate()[0]
        if clients.returncode:
            raise SystemExit(f"bench: the load {load.text[:20]} failed")
        count, median_us, p99_us = map(float, output.split())
        count *= load.depth
        rate = count / (time.monotonic() - began_s)
        return Result((side.cpu_s() - before_s) / count * 1e6, rate, median_us / 1000, p99_us / 1000)

    def in_turns(self, sides: dict[str, Side], load: Load) -> dict[str, Result]:
        rounds = [[self.run(side, load) for side in sides.values()] for _ in range(self._options.rounds)]
        return dict(zip(sides, map(medians, zip(*rounds, strict=True)), strict=True))

    def read_beside_writers_ms(self, side: Side) -> float:
        with self.start(side, WRITES["SET, 50 clients"], self._options.seconds + 1):
            return self.run(side, Load("EXISTS {TAG}", 1, 3, tags=OTHER_TAGS)).median_ms

    def transaction_ratio(self, side: Side) -> float:
        """The latency of one that writes to two shards, to that of a SET; both at the proxy port."""
        loads = Load("MULTI;SET {a}##### v;SET {b}##### v;EXEC", 6, 1), Load("SET {a}##### v", 1, 1)
        proxy, rounds = [side.ports[0] + 6], range(self._options.rounds)
        whole, one = (median(self.run(side, each, proxy).median_ms for _ in rounds) for each in loads)
        return whole / one


def is_linked(replica: Measured) -> bool:
    with suppress(Unreachable), Redis(port=replica.port, protocol=2) as client:
        return client.info("replication").get("master_link_status") == "up"
    return False


def medians(results: Iterable[Result]) -> Result:
    return Result(*map(median, zip(*results, strict=True)))


def idle_ms(sides: dict[str, Side]) -> dict[str, float]:
    """CPU in each second."""
    time.sleep(IDLE_S)
    before_s = {name: side.cpu_s() for name, side in sides.items()}
    time.sleep(IDLE_S)
    return {name: (side.cpu_s() - before_s[name]) / IDLE_S * 1000 for name, side in sides.items()}


def read_after_silence_ms(sides: dict[str, Side]) -> dict[str, float]:
    took_ms: dict[str, list[float]] = {name: [] for name in sides}
    with ExitStack() as stack:
        addresses = {name: ("127.0.0.1", side.ports[0]) for name, side in sides.items()}
        clients = {name: stack.enter_context(socket.create_connection(at)) for name, at in addresses.items()}
        for name, client in [*clients.items()] * 25:
            time.sleep(SILENCE_S / len(sides))
            began_s = time.perf_counter()
            client.sendall(b"GET {b}00000\r\n")
            assert client.recv(1024).startswith(b"$")
            took_ms[name].append((time.perf_counter() - began_s) * 1000)
    return {name: median(times) for name, times in took_ms.items()}


def rates(name: str, results: Iterable[Result]) -> str:
    return row(name, *(f"{each.rate:,.0f}/s, {each.p99_ms:.1f} ms" for each in results))


def on_this_disk(bench: Bench, valkey: str) -> list[str]:
    """Prints the table of CPU; returns rows for that of rates."""
    safe, rows = bench.safe_sides(is_slow=False), []
    unsafe = {"Valkey": Side(bench.cluster("--server", valkey)), "--cache": Side(bench.cluster("--cache"))}
    sides = safe | unsafe
    for side in sides.values():
        side.fill()
    print(heading("", "Shoal", "to Valkey, synced", "to Kvrocks", "to Valkey", "`--cache` to Valkey"))

    def show(name: str, unit: str, figures: dict[str, float]) -> None:
        ours, synced, kvrocks, default, cache = figures.values()
        ratios = ours / synced, ours / kvrocks, ours / default, cache / default
        print(row(name, f"{ours:.3g} {unit}", *(f"{each:.2f}" for each in ratios)), flush=True)

    for name, load in (WRITES | READS).items():
        results = bench.in_turns(sides, load)
        show(name, "µs", {side: each.cpu_us for side, each in results.items()})
        rows += [rates(name, map(results.__getitem__, safe))] * (name in WRITES)
    show("idle, each second", "ms", idle_ms(sides))
    show("latency of a GET after silence", "ms", read_after_silence_ms(sides))
    return [
        *rows,
        row("a transaction's latency, to a SET's", f"{bench.transaction_ratio(safe['Shoal']):.1f}", "", ""),
    ]


def on_a_slow_disk(bench: Bench) -> list[str]:
    sides = bench.safe_sides(is_slow=True)
    rows = [
        rates(f"slow disk: {name}", bench.in_turns(sides, load).values()) for name, load in WRITES.items()
    ]
    reads = (f"{bench.read_beside_writers_ms(side):.2f} ms" for side in sides.values())
    ratio = f"{bench.transaction_ratio(sides['Shoal']):.1f}"
    return [
        *rows,
        row("slow disk: a transaction's latency, to a SET's", ratio, "", ""),
        row("slow disk: median read beside 50 writers", *reads),
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("valkey", type=os.path.abspath)
    parser.add_argument("kvrocks")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=1, help="of a round")
    options = parser.parse_args()
    demand("cc")
    with pinned(CPU):
        with ExitStack() as stack:
            rows = on_this_disk(Bench(stack, options), options.valkey)
        with ExitStack() as stack:
            rows += on_a_slow_disk(Bench(stack, options))
    print("", heading("", "Shoal", "Valkey, synced", "Kvrocks"), *rows, sep="\n")


if __name__ == "__main__":
    main()
