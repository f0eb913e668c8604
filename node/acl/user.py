"""A user: whether it may log in, with which passwords, and what it may do then.

Source: https://redis.io/docs/management/security/acl/
"""

from node.acl.selector import Selector
from node.acl.uses import Access, names_databases, needed_of, uses_database
from node.client.client import Client
from node.engine.permissions import Patterns, PermissionCache
from node.registry.command import Command
from node.registry.spec import Flag

DEFAULT = b"default"


class User:
    """An ACL user.

    A new user is disabled and has no permissions. The first selector is its own; others are in parentheses.

    `logins` holds the last login with each password, by password hash.
    """

    __slots__ = (
        "_is_restricted",
        "_permissions",
        "enabled",
        "logins",
        "name",
        "no_password",
        "passwords",
        "sanitizes",
        "selectors",
    )

    def __init__(self, name: bytes) -> None:
        self.name = name
        self.enabled = False
        self.no_password = False
        self.sanitizes = True
        self.passwords: list[bytes] = []
        self.logins: dict[bytes, tuple[int, Client]] = {}  # the last, by password: its time and client
        self.selectors = [Selector()]
        self._permissions: PermissionCache | None = None
        self._is_restricted: bool | None = None

    def copy(self) -> User:
        other = User(self.name)
        other.enabled, other.no_password, other.sanitizes = self.enabled, self.no_password, self.sanitizes
        other.passwords, other.logins = list(self.passwords), self.logins
        other.selectors = [selector.copy() for selector in self.selectors]
        return other

    @property
    def permissions(self) -> PermissionCache:
        """The cache of this user's permissions; created for its first client."""
        if self._permissions is None:
            self._permissions = PermissionCache(self._allowance, self._sorting)
        return self._permissions

    def forget_permissions(self) -> None:
        """Call when the set of commands or the meaning of the rules has changed."""
        self._is_restricted = None
        if self._permissions is not None:
            self._permissions.forget()

    @property
    def own(self) -> Selector:
        return self.selectors[0]

    @property
    def is_restricted(self) -> bool:
        """Whether requests need checking at all; cached from this user's first client on."""
        if self._is_restricted is None:
            self._is_restricted = not any(selector.allows_all for selector in self.selectors)
        return self._is_restricted

    def _allowance(self, command: Command) -> bool | Patterns:
        """The entry that `PermissionCache` caches for a command: a plain yes or no, or the databases and keys
        that this user may run it with.
        """
        allowing = [selector for selector in self.selectors if selector.commands.allows(command)]
        if not allowing:
            return False
        if command.flags & Flag.PUBSUB:
            allowing = [selector for selector in allowing if selector.all_channels]
        if names_databases(command):
            allowing = [selector for selector in allowing if selector.databases is None]
        in_one = uses_database(command)
        limits = [
            (
                selector.databases if in_one else None,
                None
                if selector.all_keys or not command.has_keys
                else [(key, access.value) for key, access in selector.keys.items()],
            )
            for selector in allowing
        ]
        if not limits or (None, None) in limits:
            return bool(limits)
        return Patterns(limits, needed_of(command))

    def _sorting(self, name: bytes) -> Patterns:
        """Where a single selector lets a command read every key, and which keys it may then write."""
        limits = [
            (
                each.databases,
                None if each.all_keys else [(key, access.value) for key, access in each.keys.items()],
            )
            for each in self.selectors
            if each.reads_every_key(name)
        ]
        return Patterns(limits, Access.WRITE.value)

    def flags(self) -> list[bytes]:
        found = [b"on" if self.enabled else b"off"]
        if self.no_password:
            found.append(b"nopass")
        found.append(b"sanitize-payload" if self.sanitizes else b"skip-sanitize-payload")
        return found

    def describe(self) -> bytes:
        """The rules that turn a new user into this one, as in ACL LIST and ACL files."""
        hashes = [b"#" + known for known in self.passwords]
        return b" ".join([*self.flags(), *hashes, self.describe_permissions()])

    def describe_permissions(self) -> bytes:
        others = [b"(%b)" % selector.describe() for selector in self.selectors[1:]]
        return b" ".join([self.own.describe(), *others])

    def line(self) -> bytes:
        """The user as a line of an ACL file."""
        return b"user %b %b" % (self.name, self.describe())


def default_user() -> User:
    """The user that clients have before they log in: it may do everything and needs no password."""
    user = User(DEFAULT)
    user.enabled = user.no_password = True
    own = user.own
    own.allow_every_command(True)
    own.all_keys = own.all_channels = True
    return user
