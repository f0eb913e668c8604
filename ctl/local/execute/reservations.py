"""Keeps concurrent ctl processes from using the same ports or directory.

A port looks free from the check until its node listens, and a proxy port until the cluster has slots. So ctl
holds a named lock for each port meanwhile. On Linux, that is an abstract Unix socket: like a port, it belongs
to the network namespace and ends with its process. Elsewhere it is a lock on a file in /tmp.
"""

import errno
import fcntl
import hashlib
import os
import socket
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager
from pathlib import Path

from ctl.core.execute.connect.polling import Polling
from ctl.core.plan.steps import Event, OnEvent, Waiting
from ctl.errors import CtlError
from ctl.local.execute.ports import BUS_OFFSET
from node.base.platform import IS_LINUX

WAIT_S = 120.0


@asynccontextmanager
async def reserved_ports(
    choose: Callable[[OnEvent], Iterable[int]], on_event: OnEvent = lambda _: None
) -> AsyncIterator[list[int]]:
    """Reserves and yields the ports that `choose` returns, after waiting for any other ctl that has one.

    `choose` is called again under the reservation, so what it found to be free stays free. Only the
    events of its last call reach `on_event`. Raises CtlError.
    """
    polling = Polling(WAIT_S)
    while True:
        chosen = list(choose(lambda _: None))
        by_lock = {port % BUS_OFFSET: port for port in chosen}  # a bus port shares the lock of its node
        with ExitStack() as held:
            for number, port in sorted(by_lock.items()):  # one order for all, against deadlocks
                while not _try_lock(f"port-{number}", held):
                    on_event(Waiting(text := f"another ctl has reserved port {port}"))
                    if not await polling.pause():
                        raise CtlError(text, "Wait for it or stop it.")
            events: list[Event] = []
            if list(choose(events.append)) == chosen:
                for event in events:
                    on_event(event)
                yield chosen
                return


@contextmanager
def reserved_directory(directory: Path) -> Iterator[None]:
    """Reserves `directory`, which need not exist, for a creation. Raises CtlError if it is taken."""
    digest = hashlib.sha256(os.fsencode(os.path.realpath(directory))).hexdigest()
    with ExitStack() as held:
        if not _try_lock(f"dir-{digest}", held):
            raise CtlError(
                f"another ctl is creating nodes in {directory}", "Wait for it, or give another --dir."
            )
        yield


def _try_lock(name: str, held: ExitStack) -> bool:
    """Takes the lock until `held` closes; False if it is taken. Raises CtlError."""
    with ExitStack() as attempt:
        try:
            if IS_LINUX:
                attempt.enter_context(socket.socket(socket.AF_UNIX)).bind(f"\0shoal-ctl-{name}")
            else:
                path = f"/tmp/shoal-ctl-{os.getuid()}-{name}.lock"
                descriptor = os.open(path, os.O_RDONLY | os.O_CREAT | os.O_NOFOLLOW, 0o600)
                attempt.callback(os.close, descriptor)
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:
            if error.errno in (errno.EADDRINUSE, errno.EWOULDBLOCK):
                return False
            raise CtlError(f"cannot take the lock {name}: {error.strerror}") from error
        held.push(attempt.pop_all())
    return True
