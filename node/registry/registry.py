"""The table of commands: declarations → what the dispatcher runs.

`freeze` binds services to handlers and hangs subcommands under their containers. What a request needs
checking is decided here, once: `Table.fast` holds the commands whose requests need nothing but an arity check
and the route of one key (or no key at all), under their upper- and lower-case names; everything else, and
every other spelling, takes the dispatcher's full path.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any

from node.compiled.call_counts import CallCounts, those_called
from node.registry.keyspec import Index, KeyFlag, KeyNum, KeySpec, Keyword, Range, find_keys, legacy_range
from node.registry.spec import CommandSpec, Flag

Runner = Callable[..., Any]


class Command:
    """A command as it runs. `run(call, argv)` returns the encoded reply, or a Block.

    `counts` has what its calls have cost (see `node.observe.commandstats`). A request of up to `short_words`
    words takes about the same short time as any such.
    One that `reads_keys` only reads; a script does not, its commands do.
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
        self.noting: Runner | None = None  # what runs in its place while the use of keys is noted
        self.subcommands: dict[bytes, Command] | None = {} if spec.handler is None else None
        self.counts = CallCounts()

    def arity_fits(self, count: int) -> bool:
        return count == self.arity if self.arity > 0 else count >= -self.arity

    def keys_of(self, argv: list[bytes]) -> list[tuple[int, KeyFlag]]:
        """Positions of the keys in a request; not to be changed. Raises ValueError when it cannot tell."""
        if self.only_key is not None and len(argv) > 1:
            return self.only_key
        if self.spec.find_keys is not None:
            return self.spec.find_keys(argv)
        return find_keys(self.spec.keys, argv)

    @property
    def is_wrapped(self) -> bool:
        """Whether something else runs than the declared handler, or `noting`."""
        run = getattr(self.run, "func", self.run)
        return run is not self.spec.handler and run is not self.noting

    @property
    def movable_keys(self) -> bool:
        """Whether (first, last, step) do not tell all: keywords, counts, or a function."""
        return self.spec.find_keys is not None or any(_is_movable(spec) for spec in self.spec.keys)

    def legacy_range(self) -> tuple[int, int, int]:
        return legacy_range(self.spec.keys)

    def all_flags(self) -> int:
        return self.flags | (Flag.MOVABLEKEYS if self.movable_keys else 0)


def _is_ungated(command: Command, by_slot: bool) -> bool:
    """Whether the gates have nothing to say while no guard holds, but about the slot of a script's keys."""
    if command.runs_script or command.spec.name == b"PUBLISH":
        return True
    return bool(command.spec.takes) and not by_slot  # clients that wait for keys do little else


def _container_only(*_: object) -> bytes:
    raise AssertionError("a container was run without its subcommand")


def _is_movable(spec: KeySpec) -> bool:
    return not (isinstance(spec.begin, Index) and isinstance(spec.find, Range)) or bool(
        spec.flags & KeyFlag.INCOMPLETE
    )


class Table:
    """All commands by upper-case name. `declared` are the same, whatever rename-command made of them: the
    node's own files and its primary call commands by those names, and `obeys` says while they do.

    Whoever keeps one of the look-up tables sees them change when modules come and go. In a cluster
    (`by_slot`) only requests of one key go fast, since several keys must be seen to share a slot.
    """

    def __init__(self, commands: dict[bytes, Command], by_slot: bool) -> None:
        self.commands = commands
        self.declared: dict[bytes, Command] = {}
        self.fast_reads: dict[bytes, Command] = {}
        self.fast_all: dict[bytes, Command] = {}
        self.fast_ungated: dict[bytes, Command] = {}
        self._lookup: dict[bytes, Command] = {}
        self.by_slot = by_slot
        self.obeys: Callable[[], bool] | None = None  # asked only where commands have other names
        self.on_change: list[Callable[[], None]] = []
        # The replies of COMMAND and COMMAND DOCS by their kind and the protocol's version, once asked for.
        self.descriptions: dict[tuple[object, int], bytes] = {}
        self.prepare()

    def prepare(self) -> None:
        """Makes the look-up tables; to be called again when commands were added."""
        self.descriptions = {}  # a reply that is under way goes into the old one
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
        """To be called when commands run in another way than before, too."""
        for follow in self.on_change:
            follow()

    def add(self, commands: Mapping[bytes, Command]) -> None:
        """Of a module; none of the names is taken."""
        self.commands.update(commands)
        self.declared.update(commands)
        self.prepare()

    def remove(self, names: Iterable[bytes]) -> None:
        for name in names:
            del self.commands[name], self.declared[name]
        self.prepare()

    def lookup(self, name: bytes) -> Command | None:
        """A command (a container without its subcommand) by a name in any case."""
        if self.obeys is not None and self.obeys():
            return self.lookup_declared(name)
        return self._lookup.get(name) or self.commands.get(name.upper())

    def lookup_declared(self, name: bytes) -> Command | None:
        """The same for who is not bound by rename-command, and may know a new name from before."""
        name = name.upper()
        return self.declared.get(name) or self.commands.get(name)

    def find(self, name: bytes) -> Command | None:
        """By full name as people and COMMAND INFO write it: `get`, `client|list`."""
        container, _, sub = name.upper().partition(b"|")
        command = self.commands.get(container)
        if sub and command is not None:
            return (command.subcommands or {}).get(sub)
        return command

    def called(self) -> list[Command]:
        """Those of all commands and subcommands that clients have asked for."""
        return those_called(self._counts, self._all)

    def walk(self) -> Iterable[Command]:
        """Every command and subcommand."""
        for command in self.commands.values():
            yield command
            yield from (command.subcommands or {}).values()


def _refill(table: dict[bytes, Command], commands: Mapping[bytes, Command]) -> None:
    """By the names that clients use, which rename-command may have changed, in both cases."""
    table.clear()
    for name, command in commands.items():
        table[name] = command
        table[name.lower()] = command


def freeze(declared: Iterable[CommandSpec], services: Mapping[type, object], by_slot: bool) -> Table:
    """Builds the table. Raises LookupError when a command needs a service that was not handed in.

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
    """The begin_search step of a key specification in COMMAND INFO's words."""
    if isinstance(begin, Index):
        return b"index", [(b"index", begin.index)]
    if isinstance(begin, Keyword):
        return b"keyword", [(b"keyword", begin.keyword), (b"startfrom", begin.start_from)]
    return b"unknown", []


def describe_find(find: object) -> tuple[bytes, list[tuple[bytes, int | bytes]]]:
    """The find_keys step of a key specification in COMMAND INFO's words."""
    if isinstance(find, Range):
        return b"range", [(b"lastkey", find.last), (b"keystep", find.step), (b"limit", find.limit)]
    if isinstance(find, KeyNum):
        return b"keynum", [
            (b"keynumidx", find.count_index),
            (b"firstkey", find.first),
            (b"keystep", find.step),
        ]
    return b"unknown", []
