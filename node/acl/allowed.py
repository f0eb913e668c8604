"""Which commands a selector allows.

Kept is what is said of all commands that there are and ever will be (`future`: modules may bring more), and
the exceptions to that. A command that is not allowed may still be with certain first arguments.

Most users of a server have the same commands as others, however many there are, and these would take most of
a user's memory. So users share them: what is in use is never changed, only copied (`node.acl.rules`).
"""

from __future__ import annotations

from node.registry.registry import Command
from node.registry.spec import Flag


class Commands:
    """Changed by node.acl.rules alone, while no selector has it yet."""

    __slots__ = ("all", "exceptions", "first_arguments", "future", "rules")

    def __init__(self, *, future: bool = False) -> None:
        self.all = future  # and no exception was ever made since
        self.future = future
        self.exceptions: set[bytes] = set()
        self.first_arguments: dict[bytes, list[bytes]] = {}
        self.rules: list[bytes] = []  # as they were said, less those that others have overruled

    def copy(self) -> Commands:
        """One that may be changed."""
        other = Commands()
        other.all, other.future = self.all, self.future
        other.exceptions = set(self.exceptions)
        other.first_arguments = {name: list(words) for name, words in self.first_arguments.items()}
        other.rules = list(self.rules)
        return other

    def allow(self, command: Command, allowed: bool) -> None:
        """Makes or ends an exception."""
        if allowed == self.future:
            self.exceptions.discard(command.name)
        else:
            self.exceptions.add(command.name)
        if not allowed:
            self.all = False

    def note(self, text: bytes, allowed: bool) -> None:
        """Keeps a rule for the description, in place of those that it overrules."""
        kept = [rule for rule in self.rules if rule[1:] != text and not rule[1:].startswith(text + b"|")]
        self.rules = [*kept, (b"+" if allowed else b"-") + text]

    def allows(self, command: Command) -> bool:
        """Whether the command is allowed with any arguments."""
        return self.allows_named(command.name) or bool(command.flags & Flag.NO_AUTH)

    def allows_named(self, name: bytes) -> bool:
        return (name in self.exceptions) != self.future

    def allows_with(self, command: Command, argv: list[bytes]) -> bool:
        """Whether it is allowed with these."""
        if self.allows(command):
            return True
        return len(argv) > 1 and argv[1].lower() in self.first_arguments.get(command.name, ())

    def describe(self) -> bytes:
        """In the words of rules."""
        return b" ".join([b"+@all" if self.future else b"-@all", *self.rules])


EVERY = Commands(future=True)
NONE = Commands()
