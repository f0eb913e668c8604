"""The options of `restore`, `import` and `verify` that select keys and databases."""

from __future__ import annotations

import os
from typing import Any

import click

from ctl.backup.commands.options import Decorated
from ctl.backup.plan.selection import KeySelection, parse_databases

_OPTIONS = (
    click.option("--match", metavar="PATTERN", multiple=True, help="Only keys that match. Repeatable."),
    click.option("--exclude", metavar="PATTERN", multiple=True, help="No keys that match. Repeatable."),
    click.option(
        "--db",
        metavar="N[:M]",
        multiple=True,
        help="Only the source's database N, as the cluster's M (default 0). Repeatable.",
    ),
)


def selection_options(function: Decorated) -> Decorated:
    for option in reversed(_OPTIONS):
        function = option(function)
    return function


def selection_of(options: dict[str, Any]) -> KeySelection:
    """Reads which keys and databases the options select. Raises UsageError."""
    patterns, excluded = (tuple(map(os.fsencode, options[name])) for name in ("match", "exclude"))
    return KeySelection(patterns, excluded, parse_databases(options["db"]))
