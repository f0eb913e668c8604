"""The server's CPU while many keys expire at once and a client polls DBSIZE, beside the peers.

python tests/bench/expiry.py [--keys 200000] [--rounds 5] [--pause-ms 1]
"""

import argparse
import contextlib
import statistics
import time

from bench import Server
from lineup import lineup
from side_by_side import Client
from workers import encoded, started

LIFE_MS = 50


def expiry_cpu_s(server: Server, writes: list[bytes], pause_s: float) -> float:
    client = Client(server)
    client.ask("DEBUG", "SET-ACTIVE-EXPIRE", "0")
    client.run(writes, 2000)
    time.sleep(LIFE_MS / 1000)
    before_s = server.cpu_s()
    client.ask("DEBUG", "SET-ACTIVE-EXPIRE", "1")
    while client.ask("DBSIZE"):
        time.sleep(pause_s)
    return server.cpu_s() - before_s


def main() -> None:
    parser = argparse.ArgumentParser(description="What it costs when many keys expire at once")
    parser.add_argument("--keys", type=int, default=200_000)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--pause-ms", type=float, default=1, help="between two polls")
    args = parser.parse_args()
    writes = [encoded(("SET", f"k:{number}", "v", "PX", LIFE_MS)) for number in range(args.keys)]
    with contextlib.ExitStack() as stack:
        servers = {
            name: stack.enter_context(started(command, "--enable-debug-command", "local"))
            for name, command in lineup().items()
        }
        rounds = [
            {name: expiry_cpu_s(server, writes, args.pause_ms / 1000) for name, server in servers.items()}
            for _ in range(args.rounds)
        ]
    for name in servers:
        print(f"| {name} | {statistics.median(each[name] for each in rounds) * 1000:.0f} ms |")


if __name__ == "__main__":
    main()
