"""The child processes of SCRIPT DEBUG, the only feature for which a running node forks.

A child keeps only its link to the node and the standard descriptors. It runs neither trio nor the garbage
collector (which would copy pages), and ends with `os._exit`.
"""

import gc
import os
import signal
import time
import traceback
from collections.abc import Callable
from typing import NoReturn

from node.observe.info import Of, Sources
from node.observe.log import Log

_DESCRIPTOR_MAX = 1 << 20


class ChildProcesses:
    """Forks the node, and keeps the statistics of that."""

    def __init__(self) -> None:
        self.total = 0
        self.latest_us = 0
        self.on_fork: list[Callable[[float], None]] = []  # called with each fork's duration in milliseconds
        self.in_child: list[Callable[[], None]] = []  # called first in each child; they must not raise

    def info(self) -> Sources:
        """Fields of INFO stats."""
        return {"total_forks": Of(self, "total"), "latest_fork_usec": Of(self, "latest_us")}

    def fork(self) -> int:
        """os.fork, counted and timed. Raises OSError."""
        start_s = time.monotonic()
        pid = os.fork()
        if pid:
            self.total += 1
            self.latest_us = int((time.monotonic() - start_s) * 1e6)
            for hear in self.on_fork:
                hear(self.latest_us / 1000)
        else:
            for prepare in self.in_child:
                prepare()
        return pid


def run_child(link: int, work: Callable[[], None], log: Log) -> NoReturn:
    """The child's main function."""
    status = 1
    try:
        gc.disable()
        _forget_parent(link)
        work()
        status = 0
    except BrokenPipeError:
        pass  # the parent has stopped reading
    except OSError as error:
        log.warning(f"The child process failed: {error.strerror or error}")
    except BaseException:  # noqa: BLE001  no exception may escape this function in the child
        log.warning("The child process failed: " + traceback.format_exc().strip())
    finally:
        os._exit(status)


def _forget_parent(link: int) -> None:
    """Drops what the child must not inherit: the signal handlers, and every socket and file.

    If a client's socket stayed open here, the client would not notice when the parent closes it.
    """
    signal.set_wakeup_fd(-1)
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # a terminal sends it to the whole group
    os.closerange(3, link)
    os.closerange(link + 1, _DESCRIPTOR_MAX)
