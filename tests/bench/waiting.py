"""CPU time of a job that a worker waits for: one client sends a request that finds nothing, another what
serves it. Shoal beside its peer (peer.py), in turns.

    python tests/bench/waiting.py [--count 200] [--rounds 9] [--cpu N] [NAME ...]

It is the server's for both requests, with the kernel's part, in microseconds; the least of the rounds counts.
Many workers, each with a producer, keep the server at work: what it does in any case every second, which is
more or less for a job as others use the machine, counts for little then.
"""

import argparse
import socket
import tempfile

from bench import Server, encode
from peer import COMMANDS, peer_version

WORKERS = 32
JOBS = {
    "BLPOP": ("BLPOP q@ 5", "RPUSH q@ job"),
    "BRPOP": ("BRPOP r@ s@ q@ 5", "LPUSH q@ job"),
    "BLMOVE": ("BLMOVE q@ done RIGHT LEFT 5", "LPUSH q@ job"),
    "BZPOPMIN": ("BZPOPMIN z@ 5", "ZADD z@ 1 job"),
    "XREAD": ("XREAD BLOCK 5000 STREAMS x@ $", "XADD x@ MAXLEN 100 * a job"),
    "XREADGROUP": ("XREADGROUP GROUP g c BLOCK 5000 STREAMS y@ >", "XADD y@ MAXLEN 100 * a job"),
}
"""What a worker sends, and what serves it; `@` is the worker's number."""

PING = encode([b"PING"])


class Client:
    def __init__(self, port: int) -> None:
        self._socket = socket.create_connection(("127.0.0.1", port))
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def send(self, request: bytes) -> None:
        self._socket.sendall(request)

    def reply(self) -> None:
        """All of it: none of these is long."""
        got = self._socket.recv(4096)
        if got[:1] in (b"", b"-"):
            raise SystemExit(f"bench: the answer was {got!r}")


def words(request: str, worker: int) -> bytes:
    return encode([word.encode() for word in request.replace("@", str(worker)).split()])


class Shop:
    """A server with its workers, and who gives them jobs."""

    def __init__(self, server: Server) -> None:
        self._server = server
        for worker in range(WORKERS):
            server.ask("XGROUP", "CREATE", f"y{worker}", "g", "$", "MKSTREAM")
        self._workers = [Client(server.port) for _ in range(WORKERS)]
        self._producers = [Client(server.port) for _ in range(WORKERS)]

    def cpu_us(self, job: tuple[str, str], count: int) -> float:
        """For a job; each worker gets `count`."""
        waits, serves = ([words(request, worker) for worker in range(WORKERS)] for request in job)
        self._server.ask("DEL", "done")
        before_s = self._server.cpu_s()
        for _ in range(count):
            for worker, request in zip(self._workers, waits, strict=True):
                worker.send(request)
            self._producers[0].send(PING)  # answered behind all that came before: the workers wait then
            self._producers[0].reply()
            for producer, request in zip(self._producers, serves, strict=True):
                producer.send(request)
            for client in self._producers + self._workers:
                client.reply()
        return (self._server.cpu_s() - before_s) / count / WORKERS * 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"of {', '.join(JOBS)}")
    parser.add_argument("--count", type=int, default=200, help="jobs of a worker in a round")
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--cpu", help="pin the servers to this core")
    options = parser.parse_args()
    print(f"peer: {peer_version()}; microseconds of CPU a job\n")
    print("| worker | Shoal | peer | ratio |")
    print("|---|---|---|---|")
    with tempfile.TemporaryDirectory(prefix="shoal-bench-") as directory:
        servers: list[Server] = []
        try:
            for server, command in COMMANDS.items():
                servers.append(Server(server, command, directory, options.cpu))
            shops = [Shop(server) for server in servers]
            for name in options.names or JOBS:
                rounds = [
                    [shop.cpu_us(JOBS[name], options.count) for shop in shops] for _ in range(options.rounds)
                ]
                shoal, peer = map(min, zip(*rounds, strict=True))
                print(f"| {name} | {shoal:.1f} | {peer:.1f} | {shoal / peer:.2f} |", flush=True)
        finally:
            for running in servers:
                running.stop()


if __name__ == "__main__":
    main()
