"""The engine's glob patterns match what those of node.values.glob do, whose test has the rules."""

from __future__ import annotations

import random
import time

from node.engine.core.glob import glob_matches
from node.values.glob import compile_glob

_PATTERN = b"ab*?[]^-\\AB"


def test_random_patterns() -> None:
    rng = random.Random(1)
    for _ in range(30_000):
        pattern = bytes(rng.choices(_PATTERN, k=rng.randrange(1, 8)))
        text = bytes(rng.choices(b"abAB-]", k=rng.randrange(6)))
        nocase = rng.random() < 0.3
        assert glob_matches(pattern, text, nocase) is compile_glob(pattern, nocase)(text), (
            pattern,
            text,
            nocase,
        )


def test_many_stars_take_no_longer_than_both_lengths_together() -> None:
    start_s = time.process_time()
    assert not glob_matches(b"*a" * 500 + b"*b", b"a" * 20_000)
    assert time.process_time() - start_s < 1
