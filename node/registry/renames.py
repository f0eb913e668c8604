"""rename-command: configuration lines that rename or disable commands.

Only clients must use the new names. ACL rules, the handling of EXEC and WATCH, the node's own append-only
file and its primary all keep using a command's original name.
"""

from node.registry.registry import CommandTable


class RenameError(Exception):
    """A line is wrong; the text says why."""


def rename(table: CommandTable, name: bytes, new_name: bytes) -> None:
    """Renames a command; an empty name removes it. Raises RenameError, with nothing changed."""
    commands = table.commands
    old, new = name.upper(), new_name.upper()
    if old not in commands:
        raise RenameError("No such command in rename-command")
    if new and new != old and new in commands:
        raise RenameError("Target command name already exists")
    command = commands.pop(old)
    if new:
        commands[new] = command
    table.prepare()
