"""CPU and memory of the types that are modules in Redis, beside recorded figures of Redis and Valkey.

    python tests/bench/module_types.py [--only REGEX] [--rounds 3] [--cpu N]

The peers here have no modules, so their figures were recorded on another machine. They are carried over in
*units*: the mean cost of SET and GET on that peer. Requests are pipelined 100 deep. There are two ratios:

- `ratio` is to the peer's estimated CPU on this machine: the recorded units, times its unit in this run.
- `relative` takes Shoal's own unit instead. It is 1 where a command leads the peer by as much as SET and GET.
"""

import argparse
import json
import random
import re
import statistics
import struct
import tempfile
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from itertools import accumulate
from typing import NamedTuple

from bench import Server, encode
from peer import SHOAL, demand, find
from side_by_side import Client, pinned

DEPTH = 100
Request = Sequence[object]
REDIS, VALKEY = "redis-8/redis-server", "valkey-9/valkey-server"
RECORDED_UNIT_US = {REDIS: (2.92 + 1.65) / 2, VALKEY: (2.72 + 1.65) / 2}


class Recorded(NamedTuple):
    """The better peer's figures."""

    us: float
    item_bytes: float = 0  # growth of used_memory; 0: not recorded
    peer: str = REDIS


class Case(NamedTuple):
    name: str
    recorded: Recorded
    request: Callable[[int], Request]  # by its number
    count: int = 100_000
    before: Callable[[], Sequence[Request]] = tuple  # not timed, but its memory counts


def _after(first: Request, fill: Callable[[int], Request] | None = None) -> Callable[[], list[Request]]:
    return lambda: [first, *(map(fill, range(100_000)) if fill else ())]


UNITS = (
    Case("SET", Recorded(2.92), lambda n: ("SET", f"order:{n}", "x" * 321), 20_000),
    Case(
        "GET",
        Recorded(1.65),
        lambda n: ("GET", f"order:{n}"),
        20_000,
        lambda: [("SET", f"order:{n}", "x" * 321) for n in range(20_000)],
    ),
)

# Probabilistic types

_BLOOM, _CUCKOO = ("BF.RESERVE", "k", 0.01, 100_000), ("CF.RESERVE", "k", 100_000)
_rng = random.Random(0)


def _adding(command: str) -> Callable[[int], Request]:
    return lambda n: (command, "k", f"item:{n}")


def _observation(_number: int) -> Request:
    return "TDIGEST.ADD", "k", f"{_rng.random() * 1000:.3f}"


def _frequent() -> str:
    return f"item:{int(_rng.paretovariate(0.5)) % 10_000}"


CASES = [
    Case("BF.ADD, 1%", Recorded(3.15, 1.63), _adding("BF.ADD"), before=_after(_BLOOM)),
    Case("BF.EXISTS", Recorded(2.94), _adding("BF.EXISTS"), before=_after(_BLOOM, _adding("BF.ADD"))),
    Case("CF.ADD", Recorded(3.05, 2.64), _adding("CF.ADD"), before=_after(_CUCKOO)),
    Case("CF.EXISTS", Recorded(2.86), _adding("CF.EXISTS"), before=_after(_CUCKOO, _adding("CF.ADD"))),
    Case(
        "CMS.INCRBY",
        Recorded(2.26),
        lambda _: ("CMS.INCRBY", "k", _frequent(), 1),
        before=_after(("CMS.INITBYPROB", "k", 0.001, 0.01)),
    ),
    Case(
        "TOPK.ADD",
        Recorded(1.92),
        lambda _: ("TOPK.ADD", "k", _frequent()),
        before=_after(("TOPK.RESERVE", "k", 50, 2000, 7, 0.9)),
    ),
    Case("TDIGEST.ADD", Recorded(1.76), _observation, before=_after(("TDIGEST.CREATE", "k"))),
    Case(
        "TDIGEST.QUANTILE",
        Recorded(1.88),
        lambda _: ("TDIGEST.QUANTILE", "k", 0.99),
        before=_after(("TDIGEST.CREATE", "k"), _observation),
    ),
]

# JSON

_ORDER = (
    '{"id":1048576,"customer":"Ada Lovelace","email":"ada.lov@example.com","paid":false,"total":104.75,'
    '"ship":{"street":"12 Analytical Way","city":"London","zip":"N1 9GU"},"lines":[{"sku":"KT-1001","qty":1,'
    '"price":19.5},{"sku":"PL-2002","qty":4,"price":4.25},{"sku":"TS-3003","qty":1,"price":68.25}],"tags":["gift","express"]}'
)
_FLOATS = json.dumps({"v": [_rng.uniform(-1, 1) for _ in range(768)]}, separators=(",", ":"))


def _on_orders(name: str, recorded: Recorded, command: str, *arguments: object) -> Case:
    def orders() -> list[Request]:
        return [("JSON.SET", f"order:{n}", "$", _ORDER) for n in range(20_000)]

    return Case(name, recorded, lambda n: (command, f"order:{n}", *arguments), 20_000, orders)


def _large_document() -> list[Request]:
    return [("JSON.SET", "k", "$", "{" + ",".join(f'"o{n}":{_ORDER}' for n in range(3200)) + "}")]


CASES += [
    Case(
        "JSON.SET the order",
        Recorded(6.69, 719.64, VALKEY),
        lambda n: ("JSON.SET", f"order:{n}", "$", _ORDER),
        20_000,
    ),
    _on_orders("JSON.GET whole", Recorded(3.54, 0, VALKEY), "JSON.GET"),
    _on_orders("JSON.GET $.ship.city", Recorded(4.75), "JSON.GET", "$.ship.city"),
    _on_orders("JSON.GET with a filter", Recorded(5.73, 0, VALKEY), "JSON.GET", "$.lines[?(@.price>10)].sku"),
    _on_orders("JSON.SET $.paid", Recorded(3.28), "JSON.SET", "$.paid", "true"),
    _on_orders("JSON.NUMINCRBY", Recorded(4.9, 0, VALKEY), "JSON.NUMINCRBY", "$.lines[0].qty", 1),
    _on_orders("JSON.ARRAPPEND", Recorded(3.96, 0, VALKEY), "JSON.ARRAPPEND", "$.tags", '"new"'),
    Case(
        "JSON.SET 768 floats", Recorded(86.96, 22700.3), lambda n: ("JSON.SET", f"v:{n}", "$", _FLOATS), 2000
    ),
    Case(
        "JSON.GET 768 floats",
        Recorded(48.0, 0, VALKEY),
        lambda n: ("JSON.GET", f"v:{n}"),
        2000,
        lambda: [("JSON.SET", f"v:{n}", "$", _FLOATS) for n in range(2000)],
    ),
    Case(
        "JSON.SET one field of a 1 MB document",
        Recorded(3.82, 0, VALKEY),
        lambda n: ("JSON.SET", "k", f"$.o{n % 3200}.customer", f'"{"x" * (n % 7)}"'),
        20_000,
        _large_document,
    ),
]


# Time series


def _gauge(number: int) -> Request:
    """A temperature, in tenths of a degree, that changes in two seconds of five."""
    return "TS.ADD", "k", 1_700_000_000_000 + 1000 * number, 20 + number * 2 // 5 * 7 % 23 / 10


def _labelled(number: int) -> Request:
    return "TS.ADD", f"sensor:{number}", 1000, 20.5, "LABELS", "room", number % 50, "kind", "temp"


_GAUGE = _after(("TS.CREATE", "k"), _gauge)
CASES += [
    Case("TS.ADD, a gauge each second", Recorded(2.18, 3.6), _gauge),
    Case("TS.GET", Recorded(2.96), lambda _: ("TS.GET", "k"), before=_GAUGE),
    Case(
        "TS.RANGE, 1,000 samples",
        Recorded(1381.02),
        lambda n: ("TS.RANGE", "k", _gauge(97 * n)[2], _gauge(97 * n + 999)[2]),
        1000,
        _GAUGE,
    ),
    Case(
        "TS.RANGE, avg of 100,000 in 100 buckets",
        Recorded(2342.07),
        lambda _: ("TS.RANGE", "k", "-", "+", "AGGREGATION", "avg", 1_000_000),
        200,
        _GAUGE,
    ),
    Case("TS.ADD, a new series with 2 labels", Recorded(14.82, 5105.8), _labelled, 5000),
    Case(
        "TS.MGET, 100 of 5,000 series",
        Recorded(631.48),
        lambda n: ("TS.MGET", "FILTER", f"room={n % 50}"),
        1000,
        lambda: [_labelled(number) for number in range(5000)],
    ),
]


# Search. The recording does not say how words and vectors were distributed: here by Zipf's law, and normally.

_WORDS = [f"w{rank}x" for rank in range(5000)]
_ZIPF = list(accumulate(1 / (rank + 1) for rank in range(5000)))
_TEXT_INDEX = "FT.CREATE i PREFIX 1 d: SCHEMA body TEXT tag TAG n NUMERIC SORTABLE"
_GROUPING = "FT.AGGREGATE i * GROUPBY 1 @tag REDUCE COUNT 0 REDUCE AVG 1 @n"


def _text(number: int) -> Request:
    body = " ".join(_rng.choices(_WORDS, cum_weights=_ZIPF, k=30))
    return "HSET", f"d:{number}", "body", body, "tag", f"t{number % 100}", "n", _rng.randrange(1000)


def _on_texts(name: str, us: float, request: Callable[[int], Request], count: int = 2000) -> Case:
    return Case(name, Recorded(us), request, count, lambda: [_TEXT_INDEX.split(), *map(_text, range(20_000))])


def _blob() -> bytes:
    return struct.pack("128f", *[_rng.gauss() for _ in range(128)])


def _vector(number: int) -> Request:
    return "HSET", f"d:{number}", "v", _blob(), "tag", f"t{number % 10}"


def _vector_cases(algorithm: str, write: Recorded, all_us: float, tenth_us: float) -> list[Case]:
    create = (
        f"FT.CREATE i SCHEMA tag TAG v VECTOR {algorithm} 6 TYPE FLOAT32 DIM 128 DISTANCE_METRIC L2".split()
    )
    effort = " EF_RUNTIME 50" if algorithm == "HNSW" else ""

    def nearest(suffix: str, us: float, among: str) -> Case:
        query = "FT.SEARCH", "i", f"{among}=>[KNN 10 @v $q{effort} AS d]", "NOCONTENT", "SORTBY", "d"
        return Case(
            f"KNN 10 of 10,000, {algorithm}{effort}{suffix}",
            Recorded(us),
            lambda _: (*query, "PARAMS", 2, "q", _blob(), "DIALECT", 2),
            1000,
            lambda: [create, *map(_vector, range(10_000))],
        )

    return [
        Case(f"HSET 128 floats, {algorithm}", write, _vector, 10_000, _after(create)),
        nearest("", all_us, "*"),
        nearest(", a tenth pass", tenth_us, "@tag:{t3}"),
    ]


CASES += [
    Case(
        "HSET 30 words, tag, number; indexed",
        Recorded(46.5, 906.18),
        _text,
        20_000,
        _after(_TEXT_INDEX.split()),
    ),
    _on_texts("FT.SEARCH a rare word", 97.46, lambda n: ("FT.SEARCH", "i", _WORDS[3000 + n])),
    _on_texts(
        "FT.SEARCH two common words",
        887.63,
        lambda n: ("FT.SEARCH", "i", f"w{5 + n % 7}x w{12 + n % 9}x"),
        500,
    ),
    _on_texts(
        "FT.SEARCH a tag (200 hits), sorted",
        145.43,
        lambda n: ("FT.SEARCH", "i", f"@tag:{{t{n % 100}}}", "SORTBY", "n"),
    ),
    _on_texts(
        "FT.SEARCH a tag and half the numbers",
        421.04,
        lambda n: ("FT.SEARCH", "i", f"@tag:{{t{n % 100}}} @n:[0 499]"),
    ),
    _on_texts(
        "FT.AGGREGATE 20,000 into 100 groups",
        20551.5,
        lambda _: _GROUPING.split(),
        100,
    ),
    *_vector_cases("FLAT", Recorded(12.78, 1656.31), 377.18, 197.56),
    *_vector_cases("HNSW", Recorded(277.13, 2002.42), 132.19, 287.04),
]


# Measuring


def _encoded(request: Request) -> bytes:
    return encode([part if isinstance(part, bytes) else str(part).encode() for part in request])


def _used_bytes(client: Client) -> int:
    return int(client.ask("INFO", "memory").partition(b"used_memory:")[2].split()[0])


class Prepared:
    def __init__(self, case: Case) -> None:
        self._before = [_encoded(request) for request in case.before()]
        self._requests = [_encoded(case.request(number)) for number in range(case.count)]

    def run(self, client: Client) -> tuple[float, float]:
        """Microseconds of CPU a request, and bytes an item."""
        client.ask("FLUSHALL", "SYNC")
        empty_bytes, count = _used_bytes(client), len(self._requests)
        client.run(self._before, DEPTH)
        start_s = client.server.cpu_s()
        client.run(self._requests, DEPTH)
        return (client.server.cpu_s() - start_s) * 1e6 / count, (_used_bytes(client) - empty_bytes) / count


def row_of(client: Client, peer: Client, case: Case, units: Sequence[Prepared], rounds: int) -> str:
    """Medians. Each round measures its own units, because the speed of a shared machine changes."""
    prepared, figures = Prepared(case), []
    recorded = case.recorded.us / RECORDED_UNIT_US[case.recorded.peer]
    for _ in range(rounds):
        our_us, their_us = (
            recorded * statistics.mean(unit.run(each)[0] for unit in units) for each in (client, peer)
        )
        us, item_bytes = prepared.run(client)
        figures.append((us, their_us, us / their_us, us / our_us, item_bytes))
    *costs, item_bytes = map(statistics.median, zip(*figures, strict=True))
    if case.recorded.item_bytes:
        costs += item_bytes, case.recorded.item_bytes
    return f"{case.name:52}" + "".join(f"{figure:10.2f}" for figure in costs)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--only", default="", metavar="REGEX", help="cases whose names match")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--cpu", help="pin the servers to this core, and the client to another")
    options = parser.parse_args()
    demand(REDIS, VALKEY)
    with pinned(options.cpu), ExitStack() as stack:
        directory, clients = stack.enter_context(tempfile.TemporaryDirectory(prefix="shoal-bench-")), {}
        for name, command in {"shoal": SHOAL, REDIS: [find(REDIS)], VALKEY: [find(VALKEY)]}.items():
            server = Server(name, command, directory, options.cpu)
            stack.callback(server.stop)
            clients[name] = Client(server)
        units = [Prepared(case) for case in UNITS]
        heads = ("µs", "estimate", "ratio", "relative", "bytes", "recorded")
        print(" " * 52 + "".join(f"{head:>10}" for head in heads))
        for case in CASES:
            if re.search(options.only, case.name):
                row = row_of(clients["shoal"], clients[case.recorded.peer], case, units, options.rounds)
                print(row, flush=True)


if __name__ == "__main__":
    main()
