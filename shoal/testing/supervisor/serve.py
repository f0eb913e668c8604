"""Answers the requests of `shoal.testing.link`, and cleans up when they end."""

import os
import pickle
import select
import signal
import socket
from contextlib import suppress
from functools import partial
from itertools import cycle
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NoReturn

import trio

from ctl.core.execute.connect.fleet import allow_connections, primary_exception
from ctl.errors import CtlError
from ctl.local.execute import cluster as local
from node.resp.client import LinkError, ReplyError
from shoal.testing.link import Error
from shoal.testing.supervisor.cluster import ClusterRig
from shoal.testing.supervisor.launching import launch
from shoal.testing.supervisor.rig import Rig
from shoal.testing.supervisor.sentinel import SentinelRig
from shoal.testing.supervisor.standalone import StandaloneRig

FOLLOW_EVERY_S = 0.2
_RIGS: dict[str, type[Rig]] = {"node": StandaloneRig, "cluster": ClusterRig, "sentinel": SentinelRig}


def supervise(arguments: list[str], descriptors: list[int]) -> NoReturn:
    """Takes the kind of setup, and the sockets to the test and to the fork servers for nodes."""
    test, *servers = (socket.socket(fileno=descriptor) for descriptor in descriptors)
    local.fork_own = partial(launch, cycle(servers))
    _serve(arguments[0], test)
    os._exit(0)  # at once: the test waits for the socket to close


def _serve(kind: str, test: socket.socket) -> None:
    """Returns when the test has closed the link or died, and nothing is left of the nodes."""
    signal.signal(signal.SIGTERM, lambda *_: _stop_reading(test))
    allow_connections()
    with TemporaryDirectory(prefix="shoal-") as directory:
        rig = _RIGS[kind](Path(directory) / "nodes")
        try:
            with suppress(EOFError, ConnectionError, pickle.UnpicklingError), test.makefile("rb") as requests:
                while True:
                    while rig.is_imposing and not select.select([test], [], [], FOLLOW_EVERY_S)[0]:
                        with suppress(CtlError, ReplyError):  # a request that depends on it reports them
                            trio.run(rig.impose)  # ctl may have started a node
                    method, args = pickle.load(requests)
                    test.sendall(pickle.dumps(trio.run(_answer, rig, test, method, args)))
        finally:
            trio.run(rig.destroy)


def _stop_reading(test: socket.socket) -> None:
    with suppress(OSError):  # on macOS, if the test has gone already
        test.shutdown(socket.SHUT_RD)


async def _answer(rig: Rig, test: socket.socket, method: str, args: tuple[object, ...]) -> object:
    """Answers one request.

    The test sends nothing while it waits, so a readable socket means that it has gone.
    """
    reply: object = Error("the nodes were stopped")

    async def cancel_when_gone(scope: trio.CancelScope) -> None:
        await trio.lowlevel.wait_readable(test)
        scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(cancel_when_gone, nursery.cancel_scope)
        try:
            reply = await getattr(rig, method)(*args)
        except* (CtlError, LinkError, ReplyError) as errors:  # without ctl's hints, which name its commands
            reply = Error(str(primary_exception(errors)))
        nursery.cancel_scope.cancel()
    return reply
