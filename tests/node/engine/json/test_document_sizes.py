"""Loading never enlarges a document, and a deletion adds at most the heads of two runs."""

import json
import random
from typing import Any

import pytest

VALUES = [1, 1, 1, 300, 70_000, 2**40, 2**62, 0.5, 0.123456789, 1e300, None, "x" * 20, "x" * 400, [1] * 70]
JOIN_BYTES = 16  # the head of a run that is gone stays allocated
SPLIT_BYTES = 80  # two more runs, and the rounding of three


def size_of(client: Any, key: str = "d") -> int:
    return int(client.call("JSON.DEBUG", "MEMORY", key))


def check_loaded(client: Any) -> None:
    client.call("RESTORE", "c", 0, client.call("DUMP", "d"), "REPLACE")
    assert client.call("JSON.GET", "c") == client.call("JSON.GET", "d")
    assert size_of(client, "c") <= size_of(client)


def stretch(rng: random.Random) -> list[Any]:
    return rng.choices(rng.sample(VALUES, rng.choice((1, 1, 2))), k=rng.choice((1, 2, 3, 30, 63, 64)))


@pytest.mark.parametrize("seed", range(4))
def test_an_edited_array_is_no_larger_when_loaded(client: Any, seed: int) -> None:
    rng = random.Random(seed)
    for _ in range(15):
        client.call("JSON.SET", "d", "$", json.dumps({"a": stretch(rng) + stretch(rng) + stretch(rng)}))
        for _ in range(12):
            at, before = rng.randrange(client.call("JSON.ARRLEN", "d", ".a") or 1), size_of(client)
            name, *arguments = rng.choice([
                ("ARRAPPEND", "$.a", *map(json.dumps, stretch(rng))),
                ("ARRINSERT", "$.a", at, *map(json.dumps, stretch(rng))),
                ("SET", "$.a", json.dumps(stretch(rng) + stretch(rng))),
                ("CLEAR", f"$.a[{at}]"),
                ("ARRPOP", "$.a", rng.choice((0, at))),
                ("ARRTRIM", "$.a", at // 4, -2),
                ("DEL", f"$.a[{at}:{at + 40}:{rng.choice((1, 7))}]"),
            ])  # fmt: skip
            client.call(f"JSON.{name}", "d", *arguments)
            assert name not in ("ARRPOP", "ARRTRIM", "DEL") or size_of(client) <= before + JOIN_BYTES
            check_loaded(client)


@pytest.mark.parametrize("seed", range(4))
def test_an_edited_object_is_no_larger_when_loaded(client: Any, seed: int) -> None:
    rng = random.Random(seed)
    client.call("JSON.SET", "d", "$", '{"kept":0}')
    for _ in range(350):
        path, before = f"$.m{rng.randrange(170)}", size_of(client)
        if rng.random() < 0.75:
            client.call("JSON.SET", "d", path, json.dumps(rng.choice(VALUES)))
        else:
            client.call("JSON.DEL", "d", path)
            assert size_of(client) <= before + SPLIT_BYTES
        check_loaded(client)


def test_a_wide_number_at_the_border_of_a_run(client: Any) -> None:
    client.call("JSON.SET", "d", "$", json.dumps([1] * 64 + [70_000] * 3))
    for _ in range(2):
        client.call("JSON.ARRPOP", "d", "$", 0)
    check_loaded(client)


@pytest.mark.parametrize("count", [600, 767])  # the latter fills the index
def test_a_long_member_that_fills_a_gap_adds_little(client: Any, count: int) -> None:
    client.call("JSON.SET", "d", "$", "{}")
    members = {f"m{number}": number for number in range(count)} | {"long": "x" * 900}
    client.call("JSON.SET" if count == 600 else "JSON.MERGE", "d", "$", json.dumps(members))
    before = size_of(client)
    client.call("JSON.DEL", "d", "$.m300")
    assert size_of(client) <= before + SPLIT_BYTES
