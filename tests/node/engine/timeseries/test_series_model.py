"""Random writes and reads of time series, against dicts from time to value."""

import math
import random
import statistics
from dataclasses import dataclass, field
from itertools import combinations_with_replacement, pairwise
from time import process_time
from typing import Any

import pytest

from seeded import slow_after
from transcripts import parsed

Samples = list[tuple[int, float]]
MAX = 2**63 - 1
NAN = math.nan
SIMPLE = {
    "min": min, "max": max, "avg": statistics.fmean, "first": lambda v: v[0], "last": lambda v: v[-1],
    "range": lambda v: max(v) - min(v), "var.p": statistics.pvariance, "std.p": statistics.pstdev,
    "var.s": lambda v: statistics.variance(v) if len(v) > 1 else 0,
    "std.s": lambda v: statistics.stdev(v) if len(v) > 1 else 0,
}  # fmt: skip
AGGREGATORS = [*SIMPLE, "sum", "count", "countnan", "countall", "twa"]
RESOLVE = {
    "FIRST": lambda old, _: old,
    "LAST": lambda _, new: new,
    "MIN": min,
    "MAX": max,
    "SUM": float.__add__,
}


def weighted_mean(line: Samples, low: int, end: int, high: int) -> float:
    """Of the line through all samples, as far as it lies between `low` and `end`, and not after `high`."""
    inside = [sample for sample in line if low <= sample[0] < end]
    before, after = [s for s in line if s[0] < low][-1:], [s for s in line if s[0] >= end][:1]
    points = before + inside + after
    if not inside and len(points) < 2:
        return NAN

    def at(time: int, one: tuple[int, float], other: tuple[int, float]) -> tuple[int, float]:
        return time, one[1] + (other[1] - one[1]) * (time - one[0]) / (other[0] - one[0])

    cut = [at(low, *points[:2])] if before else []
    cut += inside + ([at(min(end, high), *points[-2:])] if after else [])
    area = sum((a[1] + b[1]) * (b[0] - a[0]) / 2 for a, b in pairwise(cut))
    return area / (cut[-1][0] - cut[0][0]) if cut[-1][0] > cut[0][0] else cut[-1][1]


def bucket_value(
    name: str, samples: Samples, low: int, end: int, step: int, high: int = MAX
) -> tuple[bool, float]:
    """Whether the bucket has samples that count, and its value. `step` is -1 in reverse."""
    line = [sample for sample in samples if not math.isnan(sample[1])]
    values = [value for time, value in line[::step] if low <= time < end]
    total = sum(low <= time < end for time, _ in samples)
    counts = {"count": len(values), "countnan": total - len(values), "countall": total}
    if name in counts:
        return counts[name] > 0, counts[name]
    if name in ("twa", "sum"):
        return bool(values), weighted_mean(line, low, end, high) if name == "twa" else sum(values)
    if name == "last" and not values:
        earlier = [value for time, value in line[::step] if (time < low if step > 0 else time >= end)]
        return False, earlier[-1] if earlier else NAN
    return bool(values), SIMPLE[name](values) if values else NAN


@dataclass
class Ask:
    low: int = 0
    high: int = MAX
    step: int = 1
    names: list[str] = field(default_factory=list)
    duration: int = 1
    alignment: int = 0
    shows_empty: bool = False
    times: list[int] = field(default_factory=list)
    values: tuple[float, float] | None = None
    count: int | None = None

    @classmethod
    def any(cls, rng: random.Random) -> Ask:
        ask = cls(
            rng.choice((0, rng.randrange(400))), rng.choice((MAX, rng.randrange(900))), rng.choice((1, -1))
        )
        ask.names = rng.sample(AGGREGATORS, rng.choice((0, 1, 1, 3)))
        ask.duration, ask.alignment = rng.choice((7, 20, 100, 5000)), rng.choice((0, 3, 1234))
        ask.shows_empty = bool(ask.names) and rng.random() < 0.4
        ask.times = rng.sample(range(600), 100) if rng.random() < 0.15 else []
        ask.values = (-2, 6.5) if rng.random() < 0.15 else None
        ask.count = rng.choice((None, None, 1, 5))
        return ask

    def arguments(self) -> list[Any]:
        aggregation = ["ALIGN", self.alignment, "AGGREGATION", ",".join(self.names), self.duration]
        return [
            *(self.low, self.high),
            *(["FILTER_BY_TS", *self.times] if self.times else []),
            *(["FILTER_BY_VALUE", *self.values] if self.values else []),
            *(["COUNT", self.count] if self.count else []),
            *(aggregation + ["EMPTY"] * self.shows_empty if self.names else []),
        ]

    def rows(self, series: dict[int, float]) -> list[list[float]]:
        samples = [
            (time, value)
            for time, value in sorted(series.items())
            if (not self.times or time in self.times)
            and (not self.values or self.values[0] <= value <= self.values[1])
        ]
        rows: list[list[float]] = [[time, value] for time, value in samples if self.low <= time <= self.high]
        if self.names:
            rows = []
            first, last = max(self.low, min(series, default=1)), min(self.high, max(series, default=0))
            starts = range(first - (first - self.alignment) % self.duration, last + 1, self.duration)
            for start in starts if first <= last else ():
                edges = max(start, self.low), min(start + self.duration, self.high + 1)
                found = [bucket_value(name, samples, *edges, self.step, self.high) for name in self.names]
                if self.shows_empty or any(counts for counts, _ in found):
                    rows.append([max(start, 0), *[value for _, value in found]])
        return rows[:: self.step][: self.count]


def assert_rows(reply: list[list[Any]], rows: list[list[float]], context: object) -> None:
    assert [row[0] for row in reply] == [row[0] for row in rows], context
    values = [float(value) for row in reply for value in row[1:]]
    assert values == pytest.approx([v for row in rows for v in row[1:]], abs=1e-5, nan_ok=True), context


def write(client: Any, rng: random.Random, key: str, series: dict[int, float]) -> int:
    """Makes one random change; returns the time of the sample that it added, or 0."""
    if rng.random() < 0.08:
        low = rng.randrange(max(series, default=0) + 1)
        high = low + rng.choice((0, 10, 60, 1000 if rng.random() < 0.3 else 5))
        gone = [time for time in series if low <= time <= high]
        assert client.call("TS.DEL", key, low, high) == len(gone)
        for time in gone:
            del series[time]
        return 0
    last = max(series, default=0)
    time = last + rng.choice((1, 1, 2, 9, 45)) if rng.random() < 0.7 else rng.randrange(last + 1)
    value = rng.choice((NAN, 1.0, 1.0, float(rng.randrange(-9, 9)), rng.uniform(-9, 9), rng.uniform(-9, 9)))
    policy = rng.choice(("BLOCK", *RESOLVE))
    reply = client.raw("TS.ADD", key, time, value, "ON_DUPLICATE", policy)
    is_mixed = time in series and math.isnan(series[time]) != math.isnan(value)
    if time in series and (policy == "BLOCK" or (is_mixed and policy in ("MIN", "MAX", "SUM"))):
        assert reply.startswith(b"-ERR TSDB: Error at upsert")
        return 0
    assert parsed(reply) == time
    series[time] = RESOLVE[policy](series[time], value) if time in series else value
    return time


def create(client: Any, rng: random.Random, key: str, *options: Any) -> None:
    encoding = rng.choice(("COMPRESSED", "COMPRESSED", "UNCOMPRESSED"))
    client.call("TS.CREATE", key, "ENCODING", encoding, "CHUNK_SIZE", rng.choice((48, 128, 4096)), *options)


def reload(client: Any, key: str) -> None:
    payload = client.call("DUMP", key)
    client.call("RESTORE", key, 0, payload, "REPLACE")
    assert client.call("DUMP", key) == payload


@pytest.mark.parametrize("seed", slow_after(4, range(12)))
def test_ranges_equal_those_of_a_model(client: Any, seed: int) -> None:
    rng, series = random.Random(seed), dict[int, float]()
    create(client, rng, "k")
    for _ in range(40):
        for _ in range(3):
            write(client, rng, "k", series)
        reload(client, "k")
        ask = Ask.any(rng)
        reply = client.call("TS.RANGE" if ask.step > 0 else "TS.REVRANGE", "k", *ask.arguments())
        assert_rows(reply, ask.rows(series), ask)
        assert client.call("TS.INFO", "k")[1] == len(series)


@pytest.mark.parametrize("name", AGGREGATORS)
def test_a_target_has_the_closed_buckets_of_its_source(client: Any, replica: Any, name: str) -> None:
    for seed in range(6 if name == "twa" else 1):
        rng, series, latest = random.Random(f"{name}{seed}"), dict[int, float](), 0
        ask = Ask(names=[name], duration=20, alignment=rng.choice((0, 7)))
        client.call("DEL", "source", "target")
        create(client, rng, "source")
        create(client, rng, "target")
        client.call("TS.CREATERULE", "source", "target", "AGGREGATION", name, ask.duration, ask.alignment)
        for step in range(70):
            latest = max(latest, write(client, rng, "source", series))
            if step % 3 == 0:
                reload(client, "source")
            rows, open_start = ask.rows(series), max(latest - (latest - ask.alignment) % ask.duration, 0)
            closed = [row for row in rows if row[0] < open_start]
            assert_rows(client.call("TS.RANGE", "target", "-", "+"), closed, (seed, step))
            if len(rows) > len(closed):
                assert_rows([client.call("TS.GET", "target", "LATEST")], rows[-1:], (seed, step))
        assert [replica.call("DUMP", key) for key in ("source", "target")] == [
            client.call("DUMP", key) for key in ("source", "target")
        ]


@pytest.mark.parametrize("seed", range(4))
def test_any_times_and_values_are_kept_exactly(client: Any, seed: int) -> None:
    rng, samples, time = random.Random(seed), [], 0
    create(client, rng, "k")
    for _ in range(500):
        time += 1 + rng.getrandbits(rng.choice((1, 4, 5, 7, 8, 10, 11, 14, 15, 31, 32, 54)))
        magnitude = rng.choice((1.0, 1e3, 1e16, 1e18, 10.0 ** rng.randrange(-320, 308)))
        samples.append(
            (time, rng.choice((0.5, round(rng.uniform(-9, 9), 2), rng.uniform(-1, 1))) * magnitude)
        )
    samples.append((MAX, 5e-324))
    client.call("TS.MADD", *[part for sample in samples for part in ("k", *sample)])
    reload(client, "k")
    assert [(time, float(value)) for time, value in client.call("TS.RANGE", "k", "-", "+")] == samples
    for name, duration in (("twa", MAX), ("count", MAX - 5), ("last", 2**62)):
        options = ("ALIGN", MAX, "AGGREGATION", name, duration, "BUCKETTIMESTAMP", "+", "EMPTY")
        assert client.call("TS.RANGE", "k", "-", "+", *options)[-1][0] == MAX
        assert client.call("TS.REVRANGE", "k", "-", "+", *options)[0][0] == MAX


@pytest.mark.parametrize("seed", range(4))
def test_groups_reduce_the_samples_of_their_series(client: Any, seed: int) -> None:
    rng, all_series = random.Random(seed), [dict[int, float]() for _ in range(6)]
    for number, series in enumerate(all_series):
        create(client, rng, f"k{number}", "LABELS", "all", 1, "half", number % 2)
        for _ in range(25):
            write(client, rng, f"k{number}", series)
    for reducer in AGGREGATORS[:-1]:
        ask = Ask.any(rng)
        ask.names = ask.names[:1]
        command = "TS.MRANGE" if ask.step > 0 else "TS.MREVRANGE"
        reply = client.call(
            command, *ask.arguments(), "FILTER", "all=1", "GROUPBY", "half", "REDUCE", reducer
        )
        assert [group[0] for group in reply] == [b"half=0", b"half=1"]
        for half, group in enumerate(reply):
            rows, expected = [row for series in all_series[half::2] for row in ask.rows(series)], []
            for time in sorted({row[0] for row in rows})[:: ask.step][: ask.count]:
                counts, value = bucket_value(
                    reducer, [(0, row[1]) for row in rows if row[0] == time], 0, 1, 1
                )
                expected.append([time, value if counts or "count" in reducer else NAN])
            assert_rows(group[2], expected, (reducer, ask))


@pytest.mark.parametrize("step", [1, -1])
def test_each_aggregator_at_the_ends_of_a_range(client: Any, step: int) -> None:
    series, command = {3: 1.0, 10: 8.0, 14: -2.0, 19: 5.0, 41: 7.0}, "TS.RANGE" if step > 0 else "TS.REVRANGE"
    for time, value in series.items():
        client.call("TS.ADD", "k", time, value)
    assert float(client.call(command, "k", 3, 5, "AGGREGATION", "twa", 10)[0][1]) == 2
    for low, high in combinations_with_replacement((0, 3, 9, 10, 12, 19, 20, 25, 41, 50), 2):
        for shows_empty in (False, True):
            ask = Ask(low, high, step, AGGREGATORS, 10, shows_empty=shows_empty)
            assert_rows(client.call(command, "k", *ask.arguments()), ask.rows(series), ask)


def test_variance_of_large_values_that_are_close_together(client: Any) -> None:
    client.call("TS.CREATE", "k")
    client.call("TS.CREATE", "target")
    client.call("TS.CREATERULE", "k", "target", "AGGREGATION", "var.s", 3)
    for time in range(4):
        client.call("TS.ADD", "k", time, 1e12 + time)
        reload(client, "k")
    assert float(client.call("TS.RANGE", "k", 0, 2, "AGGREGATION", "var.s", 3)[0][1]) == 1
    assert float(client.call("TS.GET", "target")[1]) == 1


@pytest.mark.parametrize("seed", slow_after(6, range(30)))
def test_madd_equals_single_additions(client: Any, seed: int) -> None:
    rng = random.Random(seed)
    options = ["DUPLICATE_POLICY", rng.choice(("BLOCK", "LAST", *RESOLVE)), "CHUNK_SIZE", 64]
    options += rng.choice(([], ["IGNORE", 3, 2]))
    rule = rng.choice(("sum", "twa", "last", "countnan")), rng.choice((2, 20))
    for key in "ab":
        client.call("TS.CREATE", key, *options)
        client.call("TS.CREATE", f"{key}:brief", "RETENTION", 60, *options)
        client.call("TS.CREATE", f"{key}:target", *options)
        client.call("TS.CREATERULE", key, f"{key}:target", "AGGREGATION", *rule)
    weights = {"": 20, ":brief": 10, ":target": rule[0] != "twa"}
    for end in (30, 200, 400):
        samples = [
            (name, rng.randrange(end), rng.choice((NAN, *range(9))))
            for name in rng.choices([*weights], [*weights.values()], k=60)
        ]
        replies = b"".join([client.raw("TS.ADD", "a" + name, *sample) for name, *sample in samples])
        arguments = [part for name, *sample in samples for part in ("b" + name, *sample)]
        assert client.raw("TS.MADD", *arguments) == b"*60\r\n" + replies
        for name in weights:
            rows = [[time, float(value)] for time, value in client.call("TS.RANGE", "a" + name, "-", "+")]
            assert_rows(client.call("TS.RANGE", "b" + name, "-", "+"), rows, name)


@pytest.mark.parametrize("duration", [1, 100_000])
@pytest.mark.usefixtures("no_collections")
def test_descending_samples_cost_about_as_much_as_ascending_ones(client: Any, duration: int) -> None:
    costs_s = []
    for key, step in (("up", 1), ("down", -1)):
        client.call("TS.CREATE", key)
        client.call("TS.CREATE", f"{key}:sum")
        client.call("TS.CREATERULE", key, f"{key}:sum", "AGGREGATION", "sum", duration)
        start_s = process_time()
        client.raw("TS.MADD", *[part for time in range(20_000)[::step] for part in (key, 10 * time, 1)])
        costs_s.append(process_time() - start_s)
    assert client.raw("TS.RANGE", "down:sum", "-", "+") == client.raw("TS.RANGE", "up:sum", "-", "+")
    assert costs_s[1] < 5 * costs_s[0] + 0.1
