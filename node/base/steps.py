"""Long work split into steps so that other work can run in between: a generator that yields where it can."""

from __future__ import annotations

from collections.abc import Generator
from contextlib import closing
from time import monotonic
from typing import TypeAlias, TypeVar

from node.base.errors import CommandError

T = TypeVar("T")
Steps: TypeAlias = Generator[None, None, T]
"""Each step takes about a millisecond or less; the result is what the generator returns."""
LATE = b"Timeout limit was reached"


class LateError(CommandError):
    def __init__(self) -> None:
        super().__init__(LATE)


def at_once(steps: Steps[T]) -> T:
    """Runs `steps` to completion without yielding, and returns the result."""
    while True:
        try:
            next(steps)
        except StopIteration as done:
            result: T = done.value
            return result


def until(steps: Steps[T], deadline_s: float) -> Steps[T]:
    """Like `steps`, but raises LateError if one ends after a time of `time.monotonic`, and more follow."""
    with closing(steps):
        while True:
            try:
                next(steps)
            except StopIteration as done:
                result: T = done.value
                return result
            if monotonic() >= deadline_s:
                raise LateError
            yield
