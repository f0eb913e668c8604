"""Report files, which some verbs write in addition to their output."""

from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

import click

from ctl.core.commands.common import SharedOption
from ctl.core.render.console import say
from ctl.errors import CtlError


def html_option[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    """Adds --html, which also writes the final report as a page."""
    path = click.Path(path_type=Path, dir_okay=False)
    help_text = "Write an HTML report with charts, in a single file."
    return click.option("--html", cls=SharedOption, type=path, metavar="FILE", help=help_text)(function)


def require_writable(paths: Iterable[Path]) -> None:
    """Raises CtlError if a path's directory is missing. Call it before doing any work."""
    for path in paths:
        if not path.absolute().parent.is_dir():
            raise CtlError(f"cannot write {path}: no such directory")


def write_pages(pages: Mapping[Path, str], *, quiet: bool) -> None:
    """Writes report files. Raises CtlError."""
    for path, text in pages.items():
        try:
            path.write_text(text)
        except OSError as error:
            raise CtlError(f"cannot write {path}: {error.strerror}") from error
        if not quiet:
            say(f"\nwritten to {path}", err=True)
