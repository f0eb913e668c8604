"""SUNIONCARD and SDIFFCARD, which no peer has yet, against Python's sets."""

import random
from typing import Any

import pytest


def test_counts_and_limits(client: Any) -> None:
    rng = random.Random(0)
    sets: dict[str, set[str]] = {"missing": set()}
    for size in (1, 5, 60, 3000):
        for prefix in ("", "m"):
            sets[key := f"{prefix}{size}"] = {f"{prefix}{rng.randrange(2 * size)}" for _ in range(size)}
            client.call("SADD", key, *sets[key])
    for _ in range(200):
        keys = rng.choices(list(sets), k=rng.randint(1, 10))
        first, *others = (sets[key] for key in keys)
        limit = rng.choice((0, 0, 1, 20, 2500))
        union, difference = (
            min(len(each), limit or len(each)) for each in (first.union(*others), first.difference(*others))
        )
        assert client.call("SUNIONCARD", len(keys), *keys, "LIMIT", limit) == union
        assert client.call("SDIFFCARD", len(keys), *keys, "LIMIT", limit) == difference
        estimate = client.call("SUNIONCARD", len(keys), *keys, "APPROX", "LIMIT", limit)
        assert estimate == pytest.approx(union, rel=0.03, abs=1)


@pytest.mark.parametrize("command", ["SUNIONCARD", "SDIFFCARD"])
def test_errors(client: Any, command: str) -> None:
    client.call("SET", "text", "v")
    assert client.error(command, 2, "k", "text").startswith("WRONGTYPE")
    assert client.error(command, 0, "k") == "ERR numkeys should be greater than 0"
    assert client.error(command, 1, "k", "LIMIT", -1) == "ERR LIMIT can't be negative"
    assert client.error("SDIFFCARD", 1, "k", "APPROX") == "ERR syntax error"
