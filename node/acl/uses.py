"""The databases, keys (read or written) and channels that a request uses, computed once for all selectors.

Checking a key's existence or TTL needs neither read nor write permission: any matching pattern allows it.
The access that SET and BITFIELD need depends on the request.

A command uses a database if it reads or writes data, or might do so, like the EVAL family. Some commands name
databases other than the selected one, or use all of them.

Source: https://redis.io/docs/management/security/acl/, "Key permissions", "Allow and disallow Pub/Sub";
https://valkey.io/topics/acl/, "Database permissions"
"""

from enum import IntFlag
from typing import NamedTuple

from node.base.integers import parse_integer
from node.registry.command import Command
from node.registry.keyspec import KeyFlag
from node.registry.spec import Flag, Trait
from node.registry.variable_flags import flags_of_request


class Access(IntFlag):
    """What a pattern allows, or a request needs."""

    NONE = 0
    READ = 1
    WRITE = 2
    ALL = 3


KeyUse = tuple[int, int]
"""The argument index, and the Access needed as a plain int, because IntFlag operations are slow."""


DatabaseUse = tuple[int, int]
"""The argument index (0 if the request does not name the database), and the database number."""


class ChannelUse(NamedTuple):
    """A channel or pattern that a request names.

    `at` is the argument index. A pattern is compared literally with the patterns in the rules.
    """

    at: int
    is_pattern: bool


_NEEDED: dict[KeyFlag, int] = {}
_CHANGES = KeyFlag.INSERT | KeyFlag.DELETE | KeyFlag.UPDATE
_OF_DATA = Flag.READONLY | Flag.WRITE


class AclRequest:
    """A request to be checked against the rules. Its keys, databases and channels are computed on first use.

    `selected` is the number of the selected database, out of `database_count`.
    """

    __slots__ = ("_channels", "_database_count", "_databases", "_keys", "_selected", "argv", "command")

    def __init__(self, command: Command, argv: list[bytes], selected: int, database_count: int) -> None:
        self.command = command
        self.argv = argv
        self._selected = selected
        self._database_count = database_count
        self._databases: list[DatabaseUse] | None = None
        self._keys: list[KeyUse] | None = None
        self._channels: list[ChannelUse] | None = None

    @property
    def keys(self) -> list[KeyUse]:
        """Empty if the keys cannot be determined; the handler then reports the error."""
        keys = self._keys
        if keys is None:
            keys = self._keys = self._find_keys()
        return keys

    @property
    def databases(self) -> list[DatabaseUse]:
        databases = self._databases
        if databases is None:
            databases = self._databases = self._find_databases()
        return databases

    @property
    def channels(self) -> list[ChannelUse]:
        channels = self._channels
        if channels is None:
            channels = self._channels = self._find_channels()
        return channels

    def _find_keys(self) -> list[KeyUse]:
        command = self.command
        if not command.names_keys:
            return []
        try:
            found = command.keys_of(self.argv)
        except ValueError:
            return []
        uses = []
        for at, flags in found:
            needed = _NEEDED.get(flags, -1)
            uses.append((at, self._needed(flags) if needed < 0 else needed))
        return uses

    def _needed(self, flags: KeyFlag) -> int:
        """The access needed when it is not cached: it depends on the request, or the flags are new."""
        if flags & KeyFlag.VARIABLE_FLAGS:
            return _access(flags_of_request(self.command.name, self.argv, flags))
        needed = _NEEDED[flags] = _access(flags)
        return needed

    def _find_databases(self) -> list[DatabaseUse]:
        spec, argv = self.command.spec, self.argv
        if not uses_database(self.command):
            return []
        if spec.traits & Trait.ALL_DATABASES:
            return [(0, number) for number in range(self._database_count)]
        positions = spec.database_args
        if spec.name == b"COPY":
            positions = tuple(at + 1 for at in range(3, len(argv) - 1) if argv[at].upper() == b"DB")
        found = [(at, number) for at in positions for number in self._numbered(at)]
        return found if positions and not spec.names_keys else [*found, (0, self._selected)]

    def _numbered(self, at: int) -> list[int]:
        """The database named by argument `at`; empty if that is invalid, which the handler reports."""
        number = parse_integer(self.argv[at])
        return [] if number is None or not 0 <= number < self._database_count else [number]

    def _find_channels(self) -> list[ChannelUse]:
        traits = self.command.spec.traits
        if traits & Trait.ONE_CHANNEL:
            return [ChannelUse(1, False)]
        if traits & (Trait.CHANNELS | Trait.PATTERNS):
            return [ChannelUse(at, bool(traits & Trait.PATTERNS)) for at in range(1, len(self.argv))]
        return []


def uses_database(command: Command) -> bool:
    """Whether a command needs the right to use a database."""
    if command.has_keys:
        return command.names_keys  # shard channels are only routed like keys
    return bool(command.flags & _OF_DATA) or names_databases(command)


def names_databases(command: Command) -> bool:
    """Whether requests may be for other databases than the selected one."""
    spec = command.spec
    return bool(spec.database_args or spec.traits & Trait.ALL_DATABASES) or spec.name == b"COPY"


def needed_of(command: Command) -> int:
    """The union of the access that any request of this command may need for any of its keys."""
    needed = 0
    for spec in command.spec.keys:
        needed |= Access.ALL.value if spec.flags & KeyFlag.VARIABLE_FLAGS else _access(spec.flags)
    return needed


def _access(flags: KeyFlag) -> int:
    return (Access.READ.value if flags & KeyFlag.ACCESS else 0) | (
        Access.WRITE.value if flags & _CHANGES else 0
    )
