from collections.abc import Callable
from typing import Any

from node.registry.call_counts import CallCounts
from node.registry.keyspec import KeyFlag
from node.registry.spec import CommandSpec

class ServerHandler: ...

class CommandIndex:
    def __init__(self, commands: dict[bytes, Command]) -> None: ...

class Command:
    spec: CommandSpec
    name: bytes
    title: bytes
    arity: int
    flags: int
    has_keys: bool
    has_one_key: bool
    has_fixed_keys: bool
    runs_in_parallel: bool
    runs_script: bool
    names_keys: bool
    uses_database: bool
    route: int
    is_queued: bool
    reads_keys: bool
    is_write: bool
    is_propagated: bool
    run: Any
    service: object
    subcommands: dict[bytes, Command] | None
    subcommand_index: CommandIndex | None
    counts: CallCounts
    def __init__(self, spec: CommandSpec, run: Callable[..., Any] | None) -> None: ...
    def arity_fits(self, count: int) -> bool: ...
    def keys_of(self, argv: list[bytes]) -> list[tuple[int, KeyFlag]]: ...
    def with_flags(self, flags: int) -> Command: ...
