"""Splits a test's seeds, or other cases, between its own suite and the slow one."""

from collections.abc import Iterable

import pytest


def slow_after(count: int, seeds: Iterable[int]) -> list[object]:
    """The seeds as parameters. All but the first `count` are marked `slow`.

    Where the seed also selects a variant, as in `seed % 3`, `count` must cover every variant.
    """
    return [
        pytest.param(seed, marks=pytest.mark.slow if at >= count else ()) for at, seed in enumerate(seeds)
    ]
