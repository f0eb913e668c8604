"""The generator of random commands and the shrinker themselves."""

from __future__ import annotations

from itertools import islice

from random_commands import Generator, shrink


def test_a_seed_decides_the_requests() -> None:
    first, again, other = (list(islice(Generator(seed), 500)) for seed in (1, 1, 12))
    assert first == again
    assert first != other


def test_shrinking_keeps_only_what_the_failure_needs() -> None:
    assert shrink(range(1000), lambda kept: {3, 500, 501, 999} <= set(kept)) == [3, 500, 501, 999]
