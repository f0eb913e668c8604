"""Starts several nodes at once: the modules are imported once, and each node is forked from that process.

    python -m node forkserver [FILE [--sentinel]]...

Imports take most of the startup time. So `ctl cluster create` lets one process do them for all nodes on this
machine, which share that memory until they write to it.

If no configuration file is given, the arguments come from standard input: each ends with a zero byte, and one
more zero byte ends the list. So the parent need not know them until the imports are done. A blank argument
after `together` reserves space for each node's command line in `ps`.

For each file a node is forked, in its own client, with its output appended to node.log next to the file. The
process ids are printed, one per line, and each node waits for one byte from standard input before it starts.
So the parent can record the ids first; if it exits before that, so do the nodes.
"""

import os
import sys
from collections.abc import Callable, Sequence
from importlib import import_module

from node.app.services import CLUSTER_PACKAGES
from node.base.garbage_collection import compact_start
from node.base.installation import load_packages
from node.base.platform import show_command
from node.commands import load_all, load_for_sentinels
from node.observe.sections import build_id
from node.registry.spec import DECLARED

LOG = "node.log"
ALONE_MAX = 16


def run_forkserver(args: Sequence[str], start: Callable[[list[str]], int]) -> int:
    """Returns the result of `start` in each forked node; the forking process exits here."""
    with compact_start():  # it also freezes the objects: a collection would write to the shared pages
        preload()
        nodes = _by_node([arg for arg in args if arg.strip()] or _read_args())
        if any("--sentinel" in arguments for arguments in nodes):
            load_for_sentinels()
            import_module("node.sentinel.service")
    sys.stdout.flush()
    # A fork takes milliseconds, so a second process forks the first half of many nodes.
    helper = os.fork() if len(nodes) > ALONE_MAX else None
    if helper is not None:
        nodes = nodes[len(nodes) // 2 :] if helper else nodes[: len(nodes) // 2]
    pids = []
    for arguments in nodes:
        if (pid := os.fork()) == 0:
            return _become(arguments, start)
        pids.append(pid)
    if helper and os.waitpid(helper, 0)[1]:
        os._exit(1)  # the ids would be taken for those of the first half
    print("".join(f"{pid}\n" for pid in pids), end="", flush=True)
    os._exit(0)  # at once: there is nothing to clean up


def preload() -> None:
    """Imports and computes once what each node would otherwise do itself."""
    load_all()
    load_packages(*CLUSTER_PACKAGES)
    build_id()
    for spec in DECLARED:
        _ = spec.derived


def _read_args() -> list[str]:
    """Reads the arguments from standard input; empty if the input ends before the terminator."""
    args = b""
    while not args.endswith(b"\0\0"):
        piece = os.read(0, 65536)
        if not piece:
            return []
        args += piece
    return [os.fsdecode(arg) for arg in args[:-2].split(b"\0")]


def _by_node(args: Sequence[str]) -> list[list[str]]:
    """Groups the arguments by node: a file, and --sentinel if that follows."""
    nodes: list[list[str]] = []
    for arg in args:
        if arg == "--sentinel" and nodes:
            nodes[-1].append(arg)
        else:
            nodes.append([arg])
    return nodes


def _become(arguments: list[str], start: Callable[[list[str]], int]) -> int:
    os.setsid()
    file = os.path.join(os.path.dirname(arguments[0]), LOG)
    log = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o640)
    for standard in (1, 2):
        os.dup2(log, standard)
    os.close(log)
    if not os.read(0, 1):
        return 0
    null = os.open(os.devnull, os.O_RDONLY)
    os.dup2(null, 0)
    os.close(null)
    show_command([*sys.orig_argv[: sys.orig_argv.index("forkserver")], *arguments])
    return start(arguments)
