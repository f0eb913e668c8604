"""Output streams: colours and the real width on a terminal, plain unwrapped text everywhere else.

All terminal control characters are escaped here, except rich's own colour codes: see `ctl.text`.
"""

import sys
from typing import TYPE_CHECKING

import click

from ctl.core.render.program_name import as_typed
from ctl.text import shown

if TYPE_CHECKING:
    from rich.console import Console

PIPE_WIDTH = 10_000


def say(text: str, *, err: bool = False) -> None:
    """Prints lines without colours. Standard output may be data, so only messages go through `as_typed`."""
    click.echo(shown(as_typed(text) if err else text), err=err)


def stdout() -> Console:
    return _console(sys.stdout.isatty(), stderr=False)


def stderr() -> Console:
    return _console(sys.stderr.isatty(), stderr=True)


def _console(terminal: bool, *, stderr: bool) -> Console:
    from ctl.core.render.terminal import (
        EscapingConsole,  # imports rich, which verbs that only use `say` do not need
    )

    # The width is only an upper limit for tables. In a pipe it is huge, so that no cell is ever cut.
    return EscapingConsole(
        stderr=stderr, highlight=False, emoji=False, markup=False, width=None if terminal else PIPE_WIDTH
    )
