"""CPU time of a connection that asks little: what an application pays that connects for each of its requests,
as those in PHP and on serverless platforms do. Shoal beside the quicker of its peers, in turns.

    python tests/bench/connecting.py [--count 2000] [--rounds 5] [--cpu N] [NAME ...]

Reports the server's user and system CPU time, in microseconds a connection.
"""

import argparse
import socket

from bench import Server, encode
from side_by_side import against_quicker, in_turns, peers_named, running

VISITS_A_STEP = 20
VISITS = {
    "PING": [[b"PING"]],
    "AUTH": [[b"AUTH", b"secret"], [b"SELECT", b"1"], [b"GET", b"page"], [b"SET", b"page", b"text"]],
    "HELLO": [
        [b"HELLO", b"3"],
        [b"CLIENT", b"SETINFO", b"LIB-NAME", b"redis-py"],
        [b"CLIENT", b"SETINFO", b"LIB-VER", b"7.0.0"],
        [b"GET", b"page"],
    ],
}
"""What a client sends, each request when the one before is answered; then it closes."""


def visit(port: int, requests: list[bytes]) -> None:
    with socket.create_connection(("127.0.0.1", port)) as client:
        for request in requests:
            client.sendall(request)
            reply = client.recv(4096)
            if reply[:1] in (b"", b"-"):
                raise SystemExit(f"bench: {request!r} was answered with {reply!r}")


def cpu_us(servers: list[Server], requests: list[bytes], count: int) -> list[float]:
    def visits(number: int, _: int) -> None:
        for _ in range(VISITS_A_STEP):
            visit(servers[number].port, requests)

    steps = range(count // VISITS_A_STEP)
    return [took_s / len(steps) / VISITS_A_STEP * 1e6 for took_s in in_turns(servers, steps, visits)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"of {' '.join(VISITS)}")
    parser.add_argument("--count", type=int, default=2000, help="connections a round")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--cpu", help="pin the servers to this core")
    options = parser.parse_args()
    print(f"peer: {peers_named()}; microseconds of CPU a connection\n")
    print("| visit | Shoal | peer | ratio |")
    print("|---|---|---|---|")
    for name in options.names or VISITS:
        requests = [encode(command) for command in VISITS[name]]
        with running(options.cpu) as servers:
            if name == "AUTH":
                for server in servers:
                    server.ask("CONFIG", "SET", "requirepass", "secret")
            rounds = [cpu_us(servers, requests, options.count) for _ in range(options.rounds)]
        shoal, peer, ratio = against_quicker(rounds)
        print(f"| {name} | {shoal:.0f} | {peer:.0f} | {ratio:.2f} |", flush=True)


if __name__ == "__main__":
    main()
