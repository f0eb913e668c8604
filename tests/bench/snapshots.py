"""What a BGSAVE costs under writes: Shoal beside its peer (peer.py).

    python tests/bench/snapshots.py [--keys 3000000] [--rounds 3]

The keys have values of 100 bytes, and clients overwrite them at random. A server, with its threads and
children, has one core, and the clients have another. Memory is the peak of the proportional set size above
that before any save. Reading it delays the server, so it has a round of its own.
"""

import argparse
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from itertools import chain
from pathlib import Path
from typing import NamedTuple

import hiredis
import psutil
from lineup import free_port
from peer import COMMANDS

ROOT = Path(__file__).resolve().parents[2]
DEADLINE_S = 120.0
LOADS = {"none": (0, 0), "one": (1, 1), "50": (50, 1), "50, in pipelines of 16": (50, 16)}


class Client:
    """One connection; `call` gives a reply's value."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), DEADLINE_S)
        self._reader = hiredis.Reader()

    def call(self, *words: object) -> object:
        self.socket.sendall(hiredis.pack_command(tuple(words)))
        return self.reply()

    def reply(self) -> object:
        while (value := self._reader.gets()) is False:
            data = self.socket.recv(1 << 20)
            if not data:
                raise EOFError
            self._reader.feed(data)
        return value

    def info(self, section: str) -> dict[str, str]:
        text = self.call("INFO", section)
        assert isinstance(text, bytes)
        return dict(line.split(":", 1) for line in text.decode().split("\r\n") if ":" in line)

    def fill(self, keys: int) -> None:
        for start in range(0, keys, 5000):
            numbers = range(start, min(start + 5000, keys))
            pack = hiredis.pack_command
            self.socket.sendall(b"".join(pack(("SET", f"key:{n:06d}", f"val:{n:06d}")) for n in numbers))
            for _ in numbers:
                self.reply()


class Server:
    def __init__(self, name: str, directory: str, command: list[str] | None = None) -> None:
        self.name, self.directory, self.command = name, directory, command or COMMANDS[name]
        self.port = free_port()
        self.log = Path(directory, "log")
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> float:
        """Seconds that loading took, as the log tells."""
        command = [*self.command, "--bind", "127.0.0.1", "--port", str(self.port), "--save", ""]
        log = self.log
        with log.open("wb") as output:
            self.process = subprocess.Popen(
                [*command, "--dir", self.directory], stdout=output, stderr=output, cwd=ROOT,
                env={**os.environ, "PYTHONPATH": str(ROOT)},
            )  # fmt: skip
        deadline_s = time.monotonic() + DEADLINE_S
        while "Ready to accept connections" not in log.read_text():
            if self.process.poll() is not None or time.monotonic() > deadline_s:
                sys.exit(log.read_text())
            time.sleep(0.02)
        told = [line for line in log.read_text().splitlines() if "DB loaded from disk:" in line]
        return float(told[0].split("disk: ")[1].split()[0]) if told else 0.0

    def cpu_s(self) -> float:
        """Of the process, without its children."""
        assert self.process is not None
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def stop(self) -> None:
        assert self.process is not None
        self.process.kill()
        self.process.wait()


def memory_bytes(pid: int) -> int:
    """The proportional set size of a process and its children."""
    total, process = 0, psutil.Process(pid)
    for each in (process, *process.children()):
        with suppress(psutil.NoSuchProcess):
            total += each.memory_full_info().pss
    return total


def fill(client: Client, keys: int) -> None:
    """With the names that redis-benchmark uses."""
    values = [os.urandom(50).hex() for _ in range(1000)]
    for first in range(0, keys, len(values)):
        pairs = ((f"key:{number:012d}", value) for number, value in enumerate(values, first))
        client.call("MSET", *chain.from_iterable(pairs))


@contextmanager
def writing(server: Server, keys: int, clients: int, pipeline: int) -> Iterator[None]:
    if not clients:
        yield
        return
    options = f"-q -l -n 100000000 -p {server.port} -r {keys} -c {clients} -P {pipeline}".split()
    command = [*on_cpu(-1), "redis-benchmark", *options, "SET", "key:__rand_int__", os.urandom(50).hex()]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as load:
        try:
            time.sleep(0.3)
            yield
        finally:
            load.kill()


def bgsave(client: Client, watch: Callable[[], None] = lambda: None) -> tuple[float, float]:
    """Its duration in seconds, and the commands a second meanwhile."""
    before, start_s = int(client.info("stats")["total_commands_processed"]), time.perf_counter()
    client.call("BGSAVE")
    while (state := client.info("persistence"))["rdb_bgsave_in_progress"] == "1":
        watch()
        time.sleep(0.02)
    assert state["rdb_last_bgsave_status"] == "ok"
    took_s = time.perf_counter() - start_s
    return took_s, (int(client.info("stats")["total_commands_processed"]) - before) / took_s


class Figures(NamedTuple):
    took_s: float
    rate: float
    extra_memory: float  # as a share


def measure(name: str, keys: int, rounds: int) -> Iterator[tuple[str, Figures]]:
    """Yields the figures for each of the loads."""
    with tempfile.TemporaryDirectory(prefix="shoal-bench-") as directory:
        server = Server(name, directory, [*on_cpu(0), *COMMANDS[name]])
        try:
            server.start()
            client = Client(server.port)
            fill(client, keys)
            pid = int(client.info("server")["process_id"])
            before = memory_bytes(pid)
            for load, shape in LOADS.items():
                with writing(server, keys, *shape):
                    extra = peak_bytes(client, pid) / before - 1
                    took_s, rates = zip(*(bgsave(client) for _ in range(rounds)), strict=True)
                yield load, Figures(statistics.median(took_s), statistics.median(rates), extra)
        finally:
            server.stop()


def peak_bytes(client: Client, pid: int) -> int:
    sizes = [memory_bytes(pid)]
    bgsave(client, lambda: sizes.append(memory_bytes(pid)))
    return max(sizes)


def on_cpu(number: int) -> list[str]:
    return ["taskset", "-c", str(sorted(os.sched_getaffinity(0))[number])]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--keys", type=int, default=3_000_000)
    parser.add_argument("--rounds", type=int, default=3)
    chosen = parser.parse_args()
    print("| server | writers | duration | commands a second | extra memory |\n" + "|---" * 5 + "|")
    for name in COMMANDS:
        for load, (took_s, rate, extra) in measure(name, chosen.keys, chosen.rounds):
            print(f"| {name} | {load} | {took_s:.2f} s | {rate:,.0f} | {extra:.1%} |", flush=True)


if __name__ == "__main__":
    main()
