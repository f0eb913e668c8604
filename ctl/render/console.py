"""Output streams: colours and the real width on a terminal, plain unwrapped text everywhere else.

All terminal control characters are escaped here, except rich's own colour codes: see `ctl.text`.
"""

from __future__ import annotations

import re
import sys
from typing import TYPE_CHECKING

import click

from ctl.text import shown

if TYPE_CHECKING:
    from rich.console import Console

PIPE_WIDTH = 10_000
PROGRAM = re.compile(r"^ctl(?=: )|(?<![\w/.-])ctl(?= (?:cluster|sentinel|drill|simulate|node|completion)\b)")
"""The program's name before a message, or in a command that a hint suggests."""


def as_typed(text: str) -> str:
    """Hints are written with `ctl`; this names the command `shoal` if the user typed that."""
    ctx = click.get_current_context(silent=True)
    return PROGRAM.sub("shoal", text) if ctx and ctx.find_root().info_name == "shoal" else text


def say(text: str, *, err: bool = False) -> None:
    """Prints lines without colours. Standard output may be data, so only messages go through `as_typed`."""
    click.echo(shown(as_typed(text) if err else text), err=err)


def stdout() -> Console:
    return _console(sys.stdout.isatty(), stderr=False)


def stderr() -> Console:
    return _console(sys.stderr.isatty(), stderr=True)


def _console(terminal: bool, *, stderr: bool) -> Console:
    from ctl.render.terminal import CleanConsole  # imports rich, which verbs that only use `say` do not need

    # The width is only an upper limit for tables. In a pipe it is huge, so that no cell is ever cut.
    return CleanConsole(
        stderr=stderr, highlight=False, emoji=False, markup=False, width=None if terminal else PIPE_WIDTH
    )
