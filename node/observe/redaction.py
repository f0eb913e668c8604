"""Removes passwords from requests before MONITOR and SLOWLOG show them.

This module defines which arguments of each command are secret. Code that shows requests must use `redacted`.
"""

from collections.abc import Callable, Iterable

from node.config.table import BY_NAME
from node.registry.command import Command

HIDDEN = b"(redacted)"


def redacted(command: Command, argv: list[bytes]) -> list[bytes]:
    """The request, or a copy with its secret arguments replaced by `(redacted)`."""
    find = _SECRETS.get(command.name)
    if find is None:
        return argv
    shown = list(argv)
    for at in find(argv):
        if at < len(shown):
            shown[at] = HIDDEN
    return shown


def _all_behind_name(argv: list[bytes]) -> Iterable[int]:
    return range(1, len(argv))


def _all_behind_subcommand(argv: list[bytes]) -> Iterable[int]:
    return range(2, len(argv))


def _login_of_hello(argv: list[bytes]) -> Iterable[int]:
    for at, arg in enumerate(argv):
        if arg.upper() == b"AUTH":
            yield from (at + 1, at + 2)


def _login_of_migrate(argv: list[bytes]) -> Iterable[int]:
    for at, arg in enumerate(argv[6:], 6):
        if arg.upper() == b"KEYS":
            return
        if arg.upper() == b"AUTH":
            yield at + 1
        elif arg.upper() == b"AUTH2":
            yield from (at + 1, at + 2)


def _values_of_config(argv: list[bytes]) -> Iterable[int]:
    for at in range(2, len(argv), 2):
        directive = BY_NAME.get(argv[at].lower())
        if directive is not None and directive.sensitive:
            yield at + 1


def _of_shared_command(argv: list[bytes]) -> Iterable[int]:
    """The container may have been renamed, so only the subcommand tells what is shared."""
    match argv[3].upper() if len(argv) > 3 else b"":
        case b"DELUSER":
            return ()
        case b"SET":
            return (at + 2 for at in _values_of_config(argv[2:]))
    return range(4, len(argv))


_SECRETS: dict[bytes, Callable[[list[bytes]], Iterable[int]]] = {
    b"AUTH": _all_behind_name,
    b"HELLO": _login_of_hello,
    b"ACL|SETUSER": _all_behind_subcommand,
    b"CONFIG|SET": _values_of_config,
    b"CLUSTER|SHARE": _of_shared_command,
    b"MIGRATE": _login_of_migrate,
}
WITH_SECRETS = tuple(_SECRETS)
"""The names of the commands that may have secret arguments."""
