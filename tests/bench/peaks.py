"""Peak resident memory around large values, beside the peers; the empty process is not counted.

python tests/bench/peaks.py [--only REGEX] [--megabytes 200]
"""

import argparse
import contextlib
import os
import re
import shutil
from collections.abc import Callable
from pathlib import Path

from bench import Server, encode, wait_for
from lineup import lineup
from states import Node, request

MB = 1 << 20

Case = Callable[[Node, bytes], str]


def status_bytes(server: Server, field: str) -> int:
    return int(Path(f"/proc/{server.process.pid}/status").read_text().split(f"{field}:")[1].split()[0]) << 10


def peak(node: Node, work: Callable[[], object], server: Callable[[], Server] | None = None) -> str:
    empty = status_bytes(node.server, "VmRSS")
    work()
    return f"{(status_bytes(server() if server else node.server, 'VmHWM') - empty) / MB:.0f}"


def set_and_get(node: Node, value: bytes) -> str:
    return peak(node, lambda: (node.client.ask("SET", "k", value), node.client.ask("GET", "k")))


def load(*directives: str) -> Case:
    def case(node: Node, value: bytes) -> str:
        started: list[Server] = []

        def save_and_start() -> None:
            node.client.ask("SET", "k", value)
            node.client.ask("SAVE")
            source = node.client.ask("CONFIG", "GET", "dir")[1].decode()
            shutil.copytree(source, node.directory / "copy")
            started.append(node.start("--dir", str(node.directory / "copy"), *directives))
            wait_for(lambda: started[0].ask("STRLEN", "k") == str(len(value)), "it has loaded")

        return peak(node, save_and_start, lambda: started[0])

    return case


def replicated(*requests: str, of_replica: bool = False) -> Case:
    """VALUE in a request stands for the value."""

    def case(node: Node, value: bytes) -> str:
        def write() -> None:
            for each in (*requests, "WAIT 1 0"):
                node.client.ask(*(value if part == "VALUE" else part for part in each.split()))

        node.client.ask("CONFIG", "SET", "client-output-buffer-limit", "replica 0 0 0")
        replica = node.start("--replicaof", "127.0.0.1", str(node.server.port))
        wait_for(lambda: "master_link_status:up" in replica.ask("INFO", "replication"), "the replica follows")
        return peak(node, write, (lambda: replica) if of_replica else None)

    return case


def bitmaps(node: Node, _value: bytes) -> str:
    def write() -> None:
        for first in range(0, 500, 100):
            node.client.send(b"".join(request(f"SETBIT k{first + n} 8000000 1") for n in range(100)))
            for _ in range(100):
                node.client.reply()

    return peak(node, write)


def late_readers(node: Node, value: bytes) -> str:
    def read_late() -> None:
        node.client.run([encode([b"SET", b"k:%d" % n, value[:1000]]) for n in range(50_000)], 100)
        node.client.ask("SET", "big", value[: 5 * MB])
        readers = [node.connect() for _ in range(20)]
        for reader in readers:
            reader.send(request("GET big") * 4)
        wait_for(lambda: node.server.ask("CLIENT", "LIST").count("cmd=get") == 20, "all have asked")
        node.client.ask("SET", "one", "more")
        for reader in readers * 4:
            reader.reply()

    return f"{peak(node, read_late)}, {50_002 - node.client.ask('DBSIZE')} evicted"


AOF = "--appendonly yes --auto-aof-rewrite-percentage 0 --repl-diskless-sync-delay 0"
TRANSACTION = ("MULTI", "SET k VALUE", "INCR n", "EXEC")
CASES: dict[str, tuple[str, Case]] = {
    "SET and GET of one value": ("", set_and_get),
    "loading it": ("", load()),
    "replaying it from the AOF": (AOF, load(*AOF.split())),
    "SET with an AOF and a replica": (AOF, replicated("SET k VALUE")),
    "the same with EX": (AOF, replicated("SET k VALUE EX 1000")),
    "the same in a transaction": (AOF, replicated(*TRANSACTION)),
    "that replica": (AOF, replicated("SET k VALUE", of_replica=True)),
    "that replica, in a transaction": (AOF, replicated(*TRANSACTION, of_replica=True)),
    "SETBIT of 500 MB into 50": ("--maxmemory 50mb --maxmemory-policy allkeys-lru", bitmaps),
    "20 late readers of 4 × 5 MB": ("--maxmemory 100mb --maxmemory-policy allkeys-lru", late_readers),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--only", default="", help="only the cases that match this")
    parser.add_argument("--megabytes", type=int, default=200, help="of the value")
    options = parser.parse_args()
    value = os.urandom(MB) * options.megabytes
    print(f"{'MB':32}" + "".join(f"{name:>22}" for name in lineup()))
    for title, (directives, case) in CASES.items():
        if re.search(options.only, title):
            print(f"{title:32}", end="")
            for name in lineup():
                with contextlib.ExitStack() as stack:
                    print(f"{case(Node(name, directives, None, stack), value):>22}", end="", flush=True)
            print()


if __name__ == "__main__":
    main()
