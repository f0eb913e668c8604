"""Commands by the names that rules use, and their categories.

Built from the declarations before any rename-command, so that renaming a command does not affect rules.

Source: https://redis.io/docs/management/security/acl/, "Command categories"
"""

from collections.abc import Iterable
from functools import cached_property

from node.registry.command import Command
from node.registry.registry import CommandTable

CATEGORIES = (
    b"keyspace", b"read", b"write", b"set", b"sortedset", b"list", b"hash", b"string", b"array",
    b"bitmap", b"hyperloglog", b"geo", b"stream", b"pubsub", b"admin", b"fast", b"slow", b"blocking",
    b"dangerous", b"connection", b"transaction", b"scripting",
)  # fmt: skip
"""In the order of ACL CAT."""


class CommandCatalog:
    """Commands by name and by category; built when the first rule needs them."""

    def __init__(self, table: CommandTable) -> None:
        self._table = table

    @cached_property
    def _commands(self) -> dict[bytes, Command]:
        return {
            command.name: command for holder in self._table.declared.values() for command in family(holder)
        }

    @cached_property
    def _members(self) -> dict[bytes, list[Command]]:
        members: dict[bytes, list[Command]] = {name: [] for name in CATEGORIES}
        for command in self._commands.values():
            for category in command.spec.acl_categories():
                members.setdefault(category[1:].encode(), []).append(command)
        return members

    def find(self, name: bytes) -> Command | None:
        """Looks up a command by its full name (`get`, `config|set`), ignoring case."""
        return self._commands.get(name.upper())

    def members(self, category: bytes) -> list[Command] | None:
        """The commands of a category; None when there is no such category."""
        return self._members.get(category.lower())

    def categories(self) -> Iterable[bytes]:
        return self._members


def family(command: Command) -> Iterable[Command]:
    """The command and its subcommands: a rule for a container applies to all of them."""
    yield command
    yield from (command.subcommands or {}).values()
