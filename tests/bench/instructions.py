"""Counts the instructions of common requests under callgrind, and compares them with instructions.txt.

    python tests/bench/instructions.py [--write]

Times move with the machine and hide a growth of a few percent; instructions do not. The node is a cluster of
its own. A count has all that it runs for one batch of requests outside the kernel, per request: the event
loop, the dispatcher, the handler and the C library.

Counts repeat because the hash seed is fixed, and because each is the least of several rounds, which leaves
out the cron. Valgrind presents every x86-64 processor with AVX2 as the same model, so the C library picks the
same routines on all of them.
"""

import argparse
import contextlib
import platform
import re
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from bench import Server, encode, wait_for
from peer import SHOAL, demand
from side_by_side import Client

TABLE = Path(__file__).with_suffix(".txt")
TOLERANCE = 0.015
PYTHON_TOLERANCE = 0.04  # for INFO: builds of the interpreter differ
ROUNDS = 24

# How many are sent at once, and the request. `#` is its number in the batch. `;` joins requests that count as
# one. Each leaves the data as it was after the first round.
CASES = [
    (16, "SET s:# value"),
    (16, "GET s:#"),
    (16, "SET e:# value EX 1000"),
    (16, "INCRBY n:# 0"),
    (16, "MGET s:# s:# s:# s:#"),
    (16, "HSET h:# field value"),
    (16, "HGET h:# field"),
    (16, "LPUSH l:# value; RPOP l:#"),
    (16, "ZADD z:# 1 member"),
    (16, "PUBLISH channel:# message"),
    (16, "MULTI; GET s:#; EXEC"),
    (16, "EVAL return(redis.call('GET',KEYS[1])) 1 s:#"),
    (1, "INFO"),
    (1, "SET t value; INFO; DEL t; INFO"),
]
_HANDLER = "__pyx_f_4node_8commands_6basics_"  # PING starts a count, and ECHO writes it to a file


def toolchain() -> str:
    compiler = subprocess.check_output(["gcc", "-dumpfullversion"], text=True).strip()
    python = ".".join(platform.python_version_tuple()[:2])
    return f"{platform.machine()}, gcc {compiler}, {' '.join(platform.libc_ver())}, Python {python}"


@contextlib.contextmanager
def counted_node(folder: str) -> Iterator[Client]:
    callgrind = [
        *("env", "PYTHONHASHSEED=0", "valgrind", "--tool=callgrind", f"--callgrind-out-file={folder}/counts"),
        *("--instr-atstart=no", f"--zero-before={_HANDLER}ping", f"--dump-before={_HANDLER}echo"),
    ]
    # Under callgrind, any command may seem slow.
    options = "--cluster-enabled", "yes", "--slowlog-log-slower-than", "60000000"
    server = Server("shoal", [*callgrind, *SHOAL], folder, None, *options)
    try:
        server.ask("CLUSTER", "ADDSLOTSRANGE", "0", "16383")
        wait_for(lambda: "cluster_state:ok" in server.ask("CLUSTER", "INFO"), "the cluster is up", 60)
        subprocess.run(
            ["vgdb", f"--pid={server.pid}", "instrumentation", "on"], capture_output=True, check=True
        )
        with contextlib.closing(Client(server)) as client:
            yield client
    finally:
        server.stop()


def count(client: Client, folder: str, depth: int, case: str) -> int:
    parts = case.encode().split(b";")
    batch = [
        b"".join(encode(part.replace(b"#", b"%d" % at).split()) for part in parts) for at in range(depth)
    ]
    totals = []
    for _ in range(ROUNDS):
        client.run(batch, depth, len(parts))  # does the periodic work that has become due
        client.ask("PING")
        client.run(batch, depth, len(parts))
        client.ask("ECHO", "")
        (dump,) = Path(folder).glob("counts.*")
        totals += map(int, re.findall(rb"(?m)^summary: (\d+)", dump.read_bytes()))
        dump.unlink()
    return round(min(totals) / depth)


def compare(counts: dict[str, int]) -> None:
    recorded_with, *lines = TABLE.read_text().splitlines()[1:]
    recorded = {case: int(number) for number, case in (line.split(maxsplit=1) for line in lines)}
    differing = sorted(recorded.keys() ^ counts.keys())
    print("recorded      now")
    for case in (each for each in counts if each in recorded):
        change = counts[case] / recorded[case] - 1
        print(f"{recorded[case]:8} {counts[case]:8} {change:+7.1%}  {case}")
        if abs(change) > (PYTHON_TOLERANCE if "INFO" in case else TOLERANCE):
            differing.append(case)
    if differing:
        raise SystemExit(
            f"These counts differ from {TABLE.name}: {', '.join(map(repr, differing))}.\n"
            f"The table is for {recorded_with.removeprefix('# ')}; this is {toolchain()}.\n"
            "If the change is intended, run make recount, and commit the table with the reason."
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--write", action="store_true", help="rewrite the table instead")
    options = parser.parse_args()
    demand("valgrind", "redis-cli")
    with tempfile.TemporaryDirectory(prefix="shoal-counts-") as folder, counted_node(folder) as client:
        counts = {case: count(client, folder, depth, case) for depth, case in CASES}
    if options.write:
        rows = "".join(f"{number:8} {case}\n" for case, number in counts.items())
        TABLE.write_text(f"# Instructions per request, written by make recount with\n# {toolchain()}\n{rows}")
    compare(counts)


if __name__ == "__main__":
    main()
