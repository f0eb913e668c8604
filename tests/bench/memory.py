"""Resident memory of keys and elements, as a ratio to the smaller peer's (lineup.py).

    python tests/bench/memory.py [--only "deadline,LRU"]

Each row has fresh servers, since memory freed by one data set would hide what the next takes.
"""

import argparse
import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

from dumps import Words, fill, running
from lineup import best_peer, lineup
from snapshots import Client, Server

DAY_S = 86_400


class Row(NamedTuple):
    """`requests` makes so many units, by which the bytes are divided."""

    requests: Callable[[int], Iterator[Words]]
    units: int
    policy: str = "noeviction"


def _strings(count: int) -> Iterator[Words]:
    for number in range(count):
        yield "SET", f"k{number:09d}", f"value{number % 100_000:05d}"


def _timed_strings(count: int) -> Iterator[Words]:
    for number, words in enumerate(_strings(count)):
        yield *words, "EX", str(DAY_S + number * 7919 % DAY_S)


def _small(command: str, element: str, count: int) -> Iterator[Words]:
    elements = [word for number in range(10) for word in element.format(number).split()]
    for number in range(count):
        yield command, f"key:{number}", *elements


def _unique_hashes(count: int) -> Iterator[Words]:
    for number in range(count):
        pairs = [(f"{number:05d}{chr(97 + field)}", f"value{field:05d}") for field in range(10)]
        yield "HSET", f"key:{number}", *(word for pair in pairs for word in pair)


def _hashes_with_token(count: int) -> Iterator[Words]:
    for words in _small("HSET", "field{0} value{0:05d}", count):
        yield *words, "token", "t" * 120


def _big(command: str, element: str, count: int) -> Iterator[Words]:
    for number in range(count):
        yield command, "key", *element.format(number, number * 7919 % 1_000_003).split()


ROWS = {
    "string": Row(_strings, 1_000_000),
    "deadline": Row(_timed_strings, 1_000_000),
    "LRU": Row(_strings, 1_000_000, "allkeys-lru"),
    "LFU": Row(_strings, 1_000_000, "allkeys-lfu"),
    "deadline and LRU": Row(_timed_strings, 1_000_000, "volatile-lru"),
    "hash of ten": Row(partial(_small, "HSET", "field{0} value{0:05d}"), 100_000),
    "hash with unique names": Row(_unique_hashes, 100_000),
    "hash with a long value": Row(_hashes_with_token, 100_000),
    "list of ten": Row(partial(_small, "RPUSH", "element{0}"), 100_000),
    "set of ten": Row(partial(_small, "SADD", "member:{0}"), 100_000),
    "sorted set of ten": Row(partial(_small, "ZADD", "{0} member:{0}"), 100_000),
    "member of a sorted set": Row(partial(_big, "ZADD", "{1} member:{0}"), 100_000),
    "member of a set": Row(partial(_big, "SADD", "member:{0}"), 1_000_000),
}


def resident_bytes(server: Server) -> int:
    assert server.process is not None
    return int(Path(f"/proc/{server.process.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def measure(row: Row) -> dict[str, float]:
    """Bytes a unit, by server."""
    options = ["--maxmemory", "8gb", "--maxmemory-policy", row.policy]
    with ExitStack() as stack:
        servers = [stack.enter_context(running(name, [*run, *options])) for name, run in lineup().items()]
        clients = [Client(server.port) for server in servers]
        before = {server: resident_bytes(server) for server in servers}
        fill(clients, row.requests(row.units))
        return {server.name: (resident_bytes(server) - before[server]) / row.units for server in servers}


def show(rows: list[str]) -> None:
    names = list(lineup())
    print("| resident bytes | " + " | ".join(names) + " | ratio |")
    print("|---" * (len(names) + 2) + "|")
    for name in rows:
        sizes = measure(ROWS[name])
        ratio = sizes["shoal"] / sizes[best_peer(sizes)]
        cells = [name, *(f"{size:.1f}" for size in sizes.values()), f"{ratio:.2f}"]
        print("| " + " | ".join(cells) + " |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--only", default=",".join(ROWS), help="of: " + ", ".join(ROWS))
    show(parser.parse_args().only.split(","))


if __name__ == "__main__":
    main()
