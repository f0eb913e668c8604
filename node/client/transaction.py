"""A transaction as one request, for the services that decide whether EXEC may run here and now.

Source: the cluster specification, "Multi-keys operations".
"""

from contextlib import suppress
from typing import TYPE_CHECKING

from node.base.integers import parse_integer
from node.registry.command import Command
from node.registry.keyspec import KeyFlag
from node.registry.spec import Route, Trait

if TYPE_CHECKING:
    from node.client.client import Client
    from node.dataset.database import Database


class CombinedCommand(Command):
    """EXEC with the keys of all its requests as arguments; `databases` has each key's database."""

    def __init__(self, execute: Command, flags: int) -> None:
        super().__init__(execute.spec, execute.run)
        self.flags = flags
        self.positions: list[tuple[int, KeyFlag]] = []
        self.databases: list[Database] = []
        self.swept: list[Database] = []  # by KEYS, FLUSHALL and the like
        self.spans = self.has_patterns = self.has_links = self.has_keyless_script = False

    def keys_of(self, argv: list[bytes]) -> list[tuple[int, KeyFlag]]:  # noqa: ARG002  those of as_one
        return self.positions


def key_databases(client: Client, command: Command, count: int) -> list[Database]:
    """The database of each of a request's `count` keys. A transaction may SELECT several."""
    return command.databases if isinstance(command, CombinedCommand) else [client.database] * count


def as_one(client: Client, execute: Command, flags: int) -> tuple[Command, list[bytes]]:
    """The client's open transaction as a command with these flags, and its request."""
    combined, argv, database = CombinedCommand(execute, flags), [execute.name], client.db
    for command, request in client.queued_requests():
        index = parse_integer(request[1]) if command.name == b"SELECT" else None
        if index is not None and 0 <= index < len(client.databases):
            database = client.databases[index]
        with suppress(ValueError):  # the handler reports a malformed request
            keys = command.keys_of(request)
            combined.has_keyless_script |= command.runs_script and not (keys or database.is_unsharded)
            for position, key_flags in keys:
                combined.positions.append((len(argv), key_flags))
                combined.databases.append(database)
                argv.append(request[position])
        combined.swept += swept_databases(client, command, database)
        combined.spans |= spans_databases(command, request)
        combined.has_patterns |= reads_by_pattern(command, request)
        combined.has_links |= follows_links(command)
    combined.has_keys = bool(combined.positions)
    return combined, argv


def swept_databases(client: Client, command: Command, selected: Database) -> list[Database]:
    """The databases of which a request lists or drops this node's keys, whatever their slots."""
    if isinstance(command, CombinedCommand):
        return command.swept
    if command.is_write and command.spec.traits & Trait.ALL_DATABASES:
        return client.databases
    return [selected] if command.uses_database and command.route == Route.SESSION else []


def spans_databases(command: Command, argv: list[bytes]) -> bool:
    """Whether a request names keys in two databases; only one of them may have migrated with its slot."""
    if command.name == b"COPY":
        return any(argument.upper() == b"DB" for argument in argv[3:])
    return command.name == b"MOVE" or (isinstance(command, CombinedCommand) and command.spans)


def reads_by_pattern(command: Command, argv: list[bytes]) -> bool:
    """Whether a request may read keys that it does not name, as SORT does with BY or GET."""
    if command.name in (b"SORT", b"SORT_RO"):
        return any(b"*" in argument for argument in argv[2:])
    return isinstance(command, CombinedCommand) and command.has_patterns


def follows_links(command: Command) -> bool:
    """Whether a request may use the keys that its time series are linked to by compaction rules."""
    if isinstance(command, CombinedCommand):
        return command.has_links
    return command.runs_script or command.name.startswith((b"TS.", b"RENAME"))
