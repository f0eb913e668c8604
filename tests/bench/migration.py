"""Atomic slot migration under load: its time and a client's longest wait, beside the peers (lineup.py).

    python tests/bench/migration.py [--migrations 6] [--slots 2000] [--keys 24000] [--hashes 25]
                                    [--fields 10000]

Two nodes pass a range of slots to each other, again and again, while one process writes to these slots as
fast as it can (INCR in pipelines) and another one at a time, noting how long each write takes. In the end
each counter must be what was acknowledged: nothing lost, nothing done twice.

Printed are medians of the migrations: the time until the target owns the slots, the CPU time of both nodes
and their children meanwhile (the writes are in it), and the longest wait until the next one begins. On a busy
machine a node's CPU time during a wait says more than the wait.
"""

import argparse
import socket
import statistics
import time
from itertools import count, islice
from multiprocessing import Process, Queue, Value
from operator import sub
from typing import Any, NamedTuple

import hiredis
from bench import Measured, cluster_of
from dumps import children_cpu_s, wait_until
from lineup import best_peer, lineup
from snapshots import Client

from gossip.slots import key_slot

COUNTERS = 50
PIPELINE = 100
REST_S = 0.3
"""Between two migrations: the source deletes the keys meanwhile."""


class Connection:
    """Requests and replies, several at a time."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._reader = hiredis.Reader()

    def call(self, *words: Any) -> Any:
        reply = self.pipeline([words])[0]
        if isinstance(reply, hiredis.ReplyError):
            raise reply
        return reply

    def pipeline(self, requests: list[tuple[Any, ...]]) -> list[Any]:
        self.socket.sendall(b"".join(map(hiredis.pack_command, requests)))
        replies: list[Any] = []
        while len(replies) < len(requests):
            while (reply := self._reader.gets()) is not False:
                replies.append(reply)
            if len(replies) < len(requests):
                data = self.socket.recv(1 << 16)
                if not data:
                    raise EOFError
                self._reader.feed(data)
        return replies


class Redirected:
    """A client of two nodes that follows MOVED; any other error is kept."""

    def __init__(self, ports: list[int]) -> None:
        self._nodes = {port: Connection(port) for port in ports}
        self._owner = ports[0]
        self.errors: list[str] = []

    def increment(self, keys: list[bytes]) -> int:
        """INCR of each; how many were acknowledged."""
        done = 0
        while keys:
            node = self._nodes[self._owner]
            again = []
            for key, reply in zip(keys, node.pipeline([(b"INCR", key) for key in keys]), strict=True):
                if not isinstance(reply, hiredis.ReplyError):
                    done += 1
                elif str(reply).startswith("MOVED"):
                    self._owner = int(str(reply).rpartition(":")[2])
                    again.append(key)
                else:
                    self.errors.append(str(reply))
            keys = again
        return done


def saturate(ports: list[int], keys: list[bytes], stop: Any, out: Any) -> None:
    """A process: writes as fast as it can."""
    client = Redirected(ports)
    rounds = done = 0
    while not stop.value:
        done += client.increment(keys)
        rounds += 1
    out.put(("saturating", rounds, done, client.errors, []))


def probe(servers: list[Measured], key: bytes, stop: Any, out: Any) -> None:
    """A process: one write at a time; of each its start, its time, and a node's CPU time in it."""
    client = Redirected([server.port for server in servers])
    done = 0
    times: list[tuple[float, float, float]] = []
    while not stop.value:
        before_s, start_s = list(map(Measured.cpu_s, servers)), time.monotonic()
        done += client.increment([key])
        took_s = time.monotonic() - start_s
        times.append((start_s, took_s, max(map(sub, map(Measured.cpu_s, servers), before_s, strict=False))))
        time.sleep(0.0005)
    out.put(("probing", done, done, client.errors, times))


def keys_in(slots: int, prefix: bytes, wanted: int) -> list[bytes]:
    """Of slots 0 to `slots`-1."""
    keys = (b"%b:%d" % (prefix, number) for number in count())
    return list(islice((key for key in keys if key_slot(key) < slots), wanted))


def fill(node: Connection, options: argparse.Namespace) -> None:
    keys = keys_in(options.slots, b"key", options.keys)
    for at in range(0, len(keys), PIPELINE):
        node.pipeline([(b"SET", key, b"x" * 32) for key in keys[at : at + PIPELINE]])
    fields = [word for number in range(options.fields) for word in (f"field:{number}", f"value:{number}")]
    for key in keys_in(options.slots, b"hash", options.hashes):
        node.call("HSET", key, *fields)


class Migration(NamedTuple):
    """Its times are monotonic."""

    start_s: float
    took_s: float
    cpu_s: float


def migrate(source: Measured, target: Measured, slots: int, probed: bytes) -> Migration:
    """Until the source sends clients to the target, and that serves them."""
    giver, taker = Connection(source.port), Connection(target.port)
    clients = [Client(source.port), Client(target.port)]

    def cpu_s() -> float:
        return source.cpu_s() + target.cpu_s() + sum(map(children_cpu_s, clients))

    def is_served(node: Connection) -> bool:
        return not isinstance(node.pipeline([(b"EXISTS", probed)])[0], hiredis.ReplyError)

    before_s, start_s = cpu_s(), time.monotonic()
    if source.name.startswith("redis"):
        taker.call("CLUSTER", "MIGRATION", "IMPORT", 0, slots - 1)
    else:
        giver.call(
            "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, slots - 1, "NODE", taker.call("CLUSTER", "MYID")
        )
    wait_until(lambda: not is_served(giver) and is_served(taker))
    took_s = time.monotonic() - start_s
    done = Migration(start_s, took_s, cpu_s() - before_s)
    time.sleep(REST_S)
    wait_until(lambda: giver.call("DBSIZE") == 0)
    return done


def measure(name: str, command: list[str], options: argparse.Namespace) -> dict[str, float]:
    with cluster_of(command, None, shards=2) as cluster:
        servers = [Measured(name, node.port, node.pid) for node in cluster.nodes]
        ports = [server.port for server in servers]
        fill(Connection(ports[0]), options)
        *counters, probed = keys_in(options.slots, b"count", COUNTERS)
        busy = [counters[each % len(counters)] for each in range(PIPELINE)]
        stop, out = Value("b", 0), Queue()
        writers = [
            Process(target=saturate, args=(ports, busy, stop, out), daemon=True),
            Process(target=probe, args=(servers, probed, stop, out), daemon=True),
        ]
        for writer in writers:
            writer.start()
        time.sleep(REST_S)
        done = [
            migrate(servers[number % 2], servers[1 - number % 2], options.slots, probed)
            for number in range(options.migrations)
        ]
        stop.value = 1
        reports = {kind: rest for kind, *rest in (out.get() for _ in writers)}
        for writer in writers:
            writer.join()
        rounds, writes, errors, _ = reports["saturating"]
        probes, _, probe_errors, waits = reports["probing"]
        expected = {key: rounds * busy.count(key) for key in counters} | {probed: probes}
        owner = Connection(ports[options.migrations % 2])
        wrong = [key for key, number in expected.items() if int(owner.call("GET", key)) != number]
        if errors or probe_errors or wrong:
            raise SystemExit(f"bench: {name}: errors {(errors + probe_errors)[:3]}, wrong counters {wrong}")
    during = [
        [wait for wait in waits if each.start_s - wait[1] <= wait[0] < each.start_s + each.took_s + REST_S]
        for each in done
    ]
    longest_s = [max(took_s for _, took_s, _ in some) for some in during]
    busiest_s = [max(cpu_s for _, _, cpu_s in some) for some in during]
    return {
        "time, ms": statistics.median(each.took_s for each in done) * 1000,
        "CPU, ms": statistics.median(each.cpu_s for each in done) * 1000,
        "longest wait, ms": statistics.median(longest_s) * 1000,
        "longest wait of all migrations, ms": max(longest_s) * 1000,
        "most CPU time of a node in one wait, ms": statistics.median(busiest_s) * 1000,
        "µs a write": (waits[-1][0] - waits[0][0]) / writes * 1e6,
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--migrations", type=int, default=6)
    parser.add_argument("--slots", type=int, default=2_000)
    parser.add_argument("--keys", type=int, default=24_000)
    parser.add_argument("--hashes", type=int, default=25)
    parser.add_argument("--fields", type=int, default=10_000)
    options = parser.parse_args()
    figures = {name: measure(name, command, options) for name, command in lineup().items()}
    print("| | " + " | ".join(figures) + " | ratio to the quicker |")
    print("|---" * (len(figures) + 2) + "|")
    for row in figures["shoal"]:
        by_server = {name: each[row] for name, each in figures.items()}
        ratio = by_server["shoal"] / by_server[best_peer(by_server)]
        print(
            "| " + " | ".join([row, *(f"{each:.1f}" for each in by_server.values()), f"{ratio:.2f}"]) + " |"
        )


if __name__ == "__main__":
    main()
