"""Long work split into steps so that other work can run in between: a generator that yields where it can."""

from collections.abc import Generator, Iterator
from contextlib import closing
from io import BytesIO
from time import monotonic

from node.base.errors import CommandError

type Steps[T] = Generator[None, None, T]
"""Each step takes about a millisecond or less; the result is what the generator returns."""
_STEP_PIECES, _STEP_BYTES = 1024, 1 << 19
LATE = b"Timeout limit was reached"


class DeadlineError(CommandError):
    def __init__(self) -> None:
        super().__init__(LATE)


def at_once[T](steps: Steps[T]) -> T:
    """Runs `steps` to completion without yielding, and returns the result."""
    while True:
        try:
            next(steps)
        except StopIteration as done:
            result: T = done.value
            return result


def until[T](steps: Steps[T], deadline_s: float) -> Steps[T]:
    """Runs `steps` until a time of `time.monotonic`. Raises DeadlineError if some are left then."""
    with closing(steps):
        while True:
            try:
                next(steps)
            except StopIteration as done:
                result: T = done.value
                return result
            if monotonic() >= deadline_s:
                raise DeadlineError
            yield


def drained[T](items: list[T]) -> Iterator[T]:
    """Empties a list from its start, so that the items are freed one by one."""
    items.reverse()
    while items:
        yield items.pop()


def joined(pieces: list[bytes], head: bytes = b"", tail: bytes = b"") -> Steps[bytes]:
    """Concatenates strings. A long list is emptied on the way, so that they are not in memory twice."""
    if len(pieces) <= _STEP_PIECES and sum(map(len, pieces)) <= _STEP_BYTES:
        return b"".join([head, *pieces, tail])
    out = BytesIO()
    size = out.write(head)
    pieces.reverse()
    while pieces:
        size += out.write(pieces.pop()) + _STEP_BYTES // _STEP_PIECES
        if size >= _STEP_BYTES:
            size = 0
            yield
    out.write(tail)
    return out.getvalue()
