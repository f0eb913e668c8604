"""A module that injects bugs into the node that loads it."""

import pkgutil
import sys
from typing import Any

from node.cluster.nodes_file import NodesFile
from node.commands.lolwut_art import draw
from node.modules.api import BLOCKING, OK, RW, WRITE, Block, Call, EventClass, command, key

ABOUT: dict[str, Any] = {"group": "module", "since": "1.0.0", "complexity": "O(1)"}


def _fail(*_arguments: object, **_options: object) -> Any:
    raise RuntimeError("an injected bug")


def _fail_once(*_arguments: object, **_options: object) -> None:
    """Runs with the globals of the function that it replaces, and under its name."""
    import sys

    function, code, spared_calls = sys.broken[sys._getframe().f_code.co_name]  # type: ignore[attr-defined]
    if next(spared_calls, None) is None:
        function.__code__ = code
        raise RuntimeError("an injected bug")


@command(b"BUG.BREAK", arity=3, **ABOUT)
def break_function(_call: Call, argv: list[bytes]) -> bytes:
    """Makes a Python function skip some calls and fail in the next, also where it is already bound."""
    name = argv[1].decode()
    function = pkgutil.resolve_name(name)
    vars(sys).setdefault("broken", {})[name] = function, function.__code__, iter(range(int(argv[2])))
    function.__code__ = _fail_once.__code__.replace(co_name=name)
    return OK


@command(b"BUG.HALF", arity=4, flags=WRITE, keys=[key(1, RW), key(2, RW), key(3, RW)], **ABOUT)
def half(call: Call, argv: list[bytes]) -> bytes:
    """Removes two of three keys, records only the first removal, and fails."""
    call.remove(argv[1])
    call.changed(EventClass.GENERIC, b"del", argv[1])
    call.remove(argv[2])
    return _fail()


@command(b"BUG.SINK", arity=1, **ABOUT)
def add_sink(call: Call, _argv: list[bytes]) -> bytes:
    """Adds a reader of the propagation log that calls a function which a test can break."""
    call.client.changes.sinks.append(draw)
    return OK


@command(b"BUG.HOLDNODESCONF", arity=1, **ABOUT)
def hold_nodes_conf(_call: Call, _argv: list[bytes]) -> bytes:
    """Keeps the lines that were appended to nodes.conf from being merged into it."""
    NodesFile._take_in_additions = lambda *_: None  # type: ignore[method-assign]
    return OK


@command(b"BUG.WAIT", arity=2, flags=BLOCKING, **ABOUT)
def wait(call: Call, argv: list[bytes]) -> Block:
    """Blocks, and fails at the timeout or (CANCEL) when the wait ends in any way."""
    if argv[1] == b"CANCEL":
        return Block(b"bug", None, lambda: OK, _fail)
    return Block(b"bug", call.now_ms + 1, _fail, lambda: None)
