"""What a client feels while a node saves, rewrites, synchronises and loads: Shoal beside its peer.

    python tests/bench/pauses.py [--keys 1000000] [--rounds 3] [--only latency|turns]
    python tests/bench/pauses.py --only large [--keys 1000000] [--rounds 3] [--commands] [TYPE ...]

`latency`: one connection, one request at a time, SET and GET in turns on a million keys: median, 99th
percentile and longest time of an answer, while nothing else happens, with an append-only file, during a
BGSAVE, the rewrite of an append-only file, a full synchronisation, and a start (whose answers are errors, but
answers). `turns`: the longest time for which a Shoal node served nobody, during a full synchronisation under
load at pipeline 16: any step of any of its tasks, but for the loop's, which serves.

Nothing is pinned: server and client share what processors there are, as they would anywhere.

`large`: a BGSAVE (with `--commands`, an AOF rewrite without a preamble) of one value with `--keys` elements,
to which a client keeps writing. Another client writes small keys. Its stall is the CPU time of the server's
main thread between its request and the reply. To make that exact, both share one core, where the server has
the lowest priority. Each figure is the worst of all rounds.
"""

import argparse
import itertools
import json
import os
import random
import select
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from array import array
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import hiredis
from peer import peer_version
from snapshots import COMMANDS, Client

ROOT = Path(__file__).resolve().parents[2]
DEADLINE_S = 120.0
POLL_S = 0.1
QUIET_S = 3.0
LONG_MS = 2.0
SITUATIONS = ("nothing else", "appendonly everysec", "BGSAVE", "AOF rewrite", "full sync", "loading")
Window = tuple[int, int]
"""Monotonic nanoseconds, the same in all processes."""


class Server:
    """A process with a directory of its own; `instrumented` writes long steps to `steps` in it."""

    def __init__(self, name: str, directory: Path, *arguments: str) -> None:
        self.name, self.directory, self.arguments = name, directory, arguments
        directory.mkdir(parents=True, exist_ok=True)
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            self.port = int(probe.getsockname()[1])
        self.process: subprocess.Popen[bytes] | None = None

    def start(self, *, wait: bool = True) -> None:
        command = (
            [sys.executable, __file__, "--serve"] if self.name == "instrumented" else COMMANDS[self.name]
        )
        known = ["--port", str(self.port), "--save", "", "--dir", str(self.directory)]
        known += ["--repl-diskless-sync-delay", "0"]
        log = (self.directory / "log").open("ab")
        with log:
            self.process = subprocess.Popen(
                [*command, *known, *self.arguments], stdout=log, stderr=log, cwd=ROOT,
                env={**os.environ, "PYTHONPATH": str(ROOT)},
            )  # fmt: skip
        if wait:
            self.wait_until_ready()

    def wait_until_ready(self) -> None:
        wait_for(lambda: self.answer() == b"+PONG\r\n", f"{self.name} serves", 0.005)

    def answer(self) -> bytes:
        with suppress(OSError), socket.create_connection(("127.0.0.1", self.port), timeout=10) as link:
            link.sendall(b"PING\r\n")
            return link.recv(100)
        return b""

    def client(self) -> Client:
        return Client(self.port)

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def end(self) -> None:
        assert self.process is not None
        self.process.terminate()
        self.process.wait()


def wait_for(condition: Callable[[], bool], what: str, period_s: float = POLL_S) -> None:
    end_s = time.monotonic() + DEADLINE_S
    while not condition():
        if time.monotonic() > end_s:
            raise SystemExit(f"bench: gave up waiting until {what}")
        time.sleep(period_s)


# The client, in a process of its own


def probe(port: int, keys: int) -> None:
    """Asks until standard input ends; then writes when it asked, and how long each answer took."""
    rng = random.Random(port)
    starts, took = array("q"), array("q")
    reader, link = hiredis.Reader(), None
    while not select.select([sys.stdin], [], [], 0)[0]:
        for number in range(20):
            key = f"key:{rng.randrange(keys):06d}"
            words = ("SET", key, f"val:{rng.randrange(keys):06d}") if number & 1 else ("GET", key)
            start_ns = time.monotonic_ns()
            try:
                if link is None:
                    link = socket.create_connection(("127.0.0.1", port), DEADLINE_S)
                    link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    start_ns = time.monotonic_ns()
                link.sendall(hiredis.pack_command(words))
                while reader.gets() is False:
                    data = link.recv(65536)
                    if not data:
                        raise ConnectionResetError
                    reader.feed(data)
            except OSError:
                link, reader = None, hiredis.Reader()
                time.sleep(0.002)
                continue
            starts.append(start_ns)
            took.append(time.monotonic_ns() - start_ns)
    sys.stdout.buffer.write(len(starts).to_bytes(8, "little") + starts.tobytes() + took.tobytes())


class Probe:
    """`between` gives the times of a window's answers in ms, when it has ended."""

    def __init__(self, port: int, keys: int) -> None:
        self._process = subprocess.Popen(
            [sys.executable, __file__, "--probe", str(port), str(keys)],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE,
        )  # fmt: skip
        self._starts, self._took = array("q"), array("q")

    def end(self) -> None:
        data, _ = self._process.communicate(b"\n")
        size = int.from_bytes(data[:8], "little") * 8
        self._starts.frombytes(data[8 : 8 + size])
        self._took.frombytes(data[8 + size :])

    def between(self, window: Window) -> list[float]:
        """Of what was asked or waited for in it."""
        first, last = window
        pairs = zip(self._starts, self._took, strict=True)
        return [took / 1e6 for start, took in pairs if start + took >= first and start <= last]


# What happens meanwhile


def measured(server: Server, keys: int, rounds: int, act: Callable[[], Window]) -> list[float]:
    one = Probe(server.port, keys)
    windows = []
    for _ in range(rounds):
        time.sleep(0.5)  # let what was before settle
        windows.append(act())
    one.end()
    return [took for window in windows for took in one.between(window)]


def quiet(_server: Server) -> Window:
    start_ns = time.monotonic_ns()
    time.sleep(QUIET_S)
    return start_ns, time.monotonic_ns()


def background(server: Server, command: str, field: str) -> Window:
    client = server.client()
    start_ns = time.monotonic_ns()
    client.call(command)
    wait_for(lambda: client.info("persistence")[field] == "0", f"{command} is done")
    return start_ns, time.monotonic_ns()


def full_sync(server: Server) -> Window:
    """The replica takes what comes and keeps nothing: what counts is the giving side."""
    start_ns = time.monotonic_ns()
    subprocess.run(
        ["redis-cli", "-p", str(server.port), "--rdb", "-"],
        stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, check=True,
    )  # fmt: skip
    return start_ns, time.monotonic_ns()


def load(server: Server) -> Window:
    server.kill()
    server.start(wait=False)
    wait_for(lambda: server.answer() != b"", "it listens", 0.002)
    start_ns = time.monotonic_ns()
    server.wait_until_ready()
    return start_ns, time.monotonic_ns()


def situations(server: Server, keys: int, rounds: int) -> Iterator[tuple[str, list[float]]]:
    client = server.client()
    client.fill(keys)
    if client.call("SAVE") != b"OK":
        raise SystemExit("bench: SAVE failed")
    yield "nothing else", measured(server, keys, rounds, lambda: quiet(server))
    saving = "rdb_bgsave_in_progress"
    yield "BGSAVE", measured(server, keys, rounds, lambda: background(server, "BGSAVE", saving))
    yield "full sync", measured(server, keys, rounds, lambda: full_sync(server))
    yield "loading", measured(server, keys, rounds, lambda: load(server))
    client = server.client()
    client.call("CONFIG", "SET", "appendonly", "yes")
    rewriting = "aof_rewrite_in_progress"
    wait_for(lambda: client.info("persistence")[rewriting] == "0", "the append-only file is there")
    yield "appendonly everysec", measured(server, keys, rounds, lambda: quiet(server))
    yield "AOF rewrite", measured(server, keys, rounds, lambda: background(server, "BGREWRITEAOF", rewriting))


def latencies(keys: int, rounds: int) -> dict[str, dict[str, tuple[float, float, float]]]:
    """Situation → server → median, 99th percentile and maximum in ms."""
    found: dict[str, dict[str, tuple[float, float, float]]] = {name: {} for name in SITUATIONS}
    for name in ("shoal", "peer"):
        with directory() as path:
            server = Server(name, path)
            try:
                server.start()
                for situation, took in situations(server, keys, rounds):
                    took.sort()
                    p99 = took[int(len(took) * 0.99)]
                    found[situation][name] = (statistics.median(took), p99, took[-1])
            finally:
                server.kill()
    return found


def show_latencies(found: dict[str, dict[str, tuple[float, float, float]]], keys: int) -> None:
    print(f"\n| answers meanwhile, {keys:,} keys, p50 / p99 / longest in ms | Shoal | {peer_version()} |")
    print("|---|---|---|")
    for situation, by_server in found.items():
        cells = [" / ".join(f"{value:.2f}" for value in by_server[name]) for name in ("shoal", "peer")]
        print(f"| {situation} | {cells[0]} | {cells[1]} |")


# Turns


def serve(argv: list[str]) -> int:
    """A node that writes down every long step of its tasks: wall and processor time."""
    import trio

    from node import __main__ as entry

    directory = Path(argv[argv.index("--dir") + 1])

    class Steps(trio.abc.Instrument):
        def __init__(self) -> None:
            self.begun = (0, 0.0, 0)
            self.scheduled = os.open("/proc/thread-self/schedstat", os.O_RDONLY)
            self.out = (directory / "steps").open("w", buffering=1)

        def before_task_step(self, task: trio.lowlevel.Task) -> None:
            self.begun = (time.monotonic_ns(), time.thread_time(), self.queued_ns())

        def after_task_step(self, task: trio.lowlevel.Task) -> None:
            if task.name == "node.net.loop.EventLoop.run":
                return
            start_ns, cpu_s, queued_ns = self.begun
            wall_ms = (time.monotonic_ns() - start_ns) / 1e6
            if wall_ms > LONG_MS:
                cpu_ms = (time.thread_time() - cpu_s) * 1e3
                own_ms = wall_ms - (self.queued_ns() - queued_ns) / 1e6
                step = [start_ns, wall_ms, own_ms, cpu_ms, task.name]
                self.out.write(json.dumps(step) + "\n")

        def queued_ns(self) -> int:
            """For how long this thread has waited, in all, while others had its processor."""
            return int(os.pread(self.scheduled, 100, 0).split()[1])

    steps = Steps()
    run = trio.run
    trio.run = lambda *args, **options: run(*args, **options, instruments=[steps])  # type: ignore[assignment]
    return entry.start(argv)


def turns(keys: int, rounds: int) -> None:
    """Primary and replica, a full synchronisation between them, under load."""
    found = []
    for _ in range(rounds):
        with directory() as path:
            primary, replica = Server("instrumented", path / "p"), Server("instrumented", path / "r")
            try:
                found.append(one_sync(primary, replica, keys))
            finally:
                primary.kill()
                replica.kill()
    print(f"\nlongest step during a full synchronisation of {keys:,} keys under load")
    for at, role in enumerate(("primary", "replica")):
        wall_ms, own_ms, cpu_ms = (max(each[at][n] for each in found) for n in range(3))
        print(
            f"  {role:8} {wall_ms:6.1f} ms, {own_ms:6.1f} ms without the time for which other processes had "
            f"the processor, {cpu_ms:6.1f} ms of a processor"
        )


def one_sync(primary: Server, replica: Server, keys: int) -> list[tuple[float, ...]]:
    """The longest steps of both."""
    primary.start()
    replica.start()
    primary.client().fill(keys)
    busy = subprocess.Popen(
        ["redis-benchmark", "-p", str(primary.port), "-t", "set", "-P", "16", "-c", "20", "-l",
         "-r", str(keys), "-d", "10", "-q"],
        stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
    )  # fmt: skip
    try:
        time.sleep(1)
        start_ns = time.monotonic_ns()
        follower = replica.client()
        follower.call("REPLICAOF", "127.0.0.1", primary.port)
        wait_for(lambda: follower.info("replication")["master_link_status"] == "up", "both are linked")
        window = start_ns, time.monotonic_ns()
    finally:
        busy.kill()
        busy.wait()
    return [longest_step(server, window) for server in (primary, replica)]


def longest_step(server: Server, window: Window) -> tuple[float, ...]:
    """Wall time, the same without the wait for a processor, and processor time, each the greatest, in ms."""
    steps = [json.loads(line) for line in (server.directory / "steps").read_text().splitlines()]
    inside = [step for step in steps if window[0] <= step[0] <= window[1]] or [[0, 0.0, 0.0, 0.0, ""]]
    return tuple(max(step[at] for step in inside) for at in (1, 2, 3))


# Beside a large value

LARGE = {
    "string": ("", "APPEND v " + "@-" * 10),
    "hash": ("", "HSET v field:@ value:@"),
    "expiring-hash": ("", "HSETEX v EX 9000 FIELDS 1 field:@ value:@"),
    "list": ("", "RPUSH v element:@"),
    "set": ("", "SADD v member:@"),
    "zset": ("", "ZADD v @ member:@"),
    "stream": ("XGROUP CREATE v g 0 MKSTREAM", "XADD v * field value:@"),
    "array": ("", "ARSET v @ element:@"),
    "json": ("JSON.SET v $ []", 'JSON.ARRAPPEND v $ {"id":@,"name":"user:@"}'),
    "series": ("", "TS.ADD v @ 0.@"),
    "bloom": ("", "BF.ADD v @"),
    "cuckoo": ("CF.RESERVE v 4000000", "CF.ADD v @"),
    "count-min": ("CMS.INITBYDIM v 1000000 4", "CMS.INCRBY v @ 1"),
    "top-k": ("TOPK.RESERVE v 100 1000000 4 0.9", "TOPK.ADD v @"),
    "t-digest": ("TDIGEST.CREATE v COMPRESSION 1000", "TDIGEST.ADD v @"),
    "suggestions": ("", "FT.SUGADD v word@ 1"),
    "vectors": ("", "VADD v VALUES 3 @ 0.@e6 1e5 @ M 4 EF 4"),
    "1000-hashes": ("", "HSET v# field:@ value:@"),
    "1000-strings": ("", "APPEND v# " + "@-" * 15),
}
"""The request that creates each value, and the one that adds element number `@`. With `#`, the elements are
spread over many keys, and the writer sends pipelines."""
SMALL_KEYS = 20_000


def additions(name: str, numbers: range) -> bytes:
    requests = (LARGE[name][1].replace("@", str(at)).replace("#", str(at % 1000)) for at in numbers)
    return b"".join(hiredis.pack_command(tuple(request.split())) for request in requests)


def fill_large(client: Client, name: str, count: int) -> None:
    if create := LARGE[name][0]:
        client.call(*create.split())
    for start in range(0, count, 5000):
        batch = range(start, min(start + 5000, count))
        client.socket.sendall(additions(name, batch))
        for _ in batch:
            if isinstance(reply := client.reply(), hiredis.ReplyError):
                raise SystemExit(f"bench: {reply}")
    if name == "stream":  # makes all entries pending
        while client.call("XREADGROUP", "GROUP", "g", "c", "COUNT", 1000, "STREAMS", "v", ">"):
            pass


def beside_large(server: Server, writes: Iterator[bytes], *, as_commands: bool) -> tuple[float, ...]:
    """One snapshot: the longest stall and the writer's longest wait in ms, and the extra memory in MB."""
    assert server.process is not None
    process = Path(f"/proc/{server.process.pid}")
    other, writer, stalls, waits = server.client(), server.client(), [], []

    def cpu_ms() -> float:
        return int((process / "schedstat").read_text().split()[0]) / 1e6

    def peak_mb() -> float:
        return int((process / "status").read_text().split("VmHWM:")[1].split()[0]) / 1000

    def timed(*request: object) -> str:
        start_ms = cpu_ms()
        reply = other.call(*request)
        stalls.append(cpu_ms() - start_ms)
        return str(reply)

    other.info("persistence")
    (process / "clear_refs").write_text("5")  # resets the peak
    before_mb, sent_ms = peak_mb(), None
    timed("BGREWRITEAOF" if as_commands else "BGSAVE")
    while "_in_progress:1" in (info := timed("INFO", "persistence")) or sent_ms is not None:
        if sent_ms is None:
            sent_ms = cpu_ms()
            writer.socket.sendall(next(writes) + b"PING\r\n")
        timed("SET", f"key:{random.randrange(SMALL_KEYS):06d}", "new")
        if select.select([writer.socket], [], [], 0)[0] and writer.socket.recv(65536).endswith(b"+PONG\r\n"):
            waits.append(cpu_ms() - sent_ms)
            sent_ms = None
    if "_status:err" in info:
        raise SystemExit("bench: the snapshot failed")
    return max(stalls), max(waits, default=0), peak_mb() - before_mb


def large_values(names: list[str], count: int, rounds: int, *, as_commands: bool) -> None:
    print(f"| {count:,} elements | MB | longest stall, ms | the writer waits, ms | extra memory, MB |")
    print("|---|---|---|---|---|")
    os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})
    for name in names:
        with directory() as path:
            server = Server("shoal", path, "--aof-use-rdb-preamble", "no")
            try:
                server.start()
                assert server.process is not None
                client = server.client()
                client.fill(SMALL_KEYS)
                fill_large(client, name, count)
                size_mb = sum(client.call("MEMORY", "USAGE", key) for key in client.call("KEYS", "v*")) / 1e6
                os.sched_setscheduler(server.process.pid, os.SCHED_IDLE, os.sched_param(0))
                depth = 200 if "#" in LARGE[name][1] else 1
                writes = (additions(name, range(at, at + depth)) for at in itertools.count(count, depth))
                found = [beside_large(server, writes, as_commands=as_commands) for _ in range(rounds)]
            finally:
                server.kill()
        stall_ms, wait_ms, extra_mb = map(max, zip(*found, strict=True))
        print(f"| {name} | {size_mb:.0f} | {stall_ms:.1f} | {wait_ms:.0f} | {extra_mb:.1f} |", flush=True)


@contextmanager
def directory() -> Iterator[Path]:
    made = tempfile.mkdtemp(prefix="shoal-bench-")
    try:
        yield Path(made)
    finally:
        shutil.rmtree(made, ignore_errors=True)


def main() -> None:
    if sys.argv[1:2] == ["--serve"]:
        sys.exit(serve(sys.argv[2:]))
    if sys.argv[1:2] == ["--probe"]:
        return probe(int(sys.argv[2]), int(sys.argv[3]))
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", choices=("latency", "turns", "large"))
    parser.add_argument("--commands", action="store_true")
    parser.add_argument("types", nargs="*", metavar="TYPE", help=f"of {', '.join(LARGE)}")
    options = parser.parse_args()
    if options.only == "large":
        large_values(options.types or list(LARGE), options.keys, options.rounds, as_commands=options.commands)
    if options.only in (None, "latency"):
        show_latencies(latencies(options.keys, options.rounds), options.keys)
    if options.only in (None, "turns"):
        turns(options.keys, options.rounds)
    return None


if __name__ == "__main__":
    main()
