"""SORT against Python's `sorted`, on collections of every size."""

import random
from typing import Any

import pytest

COUNTS = [1, 2, 30, 700, 3000]


@pytest.mark.parametrize("count", COUNTS)
@pytest.mark.parametrize("add", [["RPUSH", "k"], ["SADD", "k"], ["ZADD", "k"]])
def test_elements_are_sorted_as_python_does(client: Any, add: list[str], count: int) -> None:
    rng = random.Random(count)
    numbers = rng.sample(range(-(10**7), 10**7), count)
    weights = {number: rng.random() for number in numbers}
    for number, weight in weights.items():
        client.call(*add, *([rng.randrange(9)] if add[0] == "ZADD" else []), number)
        client.call("SET", f"w{number}", repr(weight))
        client.call("HSET", f"h{number}", "f", f"{weight:.17f}")
    start = rng.randrange(count)
    for args, expected in [
        ([], sorted(numbers)),
        (["DESC"], sorted(numbers, reverse=True)),
        (["ALPHA"], sorted(numbers, key=str)),
        (["ALPHA", "DESC"], sorted(numbers, key=str, reverse=True)),
        (["BY", "w*"], sorted(numbers, key=weights.__getitem__)),
        (["BY", "h*->f", "ALPHA", "DESC"], sorted(numbers, key=weights.__getitem__, reverse=True)),
    ]:
        as_bytes = [b"%d" % number for number in expected]
        assert client.call("SORT", "k", *args) == as_bytes
        assert client.call("SORT_RO", "k", "LIMIT", start, 20, *args) == as_bytes[start : start + 20]
        assert client.call("SORT", "k", *args, "STORE", "d") == count
        assert client.call("LRANGE", "d", 0, -1) == as_bytes
    assert client.call("SORT", "k", "STORE", "k") == count
    assert client.call("LRANGE", "k", 0, -1) == [b"%d" % number for number in sorted(numbers)]
    client.node.databases[0].check()
