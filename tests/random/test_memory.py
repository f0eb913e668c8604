"""Two rules, for every type: reading or deleting takes no memory, and a copy takes no more than its original.

Sizes are those of MEMORY USAGE, which unlike `used_memory` depends on nothing but the data.
There are exceptions. A read may leave state: consumers, pending entries, a key's last use, or what a group's
first XNACK or CLAIM builds. A deletion inside an array, a large JSON value or a time series may add some
bytes. A copy may be larger under other settings (docs/memory.md), or if its original has lost most of its
elements.
"""

import random
import re
from collections.abc import Callable, Iterator
from itertools import islice
from typing import NamedTuple

import pytest

from random_commands.copies import is_synced, wait_for_snapshots
from random_commands.generator import Generator, Request
from random_commands.nodes import Node, Servers
from random_commands.populations import ELEMENTS, kinds, population
from random_commands.seeds import seeds
from random_commands.settings import directives
from random_commands.table import FAMILIES

KINDS = kinds(random.Random())
STEPS_PER_SEED = 400
GROWTH_MAX = 1.05
ROUNDING_BYTES = 512
MEASURE = [
    b"EVAL_RO",
    b"""local total = 0
    for _, key in ipairs(redis.call('KEYS', '*')) do
        total = total + (redis.call('MEMORY', 'USAGE', key, 'SAMPLES', 0) or 0)
    end
    return total""",
    b"0",
]
DELETES = re.compile(rb"DEL|REM|POP(?!LPUSH)|TRIM$|UNLINK|PERSIST|XACK|CLEAR|FORGET")
LEFT_OUT = {b"SELECT", b"MOVE", b"SWAPDB", b"HELLO", b"CONFIG", b"MULTI"}  # new thresholds apply to copies


class Pair:
    """A node with the data, and one for its copies."""

    def __init__(self, servers: Servers) -> None:
        config = {"aof-use-rdb-preamble": "no", "repl-diskless-sync-delay": 0}
        self.source, self.target = (servers.node(name, config) for name in ("source", "target"))
        self.reads = {each[0].upper() for each in self.source.call("COMMAND") if b"readonly" in each[2]}

    def reset(self, seed: int | None) -> None:
        for node in (self.source, self.target):
            empty(node)
            node.configure(directives(seed))

    def send(self, requests: list[Request]) -> int:
        """Returns the size of the data afterwards."""
        for start in range(0, len(requests), 1000):
            self.source.ask(requests[start : start + 1000])
        return self.source.call(*MEASURE)

    def sync(self) -> None:
        empty(self.target)
        self.target.call("REPLICAOF", *self.source.address)
        self.target.wait_until(lambda: is_synced(self.target), "it has synced")
        self.target.call("REPLICAOF", "NO", "ONE")

    def copies(self) -> Iterator[tuple[str, int]]:
        """The size of each kind of copy. Restarts load what a sync sends, and slots move as commands."""
        source, target = self.source, self.target
        self.sync()
        yield "a snapshot", target.call(*MEASURE)
        empty(target)
        if keys := source.call("KEYS", "*"):
            source.call("MIGRATE", *target.address, "", 0, 600_000, "COPY", "KEYS", *sorted(keys))
        yield "RESTORE", target.call(*MEASURE)
        self.sync()  # so that the AOF lists the source's templates
        target.call("CONFIG", "SET", "appendonly", "yes")
        wait_for_snapshots(target)
        empty(target)
        target.call("DEBUG", "LOADAOF")
        target.call("CONFIG", "SET", "appendonly", "no")
        yield "commands", target.call(*MEASURE)


def empty(node: Node) -> None:
    """The node also forgets the field names that it has seen. Its AOF stays as it is."""
    node.call("EVAL", "redis.set_repl(redis.REPL_NONE) redis.call('FLUSHALL', 'SYNC')", 0)
    node.call("MEMORY", "PURGE")


def fits(size: int, before: int) -> bool:
    return size <= before * GROWTH_MAX + ROUNDING_BYTES


@pytest.fixture(scope="module")
def pair() -> Iterator[Pair]:
    with Servers() as servers:
        yield Pair(servers)


@pytest.mark.costly
def test_the_rules_hold_for_random_commands(pair: Pair, report_count: Callable[[int], None]) -> None:
    for seed in seeds(len(FAMILIES) * STEPS_PER_SEED, STEPS_PER_SEED, 0.02):
        pair.reset(seed)
        steps = islice(Generator(seed).steps(), STEPS_PER_SEED)
        requests = [
            each for step in steps if LEFT_OUT.isdisjoint(each[0].upper() for each in step) for each in step
        ]
        size = 0
        for request in requests:
            before, size = size, pair.source.ask_unchecked([request, MEASURE])[1]
            if request[0].upper() in pair.reads or DELETES.search(request[0].upper()):
                assert fits(size, before), f"seed {seed}: {request!r:.300}"
        for name, copied in pair.copies():
            assert fits(copied, size), f"seed {seed}: {name}"
        report_count(len(requests))


@pytest.mark.costly
@pytest.mark.parametrize("kind", KINDS)
def test_the_rules_hold_for_many_similar_keys(pair: Pair, kind: str) -> None:
    for seed in seeds(ELEMENTS, ELEMENTS, 0.02):
        pair.reset(None)
        full, thinned = map(pair.send, population(seed, kind))
        assert fits(thinned - KINDS[kind].gap_bytes * ELEMENTS, full), f"seed {seed}: deleting"
        for name, copied in pair.copies():
            assert fits(copied, thinned), f"seed {seed}: {name}"


SHORT = {
    "empty streams": ["XGROUP CREATE @ g 0 MKSTREAM"],
    "streams of one entry": ["XADD @ 1 body " + "x" * 1000],
    "streams of one node": [f"XADD @ {number} body {'x' * 100}" for number in range(1, 22)],
    "lists in one record": ["RPUSH @" + " 1234567" * 500],
    "edited lists of two chunks": ["RPUSH @" + f" {'x' * 100}" * 42, "LSET @ -1 " + "y" * 100],
}


@pytest.mark.parametrize("kind", SHORT)
def test_any_copy_of_short_values_fits_in_the_place_of_any_other(pair: Pair, kind: str) -> None:
    """A node that has restarted may move its slots next."""
    pair.reset(None)
    lines = [line.replace("@", f"key:{key}") for key in range(50) for line in SHORT[kind]]
    original, copies = pair.send([line.encode().split() for line in lines]), dict(pair.copies())
    assert fits(max(copies.values()), min(original, *copies.values())), (original, copies)


class Growing(NamedTuple):
    """In the commands, `@` stands for the key, `{0}` for a rising number and `{1}` for a text."""

    add: str
    first: str = "DEL @"
    remove: str = ""
    writes: int = 600
    slack_bytes: int = 0


LIST_END_BYTES = 600
TABLE_BYTES = 4 * 600
JSON_RUNS_BYTES = 400  # with other cuts, a copy may enlarge its array of runs a little sooner
ALLOCATOR_BYTES = 32
GROWING = {
    "APPEND": Growing("APPEND @ {1}", "SET @ " + "x" * 16_000),
    "APPEND to a request's buffer": Growing("APPEND @ x", "SET @ " + "x" * 300_000, writes=20),
    "SETRANGE": Growing("SETRANGE @ {0}00 {1}"),
    "SETBIT": Growing("SETBIT @ {0}000 1"),
    "short lists": Growing("RPUSH @ {1}", remove="LPOP @", writes=60),
    "RPUSH": Growing("RPUSH @ {1}", slack_bytes=LIST_END_BYTES),
    "LPUSH": Growing("LPUSH @ {1}", slack_bytes=2 * LIST_END_BYTES),
    "hashes": Growing("HSET @ {0} {1}", slack_bytes=TABLE_BYTES),
    "sets": Growing("SADD @ {0}{1}", slack_bytes=TABLE_BYTES),
    "sorted sets": Growing("ZADD @ {0} {0}{1}", slack_bytes=TABLE_BYTES),
    "streams": Growing("XADD @ {0} body {1}"),
    "pending entries": Growing(
        "XADD @ {0} a 1; XREADGROUP GROUP g c STREAMS @ >", "XGROUP CREATE @ g 0 MKSTREAM"
    ),
    "arrays": Growing("ARINSERT @ {1}"),
    "JSON arrays": Growing(
        "JSON.ARRAPPEND @ $ 1 2 3 4", "JSON.SET @ $ []", "JSON.ARRPOP @", slack_bytes=JSON_RUNS_BYTES
    ),
    "JSON arrays with a run for each child": Growing(
        f'JSON.ARRAPPEND @ $ "{"x" * 1100}"', "JSON.SET @ $ []", "JSON.ARRPOP @", writes=150
    ),
    "JSON objects": Growing("JSON.SET @ $.a{0} 1", "JSON.SET @ $ {{}}", slack_bytes=JSON_RUNS_BYTES),
    "time series": Growing("TS.ADD @ {0}000 0.{0}"),
    "plain time series": Growing("TS.ADD @ {0} 1 ENCODING UNCOMPRESSED"),
    "vector sets": Growing("VADD @ VALUES 2 {0} 100 {0}", writes=150, slack_bytes=TABLE_BYTES),
    "t-digests": Growing("TDIGEST.ADD @ {0} -{0}", "TDIGEST.CREATE @"),
    "Bloom filters": Growing("BF.ADD @ {0}"),
    "cuckoo filters": Growing("CF.ADD @ {0}", "CF.RESERVE @ 64"),
    "top-k": Growing("TOPK.ADD @ {0}{1}", "TOPK.RESERVE @ 50 2000 3 0.9", writes=50),
    "suggestions": Growing("FT.SUGADD @ {0}{1} 1", slack_bytes=TABLE_BYTES),
}
COPY = "redis.call('RESTORE', 'b', 0, redis.call('DUMP', 'a'), 'REPLACE')"


@pytest.mark.parametrize("name", GROWING)
def test_a_copy_does_not_outgrow_its_original_under_the_same_writes(pair: Pair, name: str) -> None:
    kind = GROWING[name]
    measure = [[b"MEMORY", b"USAGE", key, b"SAMPLES", b"0"] for key in (b"a", b"b")]
    for seed in seeds(2 * ELEMENTS, ELEMENTS, 0.02):
        pair.reset(None)
        rng = random.Random(f"{name} {seed}")
        text = "x" * rng.randrange(20, 60)
        for number in range(kind.writes):
            line = kind.remove if kind.remove and number > 20 and rng.random() < 0.2 else kind.add
            line = (line if number else kind.first).format(number, text)
            if number > 1 and rng.random() < 0.1:
                pair.source.call("EVAL", COPY, 0)
            writes = [each.replace("@", key).encode().split() for key in "ab" for each in line.split(";")]
            *_, original, copy = pair.source.ask(writes + measure)
            if number:
                assert copy <= original + kind.slack_bytes + ALLOCATOR_BYTES, f"seed {seed}, write {number}"
