"""CPU time of a start, BGSAVE and a full synchronisation, by type, beside the quicker peer (lineup.py).

    python tests/bench/dumps.py [--elements 1000000] [--rounds 3] [--only "hashes,one hash"]

Each data set has a million elements of 10 bytes: in values of ten (a string is one element), or all in one
value. The servers take turns in every measure, and medians of the rounds are printed. `load` is the part of a
start that depends on the data, measured as DEBUG RELOAD of a fresh process; `whole start` has the process's
own beginning too. BGSAVE and the primary's part of a synchronisation include a peer's child.
"""

import argparse
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import islice
from pathlib import Path

import hiredis
from lineup import best_peer, lineup
from snapshots import DEADLINE_S, Client, Server

SMALL = 10
"""Elements of a small value, and of a request."""
PIPELINE = 1000
MEASURES = ("load", "whole start", "BGSAVE", "sync, primary", "sync, replica")
OPTIONS = ["--repl-diskless-sync-delay", "0", "--enable-debug-command", "local"]
Words = tuple[str, ...]


def _element(number: int) -> str:
    return f"val:{number * 7919 % 1_000_003:06d}"


def _strings(count: int) -> Iterator[Words]:
    for number in range(count):
        yield "SET", f"key:{number:06d}", _element(number)


def _one_string(count: int) -> Iterator[Words]:
    for first in range(0, count, SMALL):
        yield "APPEND", "key", "".join(map(_element, range(first, first + SMALL)))


def _collections(command: str, size: int | None, count: int) -> Iterator[Words]:
    """Values of `size` elements; None puts all into one."""
    size = size or count
    for first in range(0, count, SMALL):
        words = [command, f"key:{first // size:06d}"]
        for number in range(first, first + SMALL):
            if command == "HSET":
                words.append(f"f:{number % size:08d}")
            if command == "ZADD":
                words.append(str(number * 104_729 % 999_983))
            words.append(_element(number))
        yield tuple(words)


def _streams(size: int | None, count: int) -> Iterator[Words]:
    size = size or count
    for number in range(count):
        yield (
            "XADD",
            f"key:{number // size:06d}",
            f"{1_700_000_000_000 + number}-0",
            "field",
            _element(number),
        )


DATA: dict[str, Callable[[int], Iterator[Words]]] = {
    "strings": _strings,
    "one string": _one_string,
    "hashes": partial(_collections, "HSET", SMALL),
    "one hash": partial(_collections, "HSET", None),
    "lists": partial(_collections, "RPUSH", SMALL),
    "one list": partial(_collections, "RPUSH", None),
    "sets": partial(_collections, "SADD", SMALL),
    "one set": partial(_collections, "SADD", None),
    "sorted sets": partial(_collections, "ZADD", SMALL),
    "one sorted set": partial(_collections, "ZADD", None),
    "streams": partial(_streams, SMALL),
    "one stream": partial(_streams, None),
}


def fill(clients: list[Client], commands: Iterator[Words]) -> None:
    while some := list(islice(commands, PIPELINE)):
        packed = b"".join(map(hiredis.pack_command, some))
        for client in clients:
            client.socket.sendall(packed)
        for client in clients:
            for _ in some:
                if isinstance(reply := client.reply(), hiredis.ReplyError):
                    raise reply


def own_cpu_s(server: Server) -> float:
    """Of all threads, those that have ended too."""
    assert server.process is not None
    return time.clock_gettime(~server.process.pid << 3 | 2)  # what clock_getcpuclockid(3) returns


def children_cpu_s(client: Client) -> float:
    """Of those that have ended."""
    cpu = client.info("cpu")
    return float(cpu["used_cpu_sys_children"]) + float(cpu["used_cpu_user_children"])


def wait_until(condition: Callable[[], bool]) -> None:
    deadline_s = time.monotonic() + DEADLINE_S
    while not condition():
        if time.monotonic() > deadline_s:
            raise TimeoutError
        time.sleep(0.005)


def is_childless(server: Server) -> bool:
    assert server.process is not None
    return not Path(f"/proc/{server.process.pid}/task/{server.process.pid}/children").read_text()


@contextmanager
def running(name: str, command: list[str]) -> Iterator[Server]:
    with tempfile.TemporaryDirectory(prefix="shoal-bench-") as directory:
        server = Server(name, directory, command)
        try:
            server.start()
            yield server
        finally:
            server.stop()


class Bench:
    """One server with its data set, and what was measured. Nothing asks a server while it is measured."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self.client = Client(server.port)
        self.figures: dict[str, list[float]] = {measure: [] for measure in MEASURES}

    def save(self) -> None:
        def saves() -> int:
            return self.server.log.read_text().count("Background saving terminated")

        before = saves()
        with self._measured("BGSAVE"):
            self.client.call("BGSAVE")
            wait_until(lambda: saves() > before)
        assert self.client.info("persistence")["rdb_last_bgsave_status"] == "ok"

    def synchronise(self) -> None:
        with running(self.server.name, self.server.command) as replica:
            client = Client(replica.port)
            before_s = own_cpu_s(replica)
            with self._measured("sync, primary"):
                client.call("REPLICAOF", "127.0.0.1", self.server.port)
                wait_until(lambda: "sync: Finished with success" in replica.log.read_text())
                self.figures["sync, replica"].append(own_cpu_s(replica) - before_s)
            assert client.call("DBSIZE") == self.client.call("DBSIZE")

    def load(self) -> None:
        with running(self.server.name, self.server.command) as fresh:
            client = Client(fresh.port)
            Path(fresh.directory, "dump.rdb").hardlink_to(Path(self.server.directory, "dump.rdb"))
            before_s = own_cpu_s(fresh)
            client.call("DEBUG", "RELOAD", "NOSAVE")
            self.figures["load"].append(own_cpu_s(fresh) - before_s)
            assert client.call("DBSIZE") == self.client.call("DBSIZE")

    def restart(self) -> None:
        keys = self.client.call("DBSIZE")
        self.server.stop()
        self.server.start()
        self.figures["whole start"].append(own_cpu_s(self.server))
        self.client = Client(self.server.port)
        assert self.client.call("DBSIZE") == keys

    @contextmanager
    def _measured(self, measure: str) -> Iterator[None]:
        """Until a peer's child has ended."""
        children_s, own_s = children_cpu_s(self.client), own_cpu_s(self.server)
        yield
        wait_until(lambda: is_childless(self.server))
        own_s = own_cpu_s(self.server) - own_s
        self.figures[measure].append(own_s + children_cpu_s(self.client) - children_s)


def measure(kind: str, elements: int, rounds: int) -> Iterator[dict[str, float]]:
    """For each measure the medians by server."""
    servers = lineup().items()
    with ExitStack() as stack:
        benches = [Bench(stack.enter_context(running(name, run + OPTIONS))) for name, run in servers]
        fill([bench.client for bench in benches], DATA[kind](elements))
        for _ in range(rounds):
            for step in (Bench.save, Bench.synchronise, Bench.load, Bench.restart):
                for bench in benches:
                    step(bench)
    for each in MEASURES:
        yield {bench.server.name: statistics.median(bench.figures[each]) for bench in benches}


def cell(seconds: dict[str, float]) -> str:
    peer = best_peer(seconds)
    ours, theirs = seconds["shoal"], seconds[peer]
    return f"{ours * 1000:.0f} / {theirs * 1000:.0f} {peer[0].upper()} ({ours / theirs:.2f})"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--elements", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", default=",".join(DATA), help="of: " + ", ".join(DATA))
    chosen = parser.parse_args()
    print(f"CPU ms of Shoal / the quicker of {' and '.join(list(lineup())[1:])}, by its initial (ratio)")
    print("| | " + " | ".join(MEASURES) + " |")
    print("|---" * (len(MEASURES) + 1) + "|")
    for kind in chosen.only.split(","):
        cells = map(cell, measure(kind, chosen.elements, chosen.rounds))
        print("| " + " | ".join((kind, *cells)) + " |", flush=True)


if __name__ == "__main__":
    main()
