"""Names the program in messages as the user typed it: `ctl` or `shoal`."""

from __future__ import annotations

import re

import click

PROGRAM = re.compile(
    r"^ctl(?=: )|(?<![\w/.-])ctl(?= (?:cluster|sentinel|shell|drill|simulate|node|completion)\b)"
)
"""The program's name before a message, or in a command that a hint suggests."""


def as_typed(text: str) -> str:
    """Hints are written with `ctl`; this names the command `shoal` if the user typed that."""
    ctx = click.get_current_context(silent=True)
    return PROGRAM.sub("shoal", text) if ctx and ctx.find_root().info_name == "shoal" else text
