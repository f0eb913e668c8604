"""FT.AGGREGATE, against a list of dicts. Batches are small, so that a few documents make many."""

import math
import random
import statistics
from functools import partialmethod

import pytest

from node.search.query.selection import Selection

SCHEMA = "FT.CREATE i PREFIX 1 d: SCHEMA g TAG h TAG n NUMERIC x NUMERIC t TEXT SORTABLE"


@pytest.fixture(autouse=True)
def small_batches(monkeypatch):
    monkeypatch.setattr(Selection, "batches", partialmethod(Selection.batches, 7))
    monkeypatch.setattr("node.search.aggregation.groups.WAITING_MAX", 40)
    monkeypatch.setattr("node.search.aggregation.reducers._TERMS_MAX", 6)
    for module in ("tables", "stages", "groups"):
        monkeypatch.setattr(f"node.search.aggregation.{module}.BATCH", 5)


def fill(client, seed: int = 0, count: int = 150) -> list[dict]:
    """The documents, in the order of their keys."""
    rng, documents = random.Random(seed), []
    client.call(*SCHEMA.split())
    for number in rng.sample(range(1000), count):
        fields = {
            "g": rng.choice(["a", "b", "B", "ab"]),
            "h": ",".join(rng.sample("pqrs", rng.randint(1, 3))),
            "n": rng.randint(-5, 5),
            "x": rng.choice([1e15, -1e15, 0]) + rng.random(),
        }
        fields = {name: value for name, value in fields.items() if rng.random() < 0.9} | {"t": "Word"}
        client.call("HSET", f"d:{number}", *(each for pair in fields.items() for each in pair))
        documents.append(fields | {"__key": f"d:{number}"})
    return sorted(documents, key=lambda document: document["__key"])


def shown(value):
    if isinstance(value, list):
        return [shown(each) for each in value]
    if isinstance(value, int | float):
        return b"%d" % value if value == int(value) else b"%.12g" % value
    return value and value.encode()


def rows_of(client, steps: str, query: str = "*") -> list[dict]:
    rows = client.call("FT.AGGREGATE", "i", query, *steps.split())[1:]
    return [{name.decode(): value for name, value in zip(row[::2], row[1::2], strict=True)} for row in rows]


def sorted_by(rows: list[dict], *order: tuple[str, bool]) -> list[dict]:
    for name, is_descending in reversed(order):
        present = [row for row in rows if row.get(name) is not None]
        missing = [row for row in rows if row.get(name) is None]
        rows = sorted(present, key=lambda row: row[name], reverse=is_descending) + missing
    return rows


def of_numbers(name: str, function, default=None):
    return lambda rows: function(found) if (found := [row[name] for row in rows if name in row]) else default


REDUCERS = {
    "COUNT 0": len,
    "SUM 1 @x": of_numbers("x", math.fsum, 0),
    "AVG 1 @x": of_numbers("x", statistics.fmean),
    "MIN 1 @n": of_numbers("n", min),
    "MAX 1 @x": of_numbers("x", max),
    "STDDEV 1 @n": of_numbers("n", lambda found: statistics.stdev(found) if found[1:] else 0, 0),
    "QUANTILE 2 @n 0.75": of_numbers("n", lambda found: sorted(found)[math.ceil(len(found) * 0.75) - 1]),
    "COUNT_DISTINCT 1 @h": of_numbers("h", lambda found: len(set(found)), 0),
    "COUNT_DISTINCTISH 1 n": of_numbers("n", lambda found: len(set(found)), 0),
    "TOLIST 1 @n": of_numbers("n", lambda found: sorted(set(found)), []),
    "FIRST_VALUE 1 @h": lambda rows: rows[0].get("h"),
    "FIRST_VALUE 4 @__key BY @n DESC": lambda rows: sorted_by(rows, ("n", True))[0]["__key"],
}


def random_steps(rng: random.Random, rows: list[dict]) -> tuple[str, list[dict]]:
    """Some steps that keep the columns, and their result."""
    steps = []
    for kind in rng.sample(["filter", "sort", "sort", "limit"], rng.randint(0, 4)):
        if kind == "filter":
            low = rng.randint(-5, 3)
            steps.append(f"FILTER @n*2>={2 * low}")
            rows = [row for row in rows if row.get("n") is not None and row["n"] >= low]
        elif kind == "sort":
            order = [(name, rng.random() < 0.5) for name in rng.sample("gn", rng.randint(1, 2))]
            words = " ".join(f"@{name} {'DESC' if is_descending else 'ASC'}" for name, is_descending in order)
            most = rng.choice([0, 0, 3, 60])
            steps.append(f"SORTBY {2 * len(order)} {words} MAX {most}")
            rows = sorted_by(rows, *order)[: most or None]
        else:
            start, count = rng.choice([0, 2, 20]), rng.choice([0, 9, 9, 100])
            steps.append(f"LIMIT {start} {count} FILTER 1")
            rows = rows[start : start + count]
    return " ".join(steps), rows


@pytest.mark.costly
@pytest.mark.parametrize("seed", range(3))
def test_random_pipelines_agree_with_the_model(client, seed):
    rng, documents = random.Random(seed), fill(client, seed)
    for _ in range(25):
        steps, rows = random_steps(rng, documents)
        expected = [{name: shown(row[name]) for name in ("__key", "g", "n") if name in row} for row in rows]
        assert rows_of(client, f"LOAD 3 @__key @g n {steps}") == expected, steps

        groups: dict[tuple, list[dict]] = {}
        for row in rows:
            groups.setdefault((row.get("g"), row.get("n")), []).append(row)
        rows = [
            {"g": g, "n": n} | {f"r{at}": reduce(members) for at, reduce in enumerate(REDUCERS.values())}
            for (g, n), members in groups.items()
        ]
        later, rows = random_steps(rng, sorted_by(rows, ("g", False), ("n", False)))
        reducers = " ".join(f"REDUCE {words} AS r{at}" for at, words in enumerate(REDUCERS))
        expected = [{name: shown(value) for name, value in row.items()} for row in rows]
        assert rows_of(client, f"{steps} GROUPBY 2 @g @n {reducers} {later}") == expected, (steps, later)


def test_reducers_of_one_large_group(client):
    documents = fill(client)
    for words, reduce in REDUCERS.items():
        assert rows_of(client, f"GROUPBY 0 REDUCE {words} AS r") == [{"r": shown(reduce(documents))}]
    (row,) = rows_of(client, "APPLY @n+1e12 AS far GROUPBY 0 REDUCE STDDEV 1 @far AS r")
    assert row["r"] == shown(REDUCERS["STDDEV 1 @n"](documents))
    (row,) = rows_of(client, "GROUPBY 0 REDUCE RANDOM_SAMPLE 2 @__key 20 AS r")
    assert len(set(row["r"]) & {shown(each["__key"]) for each in documents}) == 20


def test_a_row_with_a_list_is_in_the_group_of_each_item(client):
    documents = fill(client)
    steps = "APPLY split(@h) AS one GROUPBY 1 @one REDUCE COUNT 0 AS c"
    counts = {tag: sum(tag in each.get("h", "") for each in documents) for tag in "pqrs"}
    counts[None] = sum("h" not in each for each in documents)
    assert rows_of(client, steps) == [{"one": shown(tag), "c": shown(count)} for tag, count in counts.items()]
    assert rows_of(client, f"{steps} GROUPBY 0 REDUCE SUM 1 @c AS all") == [
        {"all": shown(sum(counts.values()))}
    ]


def test_collect(client):
    best = sorted_by(fill(client), ("n", True))[1:3]
    (row,) = rows_of(client, "GROUPBY 0 REDUCE COLLECT 11 FIELDS 2 @__key @n SORTBY 2 @n DESC LIMIT 1 2 AS r")
    assert row["r"] == [shown(["__key", each["__key"], "n", each["n"]]) for each in best]


def test_what_is_loaded(client):
    client.call(*SCHEMA.split())
    client.call("HSET", "d:1", "t", "Word", "x", "1700000000.123456", "other", "5")
    assert rows_of(client, "LOAD 5 @t x AS y @g") == [{"t": b"Word", "y": b"1700000000.123456"}]
    assert rows_of(client, "APPLY @t AS u APPLY @g AS v") == [{"t": b"word", "u": b"word", "v": None}]
    assert rows_of(client, "LOAD * APPLY @other+$p AS x PARAMS 2 p 2") == [
        {"t": b"Word", "x": b"7", "other": b"5"}
    ]
    assert float(rows_of(client, "ADDSCORES", "word")[0]["__score"]) > 0
    assert rows_of(client, "GROUPBY 0 REDUCE COUNT 0", "absent") == []


def test_a_limit_right_before_a_sort_applies_after_it(client):
    fill(client)
    assert rows_of(client, "LIMIT 2 3 SORTBY 1 @x") == rows_of(client, "SORTBY 1 @x")[2:5]


def test_withcount_counts_the_rows_that_pass_the_filters(client):
    positive = sum(each.get("n", 0) > 0 for each in fill(client))
    assert client.call("FT.AGGREGATE", "i", "*", "WITHCOUNT", "FILTER", "@n>0", "LIMIT", 0, 0) == [positive]


REFUSED = {
    "APPLY @nope AS x": "Property `nope` not loaded nor in schema",
    "GROUPBY 1 @g SORTBY 1 @n": "Property `n` not loaded",
    "GROUPBY 1 @g LOAD 1 @n": "LOAD cannot",
    "GROUPBY 1 @g REDUCE COUNT 0 AS g": "more than once",
    "GROUPBY 0 REDUCE WHAT 0": "No such reducer: WHAT",
    "GROUPBY 0 REDUCE SUM 0": "Bad arguments for SUM",
    "GROUPBY 0 REDUCE COUNT 1 @n": "Bad arguments for COUNT",
    "GROUPBY 0 REDUCE QUANTILE 2 @n 2": "between",
    "GROUPBY 0 REDUCE RANDOM_SAMPLE 2 @n 99999": "bounds",
    "GROUPBY 9 @g": "Bad arguments",
    "SORTBY 0": "Bad arguments",
    "LIMIT -1 1": "bounds",
    "WITHSCHEMA": "not supported",
    "FORMAT EXPAND": "Only FORMAT STRING",
    "WHAT": "Unknown argument `WHAT`",
    "FILTER 1 " * 200: "at most 128 steps",
    "APPLY format('%s%s',@t,@t) AS t " * 40: "longer than",
    "APPLY split('" + "a," * 40 + "') AS l GROUPBY 2 @l @l": "more than 1024 groups",
}


def test_bad_requests_are_refused(client):
    fill(client, count=3)
    for steps, message in REFUSED.items():
        assert message in client.error("FT.AGGREGATE", "i", "*", *steps.split())


def test_memory_is_limited_but_a_bounded_sort_needs_little(client):
    for each in fill(client):
        client.call("HSET", each["__key"], "long", each["__key"] * 4000)
    client.call("CONFIG", "SET", "search-max-query-memory", "2mb")
    assert len(rows_of(client, "LOAD * SORTBY 1 @x LIMIT 140 3")) == 3
    assert len(rows_of(client, "LOAD * FILTER @long GROUPBY 0 REDUCE COUNT 0")) == 1
    for steps in ("LOAD *", "LOAD * GROUPBY 1 @long", "LOAD * GROUPBY 0 REDUCE COUNT_DISTINCT 1 @long"):
        assert "memory" in client.error("FT.AGGREGATE", "i", "*", *steps.split())
    assert len(rows_of(client, "LOAD * SORTBY 1 @x MAX 3")) == 3


def test_random_arguments_get_a_reply(client):
    fill(client, count=12)
    rng = random.Random(1)
    pieces = [*(f"GROUPBY 1 @g REDUCE {words} AS n" for words in REDUCERS), "APPLY split(@h) AS n", "LOAD *"]
    pieces += ["APPLY 1/0 AS x", "SORTBY 2 @n DESC", "LIMIT 1 5", "FILTER @n", "GROUPBY 1 @n", "WITHCURSOR"]
    pieces += ["GROUPBY 1 @g REDUCE COLLECT 2 FIELDS * AS n", "APPLY @g AS x", "APPLY @n*1e308 AS x"]
    for _ in range(600):
        words = " ".join(rng.choices(pieces, k=rng.randint(1, 4))).split()
        if rng.random() < 0.3:
            words[rng.randrange(len(words))] = rng.choice([*words, "", "-1", "9" * 30])
        assert not client.raw("FT.AGGREGATE", "i", "*", *words).startswith(b"-ERR"), words


def test_json_paths_and_vector_distances(client):
    schema = "$.n AS n NUMERIC $.v AS v VECTOR FLAT 6 TYPE INT8 DIM 1 DISTANCE_METRIC L2"
    client.call("FT.CREATE", "i", "ON", "JSON", "SCHEMA", *schema.split())
    for n in range(4):
        client.call("JSON.SET", f"k{n}", "$", f'{{"n":{n},"v":[{n}],"o":{{"p":"x{n}"}}}}')
    steps = "LOAD 3 $.o.p AS p FILTER @n!=2 PARAMS 2 q \3 DIALECT 2"
    assert rows_of(client, steps, "*=>[KNN 3 @v $q AS d]") == [
        {"d": b"0", "p": b"x3", "n": b"3"},
        {"d": b"4", "p": b"x1", "n": b"1"},
    ]
    assert rows_of(client, "LOAD * LIMIT 0 1") == [{"$": b'{"n":0,"v":[0],"o":{"p":"x0"}}'}]
    assert "JSONPath" in client.error("FT.AGGREGATE", "i", "@n:[9 9]", "LOAD", 1, "$.[")


def test_tags_are_read_as_stored_however_many_and_long_they_are(client) -> None:
    client.call(*SCHEMA.split())
    stored = {}
    for generation in range(3):  # the numbers of dead documents are used again
        for number in range(1600):
            value = ["", f"Tag {generation} {number}", "x" * (30 + number % 20), None][
                (number + generation) % 4
            ]
            client.call("DEL", f"d:{number}")
            client.call("HSET", f"d:{number}", "n", 1, *(() if value is None else ("g", value)))
            stored[b"d:%d" % number] = None if value is None else value.encode()
    assert {row["__key"]: row.get("g") for row in rows_of(client, "LOAD 2 @__key @g")} == stored


def test_json_tag_follows_a_change_that_leaves_its_terms_alone(client) -> None:
    client.call(*["FT.CREATE", "i", "ON", "JSON", "SCHEMA", "$.g", "AS", "g", "TAG"])
    for value, expected in (
        ('"true"', b"true"),
        ('["true"]', b'["true"]'),
        ('"true"', b"true"),
        ("true", b"1"),
    ):
        client.call("JSON.SET", "d", "$", f'{{"g":{value}}}')
        assert rows_of(client, "LOAD 1 @g") == [{"g": expected}]
        assert rows_of(client, "LOAD 1 @g DIALECT 3") == [{"g": f"[{value}]".encode()}]


def test_reducers_of_several_properties_with_rows_in_several_groups(client) -> None:
    documents = [each for each in fill(client) if {"h", "n", "x"} <= each.keys()]
    reducers = "REDUCE COUNT 0 AS c REDUCE SUM 1 @n AS s REDUCE MAX 1 @x AS m"
    steps = f"APPLY split(@h) AS each GROUPBY 1 @each {reducers} SORTBY 1 @each"
    expected = []
    for tag in "pqrs":
        group = [each for each in documents if tag in each["h"]]
        values = tag, len(group), sum(each["n"] for each in group), max(each["x"] for each in group)
        expected.append(dict(zip(("each", "c", "s", "m"), map(shown, values), strict=True)))
    assert rows_of(client, steps, "@h:{p|q|r|s} @n:[-inf inf] @x:[-inf inf]") == expected


@pytest.mark.parametrize("dialect", [2, 3])
def test_steps_see_the_same_json_values_in_each_dialect(client, dialect):
    schema = "$.brand AS brand TAG SORTABLE $.brand AS plain TAG $.brand AS words TEXT SORTABLE"
    client.call("FT.CREATE", "i", "ON", "JSON", "SCHEMA", *schema.split())
    for price, brand in ((9, "AcMe"), (10.5, "AcMe"), (100, "acme")):
        fields = f'"price":{price},"brand":"{brand}","zip":"007","id":9007199254740993'
        client.call("JSON.SET", f"k{price}", "$", f"{{{fields}}}")

    def column(steps: str, name: str) -> list[bytes]:
        return [row[name] for row in rows_of(client, f"{steps} DIALECT {dialect}")]

    assert column("LOAD 3 $.price AS p GROUPBY 0 REDUCE SUM 1 @p AS s", "s") == [b"119.5"]
    shape = b"[%b]" if dialect == 3 else b"%b"
    assert column("LOAD 3 $.price AS p SORTBY 1 @p", "p") == [shape % p for p in (b"9", b"10.5", b"100")]
    assert column("LOAD 3 $.zip AS z GROUPBY 1 @z", "z") == [b"007"]
    assert column("LOAD 3 $.id AS z GROUPBY 1 @z", "z") == [b"9007199254740993"]
    for name in ("brand", "plain", "words"):
        for load in ("", f"LOAD 1 @{name}"):
            assert column(f"{load} GROUPBY 1 @{name}", name) == [b"AcMe", b"acme"]
            assert len(column(f'{load} FILTER @{name}=="AcMe"', name)) == 2
