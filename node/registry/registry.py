"""The command table: turns declarations into the commands that the dispatcher runs.

`freeze` binds services to handlers and attaches subcommands to their containers. Which checks a request needs
is decided here, once. The `Table.fast_*` dicts hold the commands that need only an arity check and the route
of one key (or have no key), under their upper- and lower-case names. All other commands, and all other
spellings, take the dispatcher's full path.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any

from node.registry.call_counts import CallCounts, those_called
from node.registry.keyspec import Index, KeyFlag, KeyNum, KeySpec, Keyword, Range, find_keys, legacy_range
from node.registry.spec import CommandSpec, Flag

Runner = Callable[..., Any]


class Command:
    """A runnable command. `run(call, argv)` returns the encoded reply, or a Block.

    `counts` holds its call statistics (see `node.observe.commandstats`). All requests of up to `short_words`
    arguments take about the same short time. `reads_keys` marks a command that only reads keys; it is not set
    for a script, whose own commands do the reading.
    """

    __slots__ = (
        "arity",
        "counts",
        "flags",
        "has_first_key",
        "has_keys",
        "has_one_key",
        "is_propagated",
        "is_write",
        "name",
        "noting",
        "only_key",
        "reads_keys",
        "run",
        "runs_script",
        "short_words",
        "spec",
        "subcommands",
        "title",
    )

    def __init__(self, spec: CommandSpec, run: Runner | None) -> None:
        self.spec = spec
        self.name = spec.name
        self.arity = spec.arity
        self.flags = spec.flags
        (
            self.title,
            self.is_write,
            self.is_propagated,
            self.has_keys,
            self.has_first_key,
            self.has_one_key,
            self.only_key,
            self.runs_script,
            self.reads_keys,
            self.short_words,
        ) = spec.traits
        self.run: Runner = run if run is not None else _container_only
        self.noting: Runner | None = None  # the wrapper that runs instead while key usage is recorded
        self.subcommands: dict[bytes, Command] | None = {} if spec.handler is None else None
        self.counts = CallCounts()

    def arity_fits(self, count: int) -> bool:
        return count == self.arity if self.arity > 0 else count >= -self.arity

    def keys_of(self, argv: list[bytes]) -> list[tuple[int, KeyFlag]]:
        """The key positions in a request; do not modify the list. Raises ValueError if undeterminable."""
        if self.only_key is not None and len(argv) > 1:
            return self.only_key
        if self.spec.find_keys is not None:
            return self.spec.find_keys(argv)
        return find_keys(self.spec.keys, argv)

    @property
    def is_wrapped(self) -> bool:
        """Whether `run` is something other than the declared handler or `noting`."""
        run = getattr(self.run, "func", self.run)
        return run is not self.spec.handler and run is not self.noting

    @property
    def movable_keys(self) -> bool:
        """Whether (first, last, step) cannot describe all keys, due to keywords, counts or a function."""
        return self.spec.find_keys is not None or any(_is_movable(spec) for spec in self.spec.keys)

    def legacy_range(self) -> tuple[int, int, int]:
        return legacy_range(self.spec.keys)

    def all_flags(self) -> int:
        return self.flags | (Flag.MOVABLEKEYS if self.movable_keys else 0)


def _is_ungated(command: Command, by_slot: bool) -> bool:
    """Whether the command can skip the gates while no guard is set, apart from a script's slot check."""
    if command.runs_script or command.spec.name == b"PUBLISH":
        return True
    return bool(command.spec.takes) and not by_slot  # clients that block on keys do little else


def _container_only(*_: object) -> bytes:
    raise AssertionError("a container was run without its subcommand")


def _is_movable(spec: KeySpec) -> bool:
    return not (isinstance(spec.begin, Index) and isinstance(spec.find, Range)) or bool(
        spec.flags & KeyFlag.INCOMPLETE
    )


class Table:
    """All commands by upper-case name. `declared` has them under their names before rename-command. The
    node's own files and its primary use those names; `obeys` returns True while their commands run.

    The lookup tables are updated in place when modules are loaded or unloaded. In a cluster (`by_slot`) only
    single-key requests take the fast path, because several keys must be checked to share a slot.
    """

    def __init__(self, commands: dict[bytes, Command], by_slot: bool) -> None:
        self.commands = commands
        self.declared: dict[bytes, Command] = {}
        self.fast_reads: dict[bytes, Command] = {}
        self.fast_all: dict[bytes, Command] = {}
        self.fast_ungated: dict[bytes, Command] = {}
        self._lookup: dict[bytes, Command] = {}
        self.by_slot = by_slot
        self.obeys: Callable[[], bool] | None = None  # consulted only if commands have been renamed
        self.on_change: list[Callable[[], None]] = []
        # Cached replies of COMMAND and COMMAND DOCS, by kind and protocol version.
        self.descriptions: dict[tuple[object, int], bytes] = {}
        self.prepare()

    def prepare(self) -> None:
        """Builds the lookup tables; call again after commands were added."""
        self.descriptions = {}  # a reply still in progress is stored in the old dict
        self._all = list(self.walk())
        self._counts = [command.counts for command in self._all]
        commands = self.commands
        fast = {
            name: command
            for name, command in commands.items()
            if (command.has_one_key if self.by_slot else command.has_first_key)
        }
        _refill(self.fast_reads, {n: c for n, c in fast.items() if not c.is_propagated})
        _refill(self.fast_all, fast)
        _refill(self.fast_ungated, {name: c for name, c in commands.items() if _is_ungated(c, self.by_slot)})
        _refill(self._lookup, commands)
        self.changed()

    def changed(self) -> None:
        """Notifies `on_change`; also call it when the way that commands run has changed."""
        for follow in self.on_change:
            follow()

    def add(self, commands: Mapping[bytes, Command]) -> None:
        """Adds a module's commands; none of the names may be taken."""
        self.commands.update(commands)
        self.declared.update(commands)
        self.prepare()

    def remove(self, names: Iterable[bytes]) -> None:
        for name in names:
            del self.commands[name], self.declared[name]
        self.prepare()

    def lookup(self, name: bytes) -> Command | None:
        """Looks up a top-level command (not a subcommand) by name, ignoring case."""
        if self.obeys is not None and self.obeys():
            return self.lookup_declared(name)
        return self._lookup.get(name) or self.commands.get(name.upper())

    def lookup_declared(self, name: bytes) -> Command | None:
        """Like `lookup`, for callers exempt from rename-command: tries the declared name, then new names."""
        name = name.upper()
        return self.declared.get(name) or self.commands.get(name)

    def find(self, name: bytes) -> Command | None:
        """Looks up a command by its full name as in COMMAND INFO: `get`, `client|list`."""
        container, _, sub = name.upper().partition(b"|")
        command = self.commands.get(container)
        if sub and command is not None:
            return (command.subcommands or {}).get(sub)
        return command

    def called(self) -> list[Command]:
        """The commands and subcommands that clients have called."""
        return those_called(self._counts, self._all)

    def walk(self) -> Iterable[Command]:
        """Every command and subcommand."""
        for command in self.commands.values():
            yield command
            yield from (command.subcommands or {}).values()


def _refill(table: dict[bytes, Command], commands: Mapping[bytes, Command]) -> None:
    """Refills `table` under the names that clients use (after rename-command), in upper and lower case."""
    table.clear()
    for name, command in commands.items():
        table[name] = command
        table[name.lower()] = command


def freeze(declared: Iterable[CommandSpec], services: Mapping[type, object], by_slot: bool) -> Table:
    """Builds the table. Raises LookupError if a command needs a service that is not in `services`.

    The table itself is among the services.
    """
    commands: dict[bytes, Command] = {}
    table = Table(commands, by_slot)
    services = {**services, Table: table}
    subcommands: list[Command] = []
    for spec in declared:
        command = Command(spec, _bound(spec, services))
        if b"|" in spec.name:
            subcommands.append(command)
            continue
        if spec.name in commands:
            raise LookupError(f"{spec.name.decode()} is declared twice")
        commands[spec.name] = command
    for command in subcommands:
        container, _, sub = command.name.partition(b"|")
        holder = commands[container]
        if holder.has_keys:
            raise LookupError(f"{container.decode()} is not a container, but {command.name.decode()} says so")
        if holder.subcommands is None:  # COMMAND does something without a subcommand, too
            holder.subcommands = {}
        holder.subcommands[sub] = command
    table.declared = dict(commands)
    table.prepare()
    return table


def _bound(spec: CommandSpec, services: Mapping[type, object]) -> Runner | None:
    """The handler with its services as first arguments; None for a mere container."""
    if spec.handler is None or not spec.needs:
        return spec.handler
    try:
        return partial(spec.handler, *[services[need] for need in spec.needs])
    except KeyError as missing:
        need = missing.args[0].__name__
        raise LookupError(f"{spec.name.decode()} needs {need}, which was not handed in") from None


def describe_begin(begin: object) -> tuple[bytes, list[tuple[bytes, int | bytes]]]:
    """The begin_search step of a key specification, as COMMAND INFO reports it."""
    if isinstance(begin, Index):
        return b"index", [(b"index", begin.index)]
    if isinstance(begin, Keyword):
        return b"keyword", [(b"keyword", begin.keyword), (b"startfrom", begin.start_from)]
    return b"unknown", []


def describe_find(find: object) -> tuple[bytes, list[tuple[bytes, int | bytes]]]:
    """The find_keys step of a key specification, as COMMAND INFO reports it."""
    if isinstance(find, Range):
        return b"range", [(b"lastkey", find.last), (b"keystep", find.step), (b"limit", find.limit)]
    if isinstance(find, KeyNum):
        return b"keynum", [
            (b"keynumidx", find.count_index),
            (b"firstkey", find.first),
            (b"keystep", find.step),
        ]
    return b"unknown", []
