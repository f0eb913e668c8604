"""Requests for the tests of snapshots.

Only the first change to a key can spoil a snapshot, and a generator has few keys. So several generators take
turns, each with its own keys.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from pathlib import Path

from random_commands.clients import has_exact_copies
from random_commands.generator import Generator, Request, Step

MODULE = Path(__file__).with_name("editing_module.py")

_PREFIXES = (b"", b"a", b"{b}", b"{b}c")
_ACTIONS = (b"edit", b"edit", b"edit", b"move", b"replace", b"expire", b"announce")
_LIBRARY = b"#!lua name=changing\nredis.register_function('changing', function() return %d end)"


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
        while True:
            yield next(self._rng.choice(sources))
            if self._rng.random() < 0.03:
                yield [self._extra_request()]

    def _extra_request(self) -> Request:
        rng = self._rng
        if self._for_redis or rng.random() < 0.1:
            load = [b"FUNCTION", b"LOAD", b"REPLACE", _LIBRARY % rng.randrange(1000)]
            return rng.choice((load, load, [b"FUNCTION", b"DELETE", b"changing"]))
        keys = rng.choice(list(self.generators.values())).request("rename")[1:]
        return [b"EDITING.APPLY", *keys, rng.choice(_ACTIONS), b"%d" % rng.randrange(20)]
