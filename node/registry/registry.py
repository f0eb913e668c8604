"""The command table: turns declarations into the commands that the dispatcher runs.

`freeze` binds services to handlers and attaches subcommands to their containers.
"""

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any

from node.registry.call_counts import those_called
from node.registry.command import Command, CommandIndex, ServerHandler
from node.registry.foreign import PROPAGATED_NAMES
from node.registry.keyspec import Index, KeyFlag, KeyNum, KeySpec, Keyword, Range
from node.registry.spec import CommandSpec, Flag

Runner = Callable[..., Any]


def all_flags(command: Command) -> int:
    """Returns a command's flags.

    With MOVABLEKEYS if (first, last, step) cannot describe all keys, due to keywords, counts or a function.
    """
    is_movable = command.spec.find_keys is not None or any(map(_is_movable, command.spec.keys))
    return command.flags | (Flag.MOVABLEKEYS if is_movable else 0)


def _is_movable(spec: KeySpec) -> bool:
    return not (isinstance(spec.begin, Index) and isinstance(spec.find, Range)) or bool(
        spec.flags & KeyFlag.INCOMPLETE
    )


class CommandTable:
    """All commands by upper-case name. `declared` has them under their names before rename-command, which the
    node's own files and its primary use. The dispatcher looks them up in `index` and `declared_index`.

    `of_one_key` has the commands whose only key is their first argument, in upper and lower case. It is
    updated in place when modules are loaded or unloaded.
    """

    def __init__(self, commands: dict[bytes, Command]) -> None:
        self.commands = commands
        self.declared: dict[bytes, Command] = {}
        self._replaced: dict[bytes, Command] = {}  # by modules
        self.of_one_key: dict[bytes, Command] = {}
        self.on_change: list[Callable[[], None]] = []
        # Cached replies of COMMAND and COMMAND DOCS, by kind and protocol version.
        self.descriptions: dict[tuple[object, int], bytes] = {}
        self.prepare()

    def prepare(self) -> None:
        """Builds the lookup tables; call again after commands were added."""
        self.descriptions = {}  # a reply still in progress is stored in the old dict
        self._all = list(self.walk())
        self._counts = [command.counts for command in self._all]
        declared = self.commands | self.declared
        declared |= {name: declared[ours] for name, ours in PROPAGATED_NAMES.items() if ours in declared}
        self.index, self.declared_index = CommandIndex(self.commands), CommandIndex(declared)
        self._new_names = {each.name: name for name, each in self.commands.items() if name != each.name}
        self.of_one_key.clear()
        for name, command in declared.items():
            if command.subcommands is not None:
                command.subcommand_index = CommandIndex(command.subcommands)
            if command.has_one_key:
                self.of_one_key[name] = self.of_one_key[name.lower()] = command
        for follow in self.on_change:
            follow()

    def is_taken(self, name: bytes) -> bool:
        """Whether a module may not use the name. It may replace a command of a built-in module."""
        found = self.commands.get(name)
        if found is not self.declared.get(name):  # it was renamed
            return True
        return found is not None and bool(found.spec.module or not found.spec.flags & Flag.MODULE)

    def add(self, commands: Mapping[bytes, Command]) -> None:
        """Adds a module's commands; none of the names may be taken."""
        self._replaced |= {name: self.commands[name] for name in commands if name in self.commands}
        self.commands.update(commands)
        self.declared.update(commands)
        self.prepare()

    def remove(self, names: Iterable[bytes]) -> None:
        for name in names:
            if name in self._replaced:
                self.commands[name] = self.declared[name] = self._replaced.pop(name)
            else:
                del self.commands[name], self.declared[name]
        self.prepare()

    def lookup(self, name: bytes) -> Command | None:
        """Looks up a top-level command (not a subcommand) by name, ignoring case."""
        return self.commands.get(name.upper())

    def resolve(self, argv: list[bytes], *, declared: bool = False) -> Command | None:
        """The command or subcommand of a request; `declared` as for `lookup_declared`."""
        command = self.lookup_declared(argv[0]) if declared else self.lookup(argv[0])
        if command is not None and command.subcommands is not None and len(argv) > 1:
            return command.subcommands.get(argv[1].upper())
        return command

    def lookup_declared(self, name: bytes) -> Command | None:
        """Like `lookup`, for callers exempt from rename-command: tries the declared name, then new names."""
        name = name.upper()
        return self.declared.get(PROPAGATED_NAMES.get(name, name)) or self.commands.get(name)

    def current_name(self, declared_name: bytes) -> bytes | None:
        """The name that clients must use for a command; None if it is disabled."""
        name = self._new_names.get(declared_name, declared_name)
        return name if self.commands.get(name) is self.declared[declared_name] else None

    def find(self, name: bytes) -> Command | None:
        """Looks up a command by its full name as in COMMAND INFO: `get`, `client|list`."""
        container, _, sub = name.upper().partition(b"|")
        command = self.commands.get(container)
        if sub and command is not None:
            return (command.subcommands or {}).get(sub)
        return command

    def called(self, *, or_forwarded: bool = False) -> list[Command]:
        """The commands and subcommands that clients have called."""
        return those_called(self._counts, self._all, or_forwarded)

    def walk(self) -> Iterable[Command]:
        """Every command and subcommand."""
        for command in self.commands.values():
            yield command
            yield from (command.subcommands or {}).values()


def freeze(declared: Iterable[CommandSpec], services: Mapping[type, object]) -> CommandTable:
    """Builds the table. Raises LookupError if a command needs a service that is not in `services`.

    The table itself is among the services.
    """
    commands: dict[bytes, Command] = {}
    table = CommandTable(commands)
    services = {**services, CommandTable: table}
    subcommands: list[Command] = []
    for spec in declared:
        command = bound_command(spec, services)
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


def bound_command(spec: CommandSpec, services: Mapping[type, object]) -> Command:
    """Binds a declaration to the services that it needs.

    A Python handler gets its services as first arguments; a server handler finds them in the command.
    """
    try:
        needed = [services[need] for need in spec.needs]
    except KeyError as missing:
        need = missing.args[0].__name__
        raise LookupError(f"{spec.name.decode()} needs {need}, which was not handed in") from None
    handler: Any = spec.handler
    if isinstance(handler, ServerHandler):
        command = Command(spec, None)
        command.service = needed[0] if len(needed) == 1 else tuple(needed)
        return command
    return Command(spec, partial(handler, *needed) if needed else handler)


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
