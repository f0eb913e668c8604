"""The one way in which tests wait: for a condition, never for a time.

    from waiting import wait_until

    wait_until(lambda: client.get("k") == b"v", "the replica has the key")
    job = wait_until(lambda: find_job(client), "the job is listed", not_yet=redis.ConnectionError)
    await wait_until_async(lambda: node.aof.writer.error, "the sync fails")

pytest finds this directory by `pythonpath` in pyproject.toml.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import psutil
import trio

TIMEOUT_S = 60.0  # the machine may be shared by many
PAUSE_S = 0.01
PAUSE_MAX_S = 0.05
PAUSE_SHARE = 0.05
"""Who has waited long is asked less often, and is late by this share of the time at most."""

PACE_S = 0.001
"""For `while not ended.wait(PACE_S)`: a thread that writes while a test goes on leaves time to others."""

Errors = type[Exception] | tuple[type[Exception], ...]


def _failure(what: str, timeout_s: float, last: object) -> str:
    return f"not within {timeout_s:g} s" + (f": {what}" if what else "") + f" (last: {last!r})"


def wait_until[T](
    condition: Callable[[], T], what: str = "", *, timeout_s: float = TIMEOUT_S, not_yet: Errors = ()
) -> T:
    """What `condition` returns once that is true. The test fails after `timeout_s`.

    Errors in `not_yet` mean that the condition does not hold yet; any other ends the test at once.
    """
    last: object = None
    start_s = time.monotonic()
    while True:
        try:
            value = condition()
            if value:
                return value
            last = value
        except not_yet as error:
            last = error
        waited_s = time.monotonic() - start_s
        assert waited_s < timeout_s, _failure(what, timeout_s, last)
        time.sleep(min(max(PAUSE_S, waited_s * PAUSE_SHARE), PAUSE_MAX_S))


async def wait_until_async[T](
    condition: Callable[[], T], what: str = "", *, timeout_s: float = TIMEOUT_S, not_yet: Errors = ()
) -> T:
    """The same in a task of trio, whose clock may be one of the test's."""
    last: object = None
    end_s = trio.current_time() + timeout_s
    while True:
        try:
            value = condition()
            if value:
                return value
            last = value
        except not_yet as error:
            last = error
        assert trio.current_time() < end_s, _failure(what, timeout_s, last)
        await trio.sleep(PAUSE_S)


def freeze(pid: int) -> None:
    """Sends SIGSTOP and waits for its effect. Until then, the process's other threads go on serving."""
    process = psutil.Process(pid)
    process.suspend()
    wait_until(lambda: process.status() == psutil.STATUS_STOPPED, "the process is stopped")


@contextmanager
def standing_still(pid: int) -> Iterator[None]:
    """Freezes the process for the length of the block."""
    freeze(pid)
    try:
        yield
    finally:
        psutil.Process(pid).resume()
