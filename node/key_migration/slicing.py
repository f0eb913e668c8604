"""Runs long work in time slices; between them run the event loop, the bus and the other tasks of trio."""

import time

import trio

from node.base.steps import Steps

SLICE_S = 0.002


async def in_slices[T](steps: Steps[T], slice_s: float = SLICE_S) -> T:
    """Runs `steps` to the end and returns the result. Exceptions propagate."""
    while True:
        end_s = time.monotonic() + slice_s
        try:
            while time.monotonic() < end_s:
                next(steps)
        except StopIteration as done:
            result: T = done.value
            return result
        await trio.lowlevel.checkpoint()
