"""Many similar keys of one type, and the requests that then remove a part of each.

Encodings that exploit similarity, order or density have their worst cases here, and not in single commands.
"""

import json
import random
from collections.abc import Callable, Iterable
from typing import NamedTuple

from random_commands.generator import Request

ELEMENTS = 10_000  # in all keys
FUTURE_MS = 9 * 10**12


class Kind(NamedTuple):
    """Each function gets some elements, and returns commands in which `@` stands for the key."""

    fill: Callable[[list[int]], Iterable[str]]
    remove: Callable[[list[int]], Iterable[str]]
    size_max: int = ELEMENTS
    gap_bytes: int = 0  # for each element, once they are no longer evenly spaced


def _at_once(command: str, element: str) -> Callable[[list[int]], Iterable[str]]:
    return lambda numbers: [" ".join([command, *map(element.format, numbers)])]


def _singly(command: str) -> Callable[[list[int]], Iterable[str]]:
    return lambda numbers: map(command.format, numbers)


def _json(document: object) -> list[str]:
    return ["JSON.SET @ $ " + json.dumps(document, separators=(",", ":"))]


def kinds(rng: random.Random) -> dict[str, Kind]:
    name = "a_rather_long_name_{0}"
    hset, hdel = _at_once("HSET @", name + " 1"), _at_once("HDEL @", name)
    xadd = _singly("XADD @ {0} temperature {0} humidity 1")

    def with_expiries(numbers: list[int]) -> Iterable[str]:
        yield from hset(numbers)
        for number in numbers:
            yield f"HPEXPIREAT @ {FUTURE_MS + rng.randrange(10**6)} FIELDS 1 {name.format(number)}"

    def with_group(numbers: list[int]) -> Iterable[str]:
        return [*xadd(numbers), "XGROUP CREATE @ g 0", "XREADGROUP GROUP g c STREAMS @ >"]

    return {
        "hashes": Kind(hset, hdel),
        "hashes with expiries": Kind(with_expiries, hdel),
        "hashes with a token": Kind(lambda numbers: [*hset(numbers), "HSET @ token " + "t" * 1800], hdel),
        "lists": Kind(_at_once("RPUSH @", name), _singly("LREM @ 1 " + name)),
        "sets": Kind(_at_once("SADD @", name), _at_once("SREM @", name)),
        "sets of integers": Kind(_at_once("SADD @", "{0}"), _at_once("SREM @", "{0}")),
        "sorted sets": Kind(_at_once("ZADD @", "{0} " + name), _at_once("ZREM @", name)),
        "streams": Kind(xadd, _at_once("XDEL @", "{0}")),
        "consumer groups": Kind(with_group, _at_once("XACK @ g", "{0}")),
        "arrays": Kind(_at_once("ARMSET @", "{0} {0}"), _at_once("ARDEL @", "{0}"), gap_bytes=1),
        "JSON objects": Kind(
            lambda numbers: _json(dict.fromkeys(map(name.format, numbers), 1)),
            _singly("JSON.DEL @ $." + name),
        ),
        "JSON arrays": Kind(_json, _singly("JSON.DEL @ $[{0}]")),
        "time series": Kind(_singly("TS.ADD @ {0}000 1"), _singly("TS.DEL @ {0}000 {0}000"), gap_bytes=1),
        "vector sets": Kind(_singly("VADD @ VALUES 2 {0} 100 {0}"), _singly("VREM @ {0}"), 200),
        "cuckoo filters": Kind(_at_once("CF.INSERT @ ITEMS", "{0}"), _singly("CF.DEL @ {0}")),
        "suggestions": Kind(_singly(f"FT.SUGADD @ {name} 1"), _singly("FT.SUGDEL @ " + name)),
    }


def population(seed: int, name: str) -> tuple[list[Request], list[Request]]:
    """The requests that fill the keys, and those that thin them out."""
    rng = random.Random(f"{name} {seed}")
    kind = kinds(rng)[name]
    size = min((10, 20, 40, 120, 600, 5000)[seed % 6], kind.size_max)
    removed = max(int(size * rng.choice((0.05, 0.15, 0.5, 0.8))), 1)
    numbers, keys = list(range(1, size + 1)), range(ELEMENTS // size)

    def requests(key: int, lines: Iterable[str]) -> list[Request]:
        return [line.replace("@", f"key:{key}").encode().split() for line in lines]

    return (
        [each for key in keys for each in requests(key, kind.fill(numbers))],
        [each for key in keys for each in requests(key, kind.remove(rng.sample(numbers, removed)))],
    )
