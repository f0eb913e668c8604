"""How long a command that only looks makes another client wait: Shoal beside its peers.

    python tests/bench/looking.py [--keys 300000] [--tries 9] [--alone] [WORD ...]

Each node is in cluster mode with its slots in 300 ranges, and has idle clients, users, a full slow log and a
heap fragmented by deletions. One client writes without a pause while another sends the command. The figure is
the writer's longest wait in milliseconds, as the median of the tries; ECHO is the baseline.
"""

import argparse
import contextlib
import resource
import socket
import statistics
import time
from collections.abc import Iterator

from bench import Server, encode, wait_for
from side_by_side import Client, running

from gossip.slots import SLOT_COUNT, key_slot

LOOKS = (
    "ECHO nothing",
    "INFO",
    "INFO ALL",
    "INFO KEYSIZES",
    "MEMORY STATS",
    "MEMORY DOCTOR",
    "MEMORY MALLOC-STATS",
    "CONFIG GET *",
    "CLIENT LIST",
    "CLIENT LIST TYPE pubsub",
    "COMMAND",
    "COMMAND DOCS",
    "COMMAND LIST",
    "LATENCY HISTOGRAM",
    "LATENCY LATEST",
    "SLOWLOG GET 128",
    "ACL LIST",
    "ACL CAT read",
    "CLUSTER INFO",
    "CLUSTER NODES",
    "CLUSTER SLOTS",
    "CLUSTER SHARDS",
    "CLUSTER SLOT-STATS SLOTSRANGE 0 16383",
    "CLUSTER SLOT-STATS ORDERBY key-count",
    "CLUSTER SLOT-STATS ORDERBY cpu-usec LIMIT 10",
    "CLUSTER SLOT-STATS ORDERBY memory-bytes LIMIT 10",
)
GAPS = range(1, SLOT_COUNT, 55)
"""Slots without an owner, which cut the others into 300 ranges."""
IDLE_CLIENTS = 1500
USERS = 100
PAUSE_S = 0.15
"""Between two tries, so that nothing is answered from what the one before has left in a cache."""
OPTIONS = (
    "--cluster-enabled", "yes", "--cluster-require-full-coverage", "no",
    "--cluster-slot-stats-enabled", "yes",
)  # fmt: skip
_END = b"end of the look"


def writes(keys: int) -> Iterator[list[bytes]]:
    """Mostly short strings, a third of them with a deadline. Half of the larger values are deleted again."""
    for number in range(keys):
        key = b"key:%d" % number
        if number % 10 == 0:
            yield [b"SET", key, b"v" * 3000]
        elif number % 100 == 1:
            yield [b"SADD", key, *[b"member:%d" % each for each in range(200)]]
        else:
            yield [b"SET", key, b"v" * 32, *([b"EX", b"9999"] if number % 3 == 0 else [])]
    for number in range(0, keys, 20):
        yield [b"DEL", b"key:%d" % number]


def furnish(server: Server, keys: int) -> None:
    with contextlib.closing(Client(server)) as client:
        client.ask("CLUSTER", "ADDSLOTS", *[str(slot) for slot in range(SLOT_COUNT) if slot not in GAPS])
        wait_for(lambda: "cluster_state:ok" in server.ask("CLUSTER", "INFO"), f"{server.name} says ok")
        client.ask("CONFIG", "SET", "slowlog-log-slower-than", "0")
        client.run([encode(each) for each in writes(keys) if key_slot(each[1]) not in GAPS], 1000)
        client.ask("CONFIG", "SET", "slowlog-log-slower-than", "10000")
        for number in range(USERS):
            client.ask("ACL", "SETUSER", f"user{number}", "on", ">secret", f"~app{number}:*", "+@read")


def longest_wait_ms(server: Server, look: str) -> float:
    """The longest wait of a writer while another client sends `look` and reads the reply."""
    write = encode([b"SET", b"written", b"value"])
    address = ("127.0.0.1", server.port)
    with socket.create_connection(address) as asking, socket.create_connection(address) as writer:

        def wait_s() -> float:
            began_s = time.perf_counter()
            writer.sendall(write)
            writer.recv(64)
            return time.perf_counter() - began_s

        asking.sendall(encode([b"PING"]))
        asking.recv(64)
        for _ in range(20):  # the first requests of a connection are slower
            wait_s()
        asking.sendall(encode(look.encode().split()) + encode([b"ECHO", _END]))
        asking.setblocking(False)
        longest_s, tail = 0.0, b""
        while not tail.endswith(_END + b"\r\n"):
            longest_s = max(longest_s, wait_s())
            with contextlib.suppress(BlockingIOError):
                tail = tail[-32:] + asking.recv(1 << 16)
        return longest_s * 1000


def cell(server: Server, look: str, tries: int) -> str:
    waits_ms = []
    for _ in range(tries):
        time.sleep(PAUSE_S)
        waits_ms.append(longest_wait_ms(server, look))
    if server.ask(*look.split()).startswith("ERR"):
        return "–"
    return f"{statistics.median(waits_ms):.2f} (first {waits_ms[0]:.2f})"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("words", nargs="*", metavar="WORD", help="only commands that contain one of these")
    parser.add_argument("--keys", type=int, default=300_000)
    parser.add_argument("--tries", type=int, default=9)
    parser.add_argument("--alone", action="store_true", help="measure Shoal only")
    options = parser.parse_args()
    most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    with running(None, *OPTIONS) as servers, contextlib.ExitStack() as idle:
        measured = servers[:1] if options.alone else servers
        for server in measured:
            furnish(server, options.keys)
            for _ in range(IDLE_CLIENTS):
                idle.enter_context(contextlib.closing(Client(server))).ask("PING")
        print(f"| command | {' | '.join(server.name for server in measured)} |")
        print("|---" * (len(measured) + 1) + "|")
        for look in LOOKS:
            if not options.words or any(word in look for word in options.words):
                cells = [cell(server, look, options.tries) for server in measured]
                print(f"| {look} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
