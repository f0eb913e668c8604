"""`python -m shoal.testing.fork_server node|supervisor|ctl`: imports a program once, and forks it on request.

Standard input is the socket for the requests; `forks.py` describes them.
"""

import gc
import os
import pickle
import select
import signal
import socket
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from typing import NoReturn

from shoal.commands import PACKAGES, stop_at_foreign_packages
from shoal.testing.forks import NUMBER

type Program = Callable[[list[str], list[int]], int]
"""Takes arguments and descriptors, and returns the exit status."""

DESCRIPTORS_MAX = 16
_IMPORTED_ON_DEMAND = ("encodings.ascii", "encodings.idna", "ctypes")


class _OwnPackageFinder:
    """Finds `node`, `gossip` and `ctl` beside `shoal`, even if the tested project has modules of these names.

    The project stays on the path, because a server module may import from it.
    """

    @staticmethod
    def find_spec(name: str, _path: object = None, _target: object = None, /) -> ModuleSpec | None:
        return PathFinder.find_spec(name, [str(Path(__file__).parents[2])]) if name in PACKAGES else None


def main(name: str) -> NoReturn:
    if os.fork():  # a tool that kills the test with all its descendants must leave us to clean up
        os._exit(0)
    sys.meta_path.insert(0, _OwnPackageFinder())
    stop_at_foreign_packages()
    from node.base.garbage_collection import compact_start
    from node.base.process_exit import run_to_the_end

    with compact_start():
        program = {"node": _load_node, "supervisor": _load_supervisor, "ctl": _load_ctl}[name]()
        for module in _IMPORTED_ON_DEMAND:
            import_module(module)
    gc.unfreeze()  # the node that has filled the caches is garbage
    gc.collect()
    gc.freeze()  # a collection in a fork would write to the shared pages
    channel, output, errors, *more = _serve(kills_forks=name != "supervisor")
    arguments = _set_up_fork(channel, output, errors)
    run_to_the_end(lambda: sys.exit(program(arguments, more)))


def _load_node() -> Program:
    import trio

    from node.app.forkserver import preload
    from node.app.node import Node
    from node.app.start import start
    from node.base.platform import show_command
    from node.commands import load_for_sentinels
    from node.config.config import Config

    def run(arguments: list[str], _descriptors: list[int]) -> int:
        show_command([sys.executable, "-P", "-m", "node", *arguments])
        return start(arguments)

    preload()
    load_for_sentinels()
    for module in ("node.app.run_sentinel", "node.sentinel.service"):
        import_module(module)
    Node(Config())  # fills caches
    trio.run(trio.sleep, 0)
    return run


def _load_supervisor() -> Program:
    from shoal.testing.supervisor.serve import supervise

    return supervise


def _load_ctl() -> Program:
    from ctl import cli

    cli.load_all_verbs()
    return lambda arguments, _descriptors: int(cli.cli(arguments, prog_name="ctl"))


def _serve(*, kills_forks: bool) -> list[int]:
    """Returns only in a fork, with the descriptors of its request."""
    requests = socket.socket(fileno=0)
    exited, wakeup = os.pipe()
    os.set_blocking(wakeup, False)
    signal.set_wakeup_fd(wakeup)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    channels: dict[int, int] = {}  # by process ID
    while True:
        if exited in select.select([requests.fileno(), exited], [], [])[0]:
            os.read(exited, 4096)
            _reap(channels)
            continue
        request, descriptors, _, _ = socket.recv_fds(requests, 1, DESCRIPTORS_MAX)
        if not request:
            for pid in channels if kills_forks else ():
                os.kill(pid, signal.SIGKILL)
            os._exit(0)
        if (pid := os.fork()) == 0:
            signal.set_wakeup_fd(-1)
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            requests.detach()
            for descriptor in (exited, wakeup, *channels.values()):
                os.close(descriptor)
            return descriptors
        channels[pid] = descriptors[0]
        for descriptor in descriptors[1:]:
            os.close(descriptor)
        _report(channels[pid], pid)


def _reap(channels: dict[int, int]) -> None:
    while channels:
        pid, status = os.waitpid(-1, os.WNOHANG)
        if not pid:
            return
        _report(channels[pid], os.waitstatus_to_exitcode(status))
        os.close(channels.pop(pid))


def _report(channel: int, number: int) -> None:
    with suppress(ConnectionError):  # nobody waits for it
        os.write(channel, NUMBER.pack(number))


def _set_up_fork(channel: int, output: int, errors: int) -> list[str]:
    """Makes this fork look like a process that the requester has started. Returns its arguments."""
    os.setsid()
    for standard, descriptor in enumerate((os.open(os.devnull, os.O_RDONLY), output, errors)):
        os.dup2(descriptor, standard)
        os.close(descriptor)
    with open(channel, "rb") as request:
        arguments, directory, environment = pickle.load(request)
    os.chdir(directory)
    os.environ.clear()
    os.environ.update(environment)
    tempfile.tempdir = None
    time.tzset()
    return list(arguments)


if __name__ == "__main__":
    main(sys.argv[1])
