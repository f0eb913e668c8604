"""The options of `restore`, `import` and `verify` that select keys and databases."""

import os
from collections.abc import Callable
from functools import partial
from typing import Any

import click

from ctl.backup.commands.options import Decorated
from ctl.backup.plan.selection import KeySelection, parse_databases


def selection_options(*, keeps_number: bool = False) -> Callable[[Decorated], Decorated]:
    """Adds the options that `selection_of` reads. `keeps_number` is as in `parse_databases`."""
    repeatable, default = partial(click.option, multiple=True), "N" if keeps_number else "0"
    match = repeatable("--match", metavar="PATTERN", help="Only keys that match. Repeatable.")
    exclude = repeatable("--exclude", metavar="PATTERN", help="No keys that match. Repeatable.")
    text = (
        "Only the source's database N, as the cluster's M. N:M means the same in restore, import and verify; "
        f"here, N alone means N:{default}. Repeatable."
    )
    db = repeatable("--db", metavar="N[:M]", help=text)
    return lambda function: match(exclude(db(function)))


def selection_of(options: dict[str, Any], *, keeps_number: bool = False) -> KeySelection:
    """Reads which keys and databases the options select. Raises UsageError."""
    patterns, excluded = (tuple(map(os.fsencode, options[name])) for name in ("match", "exclude"))
    return KeySelection(patterns, excluded, parse_databases(options["db"], keeps_number=keeps_number))
