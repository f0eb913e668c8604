"""A selector: commands, keys, channels and databases that are allowed together. A user may run a request if
any one of its selectors allows it.

There may be a hundred thousand users, so each is kept small: key patterns are compiled on first use, and
command sets are shared (`node.acl.allowed`).

Source: https://redis.io/docs/management/security/acl/, "Selectors"
"""

from collections.abc import Collection
from enum import IntEnum

from node.acl.allowed import EVERY, NONE
from node.acl.uses import Access, AclRequest, ChannelUse
from node.engine.core.glob import glob_matches


class DenialReason(IntEnum):
    """Why a request is denied. If selectors differ, the highest reason is reported: it came closest."""

    DATABASE = 0
    COMMAND = 1
    KEY = 2
    AUTH = 3
    CHANNEL = 4
    TLS_CERT = 5


SelectorDenial = tuple[DenialReason, int]
"""The reason, and the index of the denied argument (0 for the command)."""

_PREFIXES = {Access.ALL: b"~", Access.READ: b"%R~", Access.WRITE: b"%W~"}


class Selector:
    """The permissions of one selector. Only node.acl.rules changes them."""

    __slots__ = ("all_channels", "all_keys", "channels", "commands", "databases", "keys")

    def __init__(self) -> None:
        self.commands = NONE
        self.all_keys = False
        self.keys: dict[bytes, Access] = {}
        self.all_channels = False
        self.channels: dict[bytes, None] = {}  # an ordered set of patterns
        self.databases: frozenset[int] | None = None  # None: all

    def copy(self) -> Selector:
        other = Selector()
        other.commands = self.commands
        other.all_keys, other.all_channels = self.all_keys, self.all_channels
        other.keys, other.channels = dict(self.keys), dict(self.channels)
        other.databases = self.databases
        return other

    @property
    def allows_all(self) -> bool:
        return self.commands.all and self.all_keys and self.all_channels and self.databases is None

    # Changes

    def allow_every_command(self, allowed: bool) -> None:
        self.commands = EVERY if allowed else NONE

    def add_key_pattern(self, pattern: bytes, access: Access) -> None:
        self.keys[pattern] = self.keys.get(pattern, Access.NONE) | access

    def clear_keys(self) -> None:
        self.keys.clear()

    def add_channel(self, pattern: bytes) -> None:
        self.channels[pattern] = None

    # Checks

    def denial(self, request: AclRequest) -> SelectorDenial | None:
        """Why this selector denies a request; None if it allows it."""
        if self.databases is not None:
            for at, number in request.databases:
                if number not in self.databases:
                    return DenialReason.DATABASE, at
        if not self.commands.all and not self.commands.allows_with(request.command, request.argv):
            return DenialReason.COMMAND, 0
        if not self.all_keys:
            for at, access in request.keys:
                if not self._allows_key(request.argv[at], access):
                    return DenialReason.KEY, at
        if not self.all_channels:
            for channel in request.channels:
                if not self._allows_channel(request.argv[channel.at], channel):
                    return DenialReason.CHANNEL, channel.at
        return None

    def _allows_key(self, key: bytes, needed: int) -> bool:
        for pattern, access in self.keys.items():
            if glob_matches(pattern, key) and access.value & needed == needed:
                return True
        return False

    def _allows_channel(self, channel: bytes, use: ChannelUse) -> bool:
        return allows_channel(self.channels, channel, use.is_pattern)

    def reads_key(self, name: bytes, database: int, key: bytes) -> bool:
        """Whether command `name` may read a key that it does not name."""
        return self._runs(name, database) and (self.all_keys or self._allows_key(key, Access.READ.value))

    def covers(self, name: bytes, database: int, prefix: bytes, needed: Access) -> bool:
        """Whether command `name` has this access to every key that begins with `prefix`.

        One pattern must match the prefix and end with a `*` that matches anything, unlike that of `a\\*`.
        """
        return self._runs(name, database) and (
            self.all_keys
            or any(
                needed in access
                and pattern.endswith(b"*")
                and glob_matches(pattern, prefix)
                and glob_matches(pattern, prefix + b"\0")
                for pattern, access in self.keys.items()
            )
        )

    def _runs(self, name: bytes, database: int) -> bool:
        return self.commands.allows_named(name) and (self.databases is None or database in self.databases)

    def reads_every_key(self, name: bytes) -> bool:
        """Whether command `name` may read every key of the selector's databases."""
        return self.commands.allows_named(name) and (
            self.all_keys or bool(self.keys.get(b"*", Access.NONE) & Access.READ)
        )

    # Descriptions, in rule syntax

    def describe_keys(self) -> list[bytes]:
        if self.all_keys:
            return [b"~*"]
        return [_PREFIXES[access] + pattern for pattern, access in self.keys.items()]

    def describe_channels(self) -> list[bytes]:
        return [b"&*"] if self.all_channels else [b"&" + pattern for pattern in self.channels]

    def describe_databases(self) -> bytes:
        if self.databases is None:
            return b"alldbs"
        return (
            b"db=" + b",".join(b"%d" % number for number in sorted(self.databases)) if self.databases else b""
        )

    def describe(self) -> bytes:
        """Omits databases if all are allowed, because Redis does not know `alldbs`."""
        args = self.describe_channels()
        if not self.all_channels:
            args.insert(0, b"resetchannels")
        if self.databases is not None:
            args.append(self.describe_databases() or b"resetdbs")
        return b" ".join([*self.describe_keys(), *args, self.commands.describe()])


def allows_channel(allowed: Collection[bytes], channel: bytes, is_pattern: bool) -> bool:
    """Whether an allowed pattern matches the channel; a pattern must itself be one of those allowed."""
    if is_pattern:
        return channel in allowed
    return any(glob_matches(pattern, channel) for pattern in allowed)
