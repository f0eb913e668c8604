"""The commands that a proxy port answers by itself, or sends to several nodes, beside one server.

The cluster is a cache of six nodes, with 200,000 keys. One client sends each command for a moment, to each
side in turn. Figures are medians of the CPU of all server processes, the worst ratio first.

    python tests/bench/corners.py [--cpu 0] [--rounds 3] [--only REGEX]
"""

from __future__ import annotations

import argparse
import contextlib
import hashlib
import re
import statistics
import tempfile
import time
from collections.abc import Callable

from bench import Server
from one_address import LIMITER, Side, start_cluster
from peer import PEER, peer_version
from redis import Connection
from side_by_side import pinned

KEYS, ROUND_S = 200_000, 0.15
LIBRARY = "#!lua name=corners\nredis.register_function('one', function() return 1 end)"
SHA = hashlib.sha1(LIMITER.encode()).hexdigest()
COMMANDS = (
    "GET key:1", "DBSIZE", "RANDOMKEY", "KEYS nothing*", "SCAN 0", "WAIT 0 0", "LASTSAVE", "ROLE",
    f"SCRIPT EXISTS {SHA}", f"SCRIPT EXISTS {'0' * 40}", "FUNCTION LIST", "FUNCTION STATS", "FUNCTION DUMP",
    "PUBSUB CHANNELS", "PUBSUB NUMSUB news", "PUBSUB NUMPAT", "PUBSUB SHARDNUMSUB news",
    "CONFIG GET maxmemory", "CONFIG GET timeout", "CONFIG GET *", "CONFIG SET timeout 0",
    "INFO", "INFO server", "INFO memory", "INFO keyspace", "INFO everything",
    "CLIENT LIST", "CLIENT KILL ID 999999999", "ACL LOG", "SLOWLOG LEN", "SLOWLOG GET", "LATENCY LATEST",
    "LATENCY HISTOGRAM", "MEMORY STATS", "MEMORY DOCTOR",
)  # fmt: skip

Action = Callable[[Connection], object]


def call(connection: Connection, *argv: str | bytes) -> object:
    connection.send_command(*argv)
    return connection.read_response()


def sending(*argv: str) -> Action:
    return lambda connection: call(connection, *argv)


def whole_scan(connection: Connection) -> None:
    cursor = b""
    while cursor != b"0":
        connection.send_command("SCAN", cursor or 0, "COUNT", 100)
        cursor = connection.read_response()[0]


ACTIONS: dict[str, Action] = {
    **{each.replace(SHA, "known").replace("0" * 40, "unknown"): sending(*each.split()) for each in COMMANDS},
    "SCRIPT LOAD": sending("SCRIPT", "LOAD", LIMITER),
    "FUNCTION LOAD REPLACE": sending("FUNCTION", "LOAD", "REPLACE", LIBRARY),
    "a whole SCAN with COUNT 100": whole_scan,
}


def connect(stack: contextlib.ExitStack, side: Side) -> Connection:
    connection = Connection(port=side.port)
    stack.callback(connection.disconnect)
    for first in range(0, KEYS, 1_000):
        call(connection, "MSET", *(part for at in range(first, first + 1_000) for part in (f"key:{at}", "v")))
    for name in ("SCRIPT LOAD", "FUNCTION LOAD REPLACE"):
        ACTIONS[name](connection)
    return connection


def cpu_us(side: Side, connection: Connection, action: Action) -> float:
    before_s, end_s, count = sum(each.cpu_s() for each in side.servers), time.monotonic() + ROUND_S, 0
    while time.monotonic() < end_s:
        action(connection)
        count += 1
    return (sum(each.cpu_s() for each in side.servers) - before_s) / count * 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--cpu", help="the core for all servers")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", default="", metavar="REGEX")
    args, rows = parser.parse_args(), []
    with pinned(args.cpu), contextlib.ExitStack() as stack:
        peer = Server("peer", PEER, stack.enter_context(tempfile.TemporaryDirectory()), args.cpu)
        stack.callback(peer.stop)
        sides = [
            (each, connect(stack, each)) for each in (start_cluster(stack, args.cpu), Side(peer.port, [peer]))
        ]
        for name in filter(re.compile(args.only).search, ACTIONS):
            rounds = [[cpu_us(*each, ACTIONS[name]) for each in sides] for _ in range(args.rounds)]
            ratio = statistics.median(ours / theirs for ours, theirs in rounds)
            rows.append((ratio, name, statistics.median(ours for ours, _ in rounds)))
    print(f"peer: {peer_version()}\n\n| request | µs of CPU | ratio |\n|---|---|---|")
    for ratio, name, ours in sorted(rows, reverse=True):
        print(f"| {name} | {ours:,.0f} | {ratio:.1f} |")


if __name__ == "__main__":
    main()
