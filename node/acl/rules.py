"""Applies rules from ACL SETUSER, aclfile and redis.conf to a user.

    on off nopass >pass #hash <pass !hash resetpass reset sanitize-payload skip-sanitize-payload
    ~pattern %R~pattern %W~pattern allkeys resetkeys   &pattern allchannels resetchannels
    db=number,number alldbs resetdbs
    +command -command +command|subcommand +command|argument +@category -@category allcommands nocommands
    (rules of a selector) clearselectors

Rules are applied in order, to a copy of the user: either all of them take effect or none does.

Source: https://redis.io/docs/management/security/acl/, "ACL rules"; Valkey 9.1 for databases
"""

import re
from collections.abc import Callable, Sequence

from node.acl.allowed import AllowedCommands
from node.acl.catalog import CommandCatalog, family
from node.acl.logins import password_hash
from node.acl.selector import Selector
from node.acl.user import User
from node.acl.uses import Access
from node.config.kinds import INT_MAX

_HASH = re.compile(rb"[0-9a-f]{64}")
_NO_PATTERN = re.compile(rb"[ \t\n\v\f\r\0]")
_DATABASES = re.compile(rb" *[+-]?[0-9]+(?:, *[+-]?[0-9]+)*")
_READ_WRITE = {ord("R"): Access.READ, ord("W"): Access.WRITE}

_KNOWN_MAX = 1000
_KEYS_AFTER_ALL = (
    "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any effect. "
    "Try 'resetkeys' to start with an empty list of patterns"
)
_CHANNELS_AFTER_ALL = (
    "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any "
    "effect. Try 'resetchannels' to start with an empty list of channels"
)


class RuleError(Exception):
    """A rule is invalid. The message gives the reason but never the rule, which may be a password."""


class UnknownNameError(RuleError):
    """There is no such command or category."""

    def __init__(self) -> None:
        super().__init__("Unknown command or category name in ACL")


def _syntax_error() -> RuleError:
    return RuleError("Syntax error")


def valid_name(name: bytes) -> bool:
    """Whether `name` is a valid user name."""
    return _NO_PATTERN.search(name) is None


class UnmatchedError(Exception):
    """A parenthesis is not closed; `arg` is the one that opened it."""

    def __init__(self, arg: bytes) -> None:
        super().__init__(arg)
        self.arg = arg


def merged(args: Sequence[bytes]) -> list[bytes]:
    """Joins each selector that spans several arguments into one argument. Raises UnmatchedError."""
    merged_args: list[bytes] = []
    opened: list[bytes] = []
    for arg in args:
        if opened:
            opened.append(arg)
        elif arg.startswith(b"(") and not arg.endswith(b")"):
            opened = [arg]
        else:
            merged_args.append(arg)
        if opened and arg.endswith(b")"):
            merged_args.append(b" ".join(opened))
            opened = []
    if opened:
        raise UnmatchedError(opened[0])
    return merged_args


class RuleParser:
    """Parses and applies rules against a catalog. `new_users_use_all_channels` is acl-pubsub-default."""

    def __init__(self, catalog: CommandCatalog, new_users_use_all_channels: Callable[[], bool]) -> None:
        self._catalog = catalog
        self._all_channels = new_users_use_all_channels
        self._known: dict[
            tuple[AllowedCommands, bytes], AllowedCommands
        ] = {}  # cache: (command set, rule) → result

    def new_user(self, name: bytes) -> User:
        user = User(name)
        user.own.all_channels = self._all_channels()
        return user

    def apply(self, user: User, rule: bytes) -> None:
        """Applies one rule to `user`. Raises RuleError, in which case nothing has changed."""
        if not rule:
            return
        switch = _SWITCHES.get(rule.lower())
        if switch is not None:
            switch(user)
        elif rule.lower() == b"reset":
            self._reset(user)
        elif rule[:1] in (b">", b"#"):
            digest = _digest(rule, b">")
            if digest not in user.passwords:
                user.passwords.append(digest)
            user.no_password = False
        elif rule[:1] in (b"<", b"!"):
            digest = _digest(rule, b"<")
            if digest not in user.passwords:
                raise RuleError("The password you are trying to remove from the user does not exist")
            user.passwords.remove(digest)
        elif rule.startswith(b"(") and rule.endswith(b")"):
            user.selectors.append(self._selector(rule[1:-1]))
        else:
            self._apply_to(user.own, rule)

    def commands_again(self, before: AllowedCommands) -> AllowedCommands:
        """Reapplies the rules after commands were added or removed. A rule for a removed command is kept,
        because its module may be loaded again.
        """
        again = AllowedCommands(future=before.future)
        for rule in before.rules:
            try:
                self._change(again, rule)
            except UnknownNameError:
                again.rules.append(rule)
        again.all = before.all
        return again

    def _reset(self, user: User) -> None:
        fresh = self.new_user(user.name)
        user.enabled, user.no_password, user.sanitizes = fresh.enabled, fresh.no_password, fresh.sanitizes
        user.passwords, user.selectors = fresh.passwords, fresh.selectors

    def _selector(self, text: bytes) -> Selector:
        selector = Selector()
        selector.all_channels = self._all_channels()
        for rule in text.split():
            self._apply_to(selector, rule)
        return selector

    def _apply_to(self, selector: Selector, rule: bytes) -> None:
        switch = _SELECTOR_SWITCHES.get(rule.lower())
        sign = rule[:1]
        if switch is not None:
            switch(selector)
        elif sign in (b"~", b"%"):
            _add_keys(selector, rule)
        elif sign == b"&":
            _add_channel(selector, rule[1:])
        elif rule[:3].lower() == b"db=":
            selector.databases = _databases(rule[3:])
        elif sign in (b"+", b"-"):
            selector.commands = self._changed(selector.commands, rule)
        else:
            raise _syntax_error()

    # Commands

    def _changed(self, commands: AllowedCommands, rule: bytes) -> AllowedCommands:
        """The command set after one more rule; users with the same rules share the result."""
        known = self._known.get((commands, rule))
        if known is None:
            known = commands.copy()
            self._change(known, rule)
            if len(self._known) >= _KNOWN_MAX:
                self._known.clear()
            self._known[commands, rule] = known
        return known

    def _change(self, commands: AllowedCommands, rule: bytes) -> None:
        allowed = rule[:1] == b"+"
        if rule[1:2] == b"@":
            self._category(commands, rule[2:], allowed)
        elif allowed and b"|" in rule:
            self._allow_part(commands, rule[1:])
        else:
            self._command(commands, rule[1:], allowed)

    def _category(self, commands: AllowedCommands, name: bytes, allowed: bool) -> None:
        members = self._catalog.members(name)
        if members is None:
            raise UnknownNameError
        commands.record(b"@" + name.lower(), allowed)
        for member in members:
            for command in family(member):
                commands.allow(command, allowed)
            commands.first_arguments.pop(member.name, None)

    def _command(self, commands: AllowedCommands, name: bytes, allowed: bool) -> None:
        command = self._catalog.find(name)
        if command is None:
            raise UnknownNameError
        for each in family(command):
            commands.allow(each, allowed)
        commands.first_arguments.pop(command.name, None)
        commands.record(command.title, allowed)

    def _allow_part(self, commands: AllowedCommands, text: bytes) -> None:
        """Allows `command|subcommand`, or `command|argument` of a command without subcommands."""
        name, _, part = text.rpartition(b"|")
        command = self._catalog.find(name)
        if command is None:
            raise UnknownNameError
        if b"|" in command.name:
            raise RuleError("Allowing first-arg of a subcommand is not supported")
        if not part:
            raise _syntax_error()
        if command.subcommands is not None:
            self._command(commands, text, allowed=True)
            return
        args = commands.first_arguments.setdefault(command.name, [])
        if part.lower() not in args:
            args.append(part.lower())
        commands.record(text.lower(), allowed=True)


def _digest(rule: bytes, plain_sign: bytes) -> bytes:
    """The password hash for a rule that gives either a password or a hash. Raises RuleError."""
    if rule[:1] == plain_sign:
        return password_hash(rule[1:])
    if _HASH.fullmatch(rule[1:]) is None:
        raise RuleError(
            "The password hash must be exactly 64 characters and contain only lowercase hexadecimal "
            "characters"
        )
    return rule[1:]


def _add_keys(selector: Selector, rule: bytes) -> None:
    if selector.all_keys:
        raise RuleError(_KEYS_AFTER_ALL)
    letters, tilde, pattern = rule.partition(b"~")
    access = Access.NONE if letters else Access.ALL
    for letter in letters[1:].upper():
        one = _READ_WRITE.get(letter, Access.NONE)
        if not one or access & one:
            raise _syntax_error()
        access |= one
    if not tilde or not access or _NO_PATTERN.search(pattern):
        raise _syntax_error()
    selector.add_key_pattern(pattern, access)


def _add_channel(selector: Selector, pattern: bytes) -> None:
    if selector.all_channels:
        raise RuleError(_CHANNELS_AFTER_ALL)
    if _NO_PATTERN.search(pattern):
        raise _syntax_error()
    selector.add_channel(pattern)


def _databases(text: bytes) -> frozenset[int]:
    """The numbers of `db=`. Raises RuleError."""
    if _DATABASES.fullmatch(text) is None:
        raise _syntax_error()
    numbers = frozenset(map(int, text.split(b",")))
    if min(numbers) < 0 or max(numbers) > INT_MAX:
        raise RuleError("The provided database ID is out of range")
    return numbers


# One-argument rules


def _enable(user: User) -> None:
    user.enabled = True


def _disable(user: User) -> None:
    user.enabled = False


def _sanitize(user: User) -> None:
    user.sanitizes = True


def _skip_sanitize(user: User) -> None:
    user.sanitizes = False


def _no_password(user: User) -> None:
    user.no_password = True
    user.passwords.clear()


def _reset_passwords(user: User) -> None:
    user.no_password = False
    user.passwords.clear()


def _clear_selectors(user: User) -> None:
    del user.selectors[1:]


def _all_keys(selector: Selector) -> None:
    selector.clear_keys()
    selector.all_keys = True


def _reset_keys(selector: Selector) -> None:
    selector.clear_keys()
    selector.all_keys = False


def _all_channels(selector: Selector) -> None:
    selector.channels.clear()
    selector.all_channels = True


def _reset_channels(selector: Selector) -> None:
    selector.channels.clear()
    selector.all_channels = False


def _all_databases(selector: Selector) -> None:
    selector.databases = None


def _no_databases(selector: Selector) -> None:
    selector.databases = frozenset()


def _all_commands(selector: Selector) -> None:
    selector.allow_every_command(True)


def _no_commands(selector: Selector) -> None:
    selector.allow_every_command(False)


_SWITCHES: dict[bytes, Callable[[User], None]] = {
    b"on": _enable,
    b"off": _disable,
    b"sanitize-payload": _sanitize,
    b"skip-sanitize-payload": _skip_sanitize,
    b"nopass": _no_password,
    b"resetpass": _reset_passwords,
    b"clearselectors": _clear_selectors,
}
_SELECTOR_SWITCHES: dict[bytes, Callable[[Selector], None]] = {
    b"allkeys": _all_keys,
    b"~*": _all_keys,
    b"resetkeys": _reset_keys,
    b"allchannels": _all_channels,
    b"&*": _all_channels,
    b"resetchannels": _reset_channels,
    b"alldbs": _all_databases,
    b"resetdbs": _no_databases,
    b"allcommands": _all_commands,
    b"+@all": _all_commands,
    b"nocommands": _no_commands,
    b"-@all": _no_commands,
}
