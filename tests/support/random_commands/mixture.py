"""Requests for the tests of snapshots.

Only the first change to a key can spoil a snapshot, and a generator has few keys. So several generators take
turns, each with its own keys.
"""

import random
from collections.abc import Iterator
from itertools import count
from pathlib import Path

from random_commands.clients import has_exact_copies
from random_commands.generator import Generator, Request, Step

MODULE = Path(__file__).with_name("editing_module.py")

_PREFIXES = (b"", b"a", b"{b}", b"{b}c")
_ACTIONS = (b"edit", b"edit", b"edit", b"move", b"replace", b"expire", b"announce")
_LIBRARY = b"#!lua name=changing\nredis.register_function('changing', function() return %d end)"
_GROWING = b"""redis.call('DEL', KEYS[1])
for n = 1, %d do
    local text = string.rep('n', 500) .. n
    redis.pcall(%b)
end"""
_GROWTH = {
    b"array": (600, b"'ARSET', KEYS[1], n * 50, text"),
    b"bloom": (1, b"'BF.INSERT', KEYS[1], 'CAPACITY', 250000, 'ITEMS', 'a', 'b'"),
    b"cms": (1, b"'CMS.INITBYDIM', KEYS[1], 20000, 4"),
    b"cuckoo": (1, b"'CF.INSERT', KEYS[1], 'CAPACITY', 300000, 'ITEMS', 'a', 'b'"),
    b"hash": (600, b"'HSETEX', KEYS[1], 'PX', n * n, 'FIELDS', 1, n, text"),
    b"json": (600, b"'JSON.MERGE', KEYS[1], '$', cjson.encode({['m' .. n] = {n, text}})"),
    b"list": (600, b"'RPUSH', KEYS[1], text"),
    b"module": (60, b"'VADD', KEYS[1], 'VALUES', 3, n, n % 7, 1, string.rep(text, 10)"),
    b"search": (600, b"'FT.SUGADD', KEYS[1], n, n, 'PAYLOAD', text"),
    b"set": (600, b"'SADD', KEYS[1], text"),
    b"sorted-set": (600, b"'ZADD', KEYS[1], n, text"),
    b"stream": (600, b"'XADD', KEYS[1], n, 'a', text"),
    b"timeseries": (3000, b"'TS.ADD', KEYS[1], n, n, 'ENCODING', 'UNCOMPRESSED', 'CHUNK_SIZE', 48"),
    b"topk": (1, b"'TOPK.RESERVE', KEYS[1], 5, 10000, 4, 0.9"),
}
"""By family: how often a script runs which command, for a value that a snapshot writes in several steps."""


class Mixture:
    """Every key starts with `tag`. Nodes must have loaded MODULE, unless the requests are `for_redis`; then
    nothing expires during a test either.
    """

    def __init__(self, seed: int, *, tag: bytes = b"", for_redis: bool = False) -> None:
        self._rng = random.Random(f"mixture {seed}")
        self._for_redis = for_redis
        self.generators = {
            tag + prefix: Generator(number, prefix=tag + prefix, deterministic=for_redis, for_redis=for_redis)
            for number, prefix in enumerate(_PREFIXES, seed * len(_PREFIXES))
        }

    def steps(self) -> Iterator[Step]:
        """The first step loads the scripts that others call."""
        sources = [filter(has_exact_copies, each.steps()) for each in self.generators.values()]
        for number in count():
            yield next(self._rng.choice(sources))
            if (choice := self._rng.random()) < 0.003:
                yield [self._function_request()]
            elif self._for_redis:
                continue
            elif choice < 0.03:
                yield [
                    [b"EDITING.APPLY", *self._two_keys(), self._rng.choice(_ACTIONS), b"%d" % (number % 20)]
                ]
            elif choice < 0.045:
                yield self._compaction(number)
            elif choice < 0.046 and (step := self.large_value()):
                yield step

    def large_value(self) -> Step:
        """Makes one of the keys large; empty if its family has no large values."""
        key = self._two_keys()[0]
        growths = [growth for family, growth in _GROWTH.items() if family + b":" in key]
        return [[b"EVAL", _GROWING % growths[-1], b"1", key]] if growths else []

    def _two_keys(self) -> list[bytes]:
        return self._rng.choice(list(self.generators.values())).request("rename")[1:]

    def _function_request(self) -> Request:
        load = [b"FUNCTION", b"LOAD", b"REPLACE", _LIBRARY % self._rng.randrange(1000)]
        return self._rng.choice((load, load, [b"FUNCTION", b"DELETE", b"changing"]))

    def _compaction(self, time: int) -> Step:
        """A write that changes a rule's target before any request names it. Generators seldom get there."""
        source, target = (list(self.generators)[-1] + name for name in (b"samples", b"sums"))
        rule = [b"TS.CREATERULE", source, target, b"AGGREGATION", b"sum", b"10"]
        return [[b"TS.ADD", source, b"%d" % time, b"1"], [b"TS.CREATE", target], rule]
