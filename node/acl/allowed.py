"""Which commands a selector allows.

We store a default for all commands, present and future (`future`: modules may add more), and the exceptions
to it. A denied command may still be allowed with certain first arguments.

However many users a server has, most have the same command set as others, and these sets would take most of
a user's memory. So users share them: a set in use is never changed, only copied (`node.acl.rules`).
"""

from node.registry.command import Command
from node.registry.spec import Flag


class AllowedCommands:
    """The commands that a selector allows.

    Only node.acl.rules changes an instance, and only before any selector uses it.
    """

    __slots__ = ("all", "exceptions", "first_arguments", "future", "rules")

    def __init__(self, *, future: bool = False) -> None:
        self.all = future  # cleared for good once any command is denied
        self.future = future
        self.exceptions: set[bytes] = set()
        self.first_arguments: dict[bytes, list[bytes]] = {}
        self.rules: list[bytes] = []  # as given, except those that later rules overrode

    def copy(self) -> AllowedCommands:
        """A copy that may be changed."""
        other = AllowedCommands()
        other.all, other.future = self.all, self.future
        other.exceptions = set(self.exceptions)
        other.first_arguments = {name: list(args) for name, args in self.first_arguments.items()}
        other.rules = list(self.rules)
        return other

    def allow(self, command: Command, allowed: bool) -> None:
        """Adds or removes an exception."""
        if allowed == self.future:
            self.exceptions.discard(command.name)
        else:
            self.exceptions.add(command.name)
        if not allowed:
            self.all = False

    def record(self, text: bytes, allowed: bool) -> None:
        """Records a rule for `describe`, replacing the rules that it overrides."""
        kept = [rule for rule in self.rules if rule[1:] != text and not rule[1:].startswith(text + b"|")]
        self.rules = [*kept, (b"+" if allowed else b"-") + text]

    def allows(self, command: Command) -> bool:
        """Whether the command is allowed with any arguments."""
        return self.allows_named(command.name) or bool(command.flags & Flag.NO_AUTH)

    def allows_named(self, name: bytes) -> bool:
        return (name in self.exceptions) != self.future

    def allows_with(self, command: Command, argv: list[bytes]) -> bool:
        """Whether the command is allowed with these arguments."""
        if self.allows(command):
            return True
        return len(argv) > 1 and argv[1].lower() in self.first_arguments.get(command.name, ())

    def describe(self) -> bytes:
        """The set in ACL rule syntax."""
        return b" ".join([b"+@all" if self.future else b"-@all", *self.rules])


EVERY = AllowedCommands(future=True)
NONE = AllowedCommands()
