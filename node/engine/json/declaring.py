"""Declares the JSON commands, which have most of their properties in common."""

from collections.abc import Sequence

from node.registry.keyspec import KeySpec, key
from node.registry.spec import (
    ACCESS,
    DENYOOM,
    READONLY,
    RO,
    RW,
    UPDATE,
    WRITE,
    Flag,
    Handler,
    Route,
    compiled,
)

GROWS = WRITE | DENYOOM
OF_PATH = "O(M), M: values that the path visits"


def declare(
    handler: Handler,
    name: bytes,
    arity: int,
    flags: int,
    summary: str,
    *,
    complexity: str = OF_PATH,
    keys: Sequence[KeySpec] = (),
    since: str = "1.0.0",
    route: Route | None = None,
) -> None:
    """Declares a JSON command.

    `since` is a version of Redis's module. Without `keys`, the first argument is the key.
    """
    first = key(1, RO | ACCESS if flags == READONLY else RW | ACCESS | UPDATE)
    compiled(
        handler, b"JSON." + name, summary, arity=arity, group="module", since=since, route=route,
        flags=flags | Flag.MODULE, complexity=complexity, keys=keys or [first], categories=["json"],
    )  # fmt: skip
