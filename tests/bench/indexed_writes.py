"""What search indexes cost other clients: SET beside 300 indexes, and the wait during FT.DROPINDEX DD.

    python tests/bench/indexed_writes.py [--count 300000]

A wait is the server's CPU between a PING and its reply, so that other processes do not count. This process
shares the server's core, and has the higher priority there.
"""

import argparse
import os
import random
import select
import socket
import statistics
import tempfile
from contextlib import ExitStack
from time import monotonic

from bench import Server, encode
from peer import SHOAL
from side_by_side import Client, in_turns

INDEXES, DEPTH = 300, 100
FREEING_S = 2  # a dropped index is freed in the background


def unrelated_set(clients: list[Client], prefix: bytes) -> float:
    """The CPU of the first server as a multiple of the second's."""
    requests = [encode([b"SET", b"%b%d" % (prefix, number), b"value"]) for number in range(2000)]
    servers = [client.server for client in clients]
    rounds = [
        in_turns(servers, [requests] * 10, lambda at, step: clients[at].run(step, DEPTH)) for _ in range(9)
    ]
    return statistics.median(indexed / plain for indexed, plain in rounds)


def longest_wait_ms(client: Client, count: int) -> float:
    rng, server = random.Random(0), client.server
    client.ask(*["FT.CREATE", "i", "PREFIX", "1", "doc:", "SCHEMA", "t", "TEXT", "g", "TAG", "n", "NUMERIC"])
    words = [b"word%d" % number for number in range(20_000)]
    texts = (b" ".join(rng.choices(words, k=10)) for _ in range(count))
    client.run(
        [
            encode([b"HSET", b"doc:%d" % n, b"t", text, b"g", b"%d" % n, b"n", b"%d" % n])
            for n, text in enumerate(texts)
        ],
        DEPTH,
    )
    with socket.create_connection(("127.0.0.1", server.port)) as dropping:
        longest_s, end_s, before_s = 0.0, monotonic() + FREEING_S, server.cpu_s()
        dropping.sendall(b"FT.DROPINDEX i DD\r\n")
        while monotonic() < end_s:
            client.ask("PING")
            longest_s = max(longest_s, server.cpu_s() - before_s)
            if not select.select([dropping], [], [], 0.001)[0]:
                end_s = monotonic() + FREEING_S
            before_s = server.cpu_s()
        assert dropping.recv(100) == b"+OK\r\n"
    return longest_s * 1000


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--count", type=int, default=300_000, help="documents")
    count = parser.parse_args().count
    os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})
    with ExitStack() as stack:
        directory, clients = stack.enter_context(tempfile.TemporaryDirectory(prefix="shoal-bench-")), []
        for name in ("indexed", "plain"):
            server = Server(name, ["nice", "-n", "3", *SHOAL], directory, None)
            stack.callback(server.stop)
            clients.append(Client(server))
        for number in range(INDEXES):
            clients[0].ask(*f"FT.CREATE i{number} PREFIX 1 tenant:{number}:doc: SCHEMA t TEXT".split())
            clients[0].ask("FT.SEARCH", f"i{number}", "*")  # waits for its scan
        for prefix in (b"session:", b"tenant:123:session:"):
            name = f"SET of {prefix.decode()}N with {INDEXES} indexes"
            print(f"{name:64}{unrelated_set(clients, prefix):6.2f} times", flush=True)
        name = f"longest wait during FT.DROPINDEX DD of {count:,} documents"
        print(f"{name:64}{longest_wait_ms(clients[1], count):6.1f} ms")


if __name__ == "__main__":
    main()
