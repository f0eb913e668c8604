"""What replicas cost their primary: Shoal beside its peer (peer.py).

    python tests/bench/replicas.py [--value-bytes 100] [--only shoal] [--cases sync slow cpu] [-- DIRECTIVES]

sync: the peak of extra memory, children included, from REPLICAOF until the replica has loaded, while
redis-benchmark overwrites random keys of 300 MB of data. The output limit is off.
slow: the extra memory for three replicas that read nothing of 100 MB of writes.
cpu: the primary's CPU time for a SET at pipeline 16, with two replicas that discard the stream.
"""

import argparse
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

import psutil
from peer import COMMANDS
from snapshots import Client, Server

OPTIONS = ["--repl-diskless-sync-delay", "0", "--repl-backlog-size", "1mb"]
FILL = "for n = ARGV[1], ARGV[2] do redis.call('SET', string.format('key:%012d', n), ARGV[3]) end"


@contextmanager
def running(command: list[str]) -> Iterator[tuple[Server, Client]]:
    with tempfile.TemporaryDirectory(prefix="shoal-bench-") as directory:
        server = Server("", directory, command)
        try:
            server.start()
            client = Client(server.port)
            client.call("CONFIG", "SET", "client-output-buffer-limit", "replica 0 0 0")
            yield server, client
        finally:
            server.stop()


@contextmanager
def background(command: list[str], stdin: int | None = None) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(command, stdin=stdin, stdout=subprocess.DEVNULL) as process:
        try:
            yield process
        finally:
            process.kill()


def sets(server: Server, keys: int, count: int, value_bytes: int) -> list[str]:
    return f"redis-benchmark -p {server.port} -t set -P 16 -d {value_bytes} -r {keys} -n {count} -q".split()


def memory_bytes(server: Server) -> int:
    assert server.process is not None
    process = psutil.Process(server.process.pid)
    total: int = process.memory_info().rss
    for child in process.children():
        with suppress(psutil.Error):
            total += child.memory_full_info().uss
    return total


def attach(server: Server, client: Client, count: int) -> list[Client]:
    """Returns connections that the server takes for replicas in step."""
    links = [Client(server.port) for _ in range(count)]
    for link in links:
        link.socket.sendall(b"PSYNC ? -1\r\n")
    while str(client.info("replication")).count("state=online") < count:
        time.sleep(0.02)
    for link in links:
        link.socket.sendall(b"REPLCONF ACK 0\r\n")
        link.socket.setblocking(True)
    return links


def sync(command: list[str], value_bytes: int) -> str:
    keys = 300_000_000 // (value_bytes + 50)
    with running(command) as (server, client), running(command) as (_, replica):
        for start in range(0, keys, 10_000):
            client.call("EVAL", FILL, 0, start, min(start + 10_000, keys) - 1, "x" * value_bytes)
        with background(sets(server, keys, 2 * 10**9, value_bytes)):
            time.sleep(0.5)
            peak = before = memory_bytes(server)
            replica.call("REPLICAOF", "127.0.0.1", server.port)
            while replica.info("replication")["master_link_status"] != "up":
                peak = max(peak, memory_bytes(server))
                time.sleep(0.02)
            written = int(client.info("replication")["master_repl_offset"])
        client.call("SET", "last", 1)
        assert client.call("WAIT", 1, 0) == 1
        assert client.info("stats")["sync_full"] == "1"
    extra = peak - before
    return f"{before >> 20} + {extra >> 20} MB ({extra / before:.1%}), with {written >> 20} MB of writes"


def slow(command: list[str], value_bytes: int) -> str:
    with running(command) as (server, client):
        links, before = attach(server, client, 3), memory_bytes(server)
        subprocess.run(
            sets(server, 1000, (100 << 20) // (value_bytes + 44), value_bytes),
            capture_output=True,
            check=True,
        )
        return f"{memory_bytes(server) - before >> 20} MB for {len(links)} replicas"


def cpu(command: list[str], value_bytes: int) -> str:
    with running(command) as (server, client), ExitStack() as readers:
        for link in attach(server, client, 2):
            readers.enter_context(background(["cat"], link.socket.fileno()))
        before_s = server.cpu_s()
        subprocess.run(sets(server, 1000, 1_000_000, value_bytes), capture_output=True, check=True)
        return f"{server.cpu_s() - before_s:.3f} µs"


def main() -> None:
    cases = {case.__name__: case for case in (sync, slow, cpu)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--value-bytes", type=int, default=100)
    parser.add_argument("--only", choices=list(COMMANDS))
    parser.add_argument("--cases", nargs="+", choices=list(cases), default=list(cases))
    parser.add_argument("directives", nargs="*")
    chosen = parser.parse_args()
    for case in chosen.cases:
        for name in [chosen.only] if chosen.only else COMMANDS:
            command = [*COMMANDS[name], *OPTIONS, *chosen.directives]
            print(f"{case}, {name}: {cases[case](command, chosen.value_bytes)}", flush=True)


if __name__ == "__main__":
    main()
