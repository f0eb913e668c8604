"""Long work split into steps so that other work can run in between: a generator that yields where it can."""

from __future__ import annotations

from collections.abc import Generator
from typing import TypeAlias, TypeVar

T = TypeVar("T")
Steps: TypeAlias = Generator[None, None, T]
"""Each step takes about a millisecond or less; the result is what the generator returns."""


def at_once(steps: Steps[T]) -> T:
    """Runs `steps` to completion without yielding, and returns the result."""
    while True:
        try:
            next(steps)
        except StopIteration as done:
            result: T = done.value
            return result
