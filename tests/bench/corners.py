"""The commands that a proxy port answers by itself, or sends to several nodes, beside one server.

The cluster is the default one: six durable nodes, here with 200,000 keys. One client sends each command for a
moment, to each side in turn. Figures are medians of the CPU of all server processes, the worst ratio first.
The peer has no modules, so FT and TS commands are compared with one Shoal node. Last come the latencies of
writes to several shards, beside a SET's.

    python tests/bench/corners.py [--cpu 0] [--rounds 3] [--only REGEX]
"""

import argparse
import contextlib
import hashlib
import re
import statistics
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable
from itertools import count

from bench import Server
from one_address import LIMITER, Side, start_cluster
from peer import PEER, SHOAL, peer_version
from redis import Connection, ResponseError
from side_by_side import pinned

from node.resp.encode import command

KEYS, DOCUMENTS, ROUND_S, SLOW_SYNC_MS = 200_000, 2_000, 0.15, 5
LIBRARY = "#!lua name=corners\nredis.register_function('one', function() return 1 end)"
ARGUMENTS = {
    "known": [hashlib.sha1(LIMITER.encode()).hexdigest()],
    "unknown": ["0" * 40],
    "script": [LIMITER],
    "library": [LIBRARY],
    "long-script": [LIMITER + " " * 50_000],
    "10-keys": [f"key:{at}" for at in range(10)],
    "1000-keys": [f"key:{at}" for at in range(1_000)],
    "1000-absent": [f"absent:{at}" for at in range(1_000)],
    "10-pairs": [part for at in range(10) for part in (f"key:{at}", "v")],
    "1000-pairs": [part for at in range(1_000) for part in (f"key:{at}", "v")],
}
"""What these words stand for. A semicolon separates requests, and # is a new number each time."""
SET_UP = (
    "SCRIPT LOAD script", "FUNCTION LOAD REPLACE library",
    "FT.CREATE docs PREFIX 1 doc: SCHEMA text TEXT tag TAG n NUMERIC SORTABLE v VECTOR FLAT 6 TYPE FLOAT32 "
    "DIM 1 DISTANCE_METRIC L2",
    *(f"HSET doc:{n} text word{n % 200} tag t{n % 10} n {n} v {n:04}" for n in range(DOCUMENTS)),
    *(f"TS.ADD series:{n} 1 {n} LABELS kind all ten t{n % 20}" for n in range(200)),
)  # fmt: skip
COMMANDS = (
    "GET key:1", "MGET 10-keys", "MGET 1000-keys", "MSET 10-pairs", "MSET 1000-pairs", "MSETNX 10-pairs",
    "EXISTS 10-keys", "TOUCH 10-keys", "DEL 1000-absent", "UNLINK a b c", "WATCH 10-keys; UNWATCH",
    "DBSIZE", "RANDOMKEY", "KEYS nothing*", "KEYS *", "SCAN 0", "SCAN 0 COUNT 10000",
    "SELECT 2; FLUSHDB; SELECT 0", "WAIT 0 0", "WAITAOF 0 0 0", "LASTSAVE", "ROLE", "RESET",
    "SCRIPT EXISTS known", "SCRIPT EXISTS unknown", "SCRIPT LOAD script", "SCRIPT LOAD return(#)",
    "SCRIPT LOAD long-script", "SCRIPT SHOW known", "SCRIPT KILL", "FUNCTION LIST", "FUNCTION STATS",
    "FUNCTION DUMP", "FUNCTION KILL", "FUNCTION LOAD REPLACE library", "FUNCTION DELETE absent",
    "FUNCTION RESTORE damaged", "PUBLISH news v", "PUBSUB CHANNELS", "PUBSUB SHARDCHANNELS",
    "PUBSUB NUMSUB news", "PUBSUB NUMSUB 1000-keys", "PUBSUB NUMPAT", "PUBSUB SHARDNUMSUB news",
    "CONFIG GET maxmemory", "CONFIG GET timeout", "CONFIG GET *", "CONFIG SET timeout 0", "CONFIG REWRITE",
    "INFO", "INFO default", "INFO server", "INFO memory", "INFO replication", "INFO keyspace",
    "INFO everything", "CLIENT LIST", "CLIENT KILL ID 999999999", "CLIENT UNBLOCK 999999999",
    "CLIENT TRACKING OFF", "ACL LOG", "ACL SETUSER guest off", "ACL DELUSER absent", "ACL SAVE",
    "SLOWLOG LEN", "SLOWLOG GET", "SLOWLOG RESET", "COMMANDLOG LEN slow", "COMMANDLOG GET 10 slow",
    "COMMANDLOG RESET slow", "LATENCY LATEST", "LATENCY HISTORY command", "LATENCY GRAPH command",
    "LATENCY RESET", "LATENCY DOCTOR", "LATENCY HISTOGRAM", "MEMORY STATS", "MEMORY DOCTOR",
    "MEMORY MALLOC-STATS", "MEMORY PURGE", "CLUSTER SLOTS", "CLUSTER SHARDS", "CLUSTER NODES", "CLUSTER MYID",
    "CLUSTER INFO", "READONLY", "READWRITE",
    "FT.SEARCH docs word7", "FT.SEARCH docs * SORTBY n LIMIT 0 1000", "FT.AGGREGATE docs * GROUPBY 1 @tag",
    "FT.AGGREGATE docs * LOAD 1 @n", "FT.HYBRID docs SEARCH word7 VSIM @v $v PARAMS 2 v 0007",
    "FT.PROFILE docs SEARCH QUERY word7", "FT.CURSOR DEL docs 1", "FT.INFO docs", "FT.TAGVALS docs tag",
    "FT.SPELLCHECK docs wort7", "FT.EXPLAIN docs word7", "FT.EXPLAINCLI docs word7", "FT._LIST",
    "FT.SYNDUMP docs", "FT.DICTDUMP words", "FT.ALIASLIST docs", "FT.CONFIG GET TIMEOUT",
    "FT.DICTADD words w; FT.DICTDEL words w", "FT.SYNUPDATE docs group w#",
    "FT.ALIASADD it docs; FT.ALIASUPDATE it docs; FT.ALIASDEL it",
    "FT.CREATE new PREFIX 1 new: SCHEMA a TAG; FT.ALTER new SCHEMA ADD b TAG; FT.DROPINDEX new",
    "TS.MGET FILTER ten=t1", "TS.MRANGE - + FILTER ten=t1", "TS.MREVRANGE - + FILTER kind=all",
    "TS.QUERYINDEX kind=all", "TS.QUERYLABELS LABELS",
)  # fmt: skip
DESTRUCTIVE = ("CONFIG RESETSTAT", "SCRIPT FLUSH", "FUNCTION FLUSH", "FLUSHDB", "FLUSHALL")
WRITES = ("SET {a}1 v", "SET {b}1 v", "SET {c}1 v", "MSET {a}1 v {b}1 v", "MSET {a}1 v {b}1 v {c}1 v",
          "MULTI; INCR {a}2; INCR {b}2; INCR {c}2; EXEC")  # fmt: skip

Action = Callable[[Connection], object]


def sending(text: str) -> Action:
    """Errors are replies too, since some commands have no other here."""
    requests = [
        [part for word in each.split() for part in ARGUMENTS.get(word, [word])] for each in text.split(";")
    ]
    encoded, numbers = [command([part.encode() for part in each]) for each in requests], count(10**8)
    has_number = "#" in text

    def send(connection: Connection) -> None:
        numbered = text.replace("#", str(next(numbers))) if has_number else ""
        connection.send_packed_command([f"{numbered}\r\n".encode()] if numbered else [b"".join(encoded)])
        for _ in requests:
            with contextlib.suppress(ResponseError):
                connection.read_response()

    return send


def whole_scan(connection: Connection) -> None:
    cursor = b""
    while cursor != b"0":
        connection.send_command("SCAN", cursor or 0, "COUNT", 100)
        cursor = connection.read_response()[0]


ACTIONS: dict[str, Action] = {
    **{each: sending(each) for each in COMMANDS},
    "a whole SCAN with COUNT 100": whole_scan,
    **{each: sending(each) for each in DESTRUCTIVE},
}


def connect(stack: contextlib.ExitStack, side: Side) -> tuple[Side, Connection]:
    connection = Connection(port=side.port, socket_timeout=60)
    stack.callback(connection.disconnect)
    for first in range(0, KEYS, 10_000):
        sending("MSET " + " ".join(f"key:{at} v" for at in range(first, first + 10_000)))(connection)
    sending(";".join(SET_UP))(connection)
    return side, connection


def start_one(stack: contextlib.ExitStack, program: list[str], cpu: str | None) -> Side:
    server = Server("one", program, stack.enter_context(tempfile.TemporaryDirectory()), cpu)
    stack.callback(server.stop)
    return Side(server.port, [server])


def latencies_ms(side: Side, connection: Connection, sync_delay_ms: int) -> dict[str, float]:
    """Medians, of requests that take turns."""
    actions, took_s = {each: sending(each) for each in WRITES}, defaultdict(list)
    for server in side.servers if sync_delay_ms else ():
        server.ask("DEBUG", "FAULT", "SLOW-SYNC", str(sync_delay_ms), "60000")
    for _ in range(50):
        for name, action in actions.items():
            began_s = time.perf_counter()
            action(connection)
            took_s[name].append(time.perf_counter() - began_s)
    for server in side.servers:
        server.ask("DEBUG", "FAULT", "HEAL")
    return {name: statistics.median(each) * 1e3 for name, each in took_s.items()}


def cpu_us(side: Side, connection: Connection, action: Action) -> float:
    action(connection)
    before_s, end_s, runs = sum(each.cpu_s() for each in side.servers), time.monotonic() + ROUND_S, 0
    while time.monotonic() < end_s:
        action(connection)
        runs += 1
    return (sum(each.cpu_s() for each in side.servers) - before_s) / runs * 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--cpu", help="the core for all servers")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", default="", metavar="REGEX")
    args, rows = parser.parse_args(), []
    with pinned(args.cpu), contextlib.ExitStack() as stack:
        cluster = connect(stack, start_cluster(stack, args.cpu, is_cache=False))
        peer, alone = (connect(stack, start_one(stack, each, args.cpu)) for each in (PEER, SHOAL))
        latencies = [latencies_ms(*cluster, delay_ms) for delay_ms in (0, SLOW_SYNC_MS)]
        for name in filter(re.compile(args.only).search, ACTIONS):
            sides = cluster, alone if name.startswith(("FT.", "TS.")) else peer
            rounds = [[cpu_us(*each, ACTIONS[name]) for each in sides] for _ in range(args.rounds)]
            ratio = statistics.median(ours / theirs for ours, theirs in rounds)
            rows.append((ratio, name, statistics.median(ours for ours, _ in rounds)))
    print(f"peer: {peer_version()}\n\n| request | µs of CPU | ratio |\n|---|---|---|")
    for ratio, name, ours in sorted(rows, reverse=True):
        print(f"| {name} | {ours:,.0f} | {ratio:.1f} |")
    set_ms = [statistics.mean(each[name] for name in WRITES if name.startswith("SET")) for each in latencies]
    print(
        f"\n| request | ms | ratio to SET | with syncs of {SLOW_SYNC_MS} ms | ratio |\n|---|---|---|---|---|"
    )
    for name in WRITES:
        cells = (
            f"{each[name]:.2f} | {each[name] / ms:.1f}" for each, ms in zip(latencies, set_ms, strict=True)
        )
        print(f"| {name} | {' | '.join(cells)} |")


if __name__ == "__main__":
    main()
