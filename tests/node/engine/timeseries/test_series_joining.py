"""TS.NRANGE and TS.NREVRANGE give what TS.RANGE and TS.REVRANGE give for each key, joined by time."""

import random
from typing import Any

import pytest

OPTIONS = ("LATEST", "FILTER_BY_TS 3 10 11 40 77", "FILTER_BY_VALUE 1 6")
BUCKET_OPTIONS = ("ALIGN 3", "BUCKETTIMESTAMP mid", "EMPTY")
AGGREGATORS = ("avg", "first,last", "count", "twa,max,countnan")


def fill(client: Any, rng: random.Random) -> None:
    for key in ("a", "b", "sums", "empty"):
        client.call("TS.CREATE", key, "CHUNK_SIZE", 48)
    client.call("TS.CREATERULE", "a", "sums", "AGGREGATION", "sum", 20)
    for key in "ab":
        for time in sorted(rng.sample(range(100), 40)):
            client.call("TS.ADD", key, time, rng.choice(("nan", 0.1, *range(8))))


@pytest.mark.parametrize(("direction", "protocol"), [("", 2), ("REV", 3)])
def test_columns_are_the_ranges_of_their_keys(client: Any, direction: str, protocol: int) -> None:
    rng, missing = random.Random(protocol), b"NaN" if protocol == 2 else float("nan")
    fill(client, rng)
    client.call("HELLO", protocol)
    for _ in range(150):
        keys = rng.choices(("a", "b", "sums", "empty"), k=rng.randint(1, 4))
        lists, count = rng.choice(([], rng.choices(AGGREGATORS, k=len(keys)))), rng.choice((1, 5, 1000))
        options = [each for each in OPTIONS + BUCKET_OPTIONS * bool(lists) if rng.random() < 0.3]
        shared = [rng.choice(("-", 10)), rng.choice(("+", 77)), *" ".join(options).split()]
        columns = []
        for at, key in enumerate(keys):
            own = ["AGGREGATION", lists[at], 7] if lists else []
            rows = client.call(f"TS.{direction}RANGE", key, *shared, *own)
            gap = [missing] * (lists[at].count(",") + 1 if lists else 1)
            columns.append(({time: values for time, *values in rows}, gap))
        times = sorted({time for rows, _ in columns for time in rows}, reverse=bool(direction))[:count]
        expected = [[time, [each for rows, gap in columns for each in rows.get(time, gap)]] for time in times]
        request = [len(keys), *keys, *shared, "COUNT", count, *(["AGGREGATION", *lists, 7] if lists else [])]
        assert repr(client.call(f"TS.N{direction}RANGE", *request)) == repr(expected), request


def test_bad_requests_are_refused(client: Any) -> None:
    client.call("TS.ADD", "k", 0, 1)
    client.call("TS.ADD", "k", 600_000, 1)
    client.call("SET", "text", 1)
    refused = {
        "0 k - +": "numkeys", "x k - +": "numkeys", f"{2**63 - 1} k - +": "numkeys", "2 k - +": "numkeys",
        "2 k none - +": "does not exist", "2 k text - +": "WRONGTYPE",
        "2 k k - + AGGREGATION min,max 5": "number of AGGREGATION",
        "3 k k k - + AGGREGATION min max": "number of AGGREGATION",
        "2 k k - + AGGREGATION min max sum 5": "number of AGGREGATION",
        "2 k k - + AGGREGATION what max 5": "Unknown aggregation",
        "2 k k - + AGGREGATION min max 1 EMPTY": "1000000 empty",
    }  # fmt: skip
    for line, message in refused.items():
        assert message in client.error("TS.NRANGE", *line.split()), line


def test_a_key_may_be_named_16_times(client: Any) -> None:
    keys = ["a", "b", "ab"]
    for key in keys:
        client.call("TS.ADD", key, 0, 1)
    assert client.call("TS.NRANGE", 48, *keys * 16, "-", "+") == [[0, [b"1"] * 48]]
    assert "at most 16 times" in client.error("TS.NRANGE", 49, *keys * 16, "b", "-", "+")
