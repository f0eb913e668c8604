"""Options of `backup` and `restore` for backup folders and object stores."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping
from typing import Any, TypeVar

import click

from ctl.backup.execute.archive.writer import STORE_EVERY_S, ArchiveSettings
from ctl.backup.execute.store import FILE_TIMEOUT_S, ObjectStore
from ctl.backup.plan.archive.times import UNIT_SECONDS
from ctl.backup.plan.series import Retention
from ctl.errors import UsageError

Decorated = TypeVar("Decorated", bound=Callable[..., object])

_duration = re.compile(r"(\d+(?:\.\d+)?)([smhdw])").fullmatch


def seconds(text: str | float) -> float:
    """A click type: `90m`, `6h`, `1d`."""
    found = _duration(text) if isinstance(text, str) else None
    if found is None or not float(found[1]):
        raise click.BadParameter(f"{text!r} is not a duration. Write 90m, 6h or 1d.")
    return float(found[1]) * UNIT_SECONDS[found[2]]


def keep_options(function: Decorated) -> Decorated:
    """Adds the options that `keep_of` reads."""
    for name, what in (
        ("monthly", "each of the last N months"),
        ("weekly", "each of the last N weeks"),
        ("daily", "each of the last N days"),
        ("last", ""),
    ):
        text = f"Keep the latest backup of {what}." if what else "Keep the last N backups."
        function = click.option(f"--keep-{name}", type=click.IntRange(1), metavar="N", help=text)(function)
    return function


def keep_of(options: Mapping[str, Any]) -> Retention:
    return Retention(*(options[f"keep_{name}"] or 0 for name in ("last", "daily", "weekly", "monthly")))


def archive_options(function: Decorated) -> Decorated:
    """Adds the options that `archive_settings_of` reads."""
    keep = click.option(
        "--keep-changes",
        type=seconds,
        metavar="TIME",
        help="With --follow, how far back changes are kept.  [default: to the oldest backup]",
    )
    upload = click.option(
        "--store-every",
        type=seconds,
        metavar="TIME",
        help="With --follow, how often changes are put into the store.  [default: 1m]",
    )
    return keep(upload(function))


def archive_settings_of(options: Mapping[str, Any]) -> ArchiveSettings:
    """Raises UsageError for an option that would have no effect."""
    for name in ("keep_changes", "store_every"):
        if options[name] and not options["follow"]:
            raise UsageError(
                f"--{name.replace('_', '-')} is for --follow", "Add it, or leave the option out."
            )
    if options["store_every"] and not options["store_with"]:
        raise UsageError("--store-every needs a store", "Give --store-with COMMAND.")
    return ArchiveSettings(options["keep_changes"], options["store_every"] or STORE_EVERY_S)


def store_options(function: Decorated) -> Decorated:
    """Adds all the options that `store_of` reads."""
    timeout = click.option(
        "--store-timeout",
        type=seconds,
        default="1h",
        show_default=True,
        metavar="TIME",
        help="Time limit for each store command, per file.",
    )
    remove = _command("remove", "Command that removes $BACKUP_NAME from the store.")
    store = _command("store", "Command that puts the file $BACKUP_FILE into a store as $BACKUP_NAME.")
    return store(fetch_option(remove(timeout(function))))


def fetch_option(function: Decorated) -> Decorated:
    """Adds only --fetch-with, for verbs that just read from a store."""
    return _command("fetch", "Command that gets $BACKUP_NAME from the store into the file $BACKUP_FILE.")(
        function
    )


def rename_option(function: Decorated) -> Decorated:
    text = "A command that the archived nodes had renamed. Repeatable."
    return click.option("--rename-command", nargs=2, metavar="NAME NEW", multiple=True, help=text)(function)


def original_names_of(options: Mapping[str, Any]) -> dict[bytes, bytes]:
    """The original name for each new one, both in lower case."""
    return {os.fsencode(new).lower(): os.fsencode(name).lower() for name, new in options["rename_command"]}


def _command(verb: str, text: str) -> Callable[[Decorated], Decorated]:
    variable = f"SHOAL_{verb.upper()}_WITH"
    return click.option(f"--{verb}-with", metavar="COMMAND", envvar=variable, show_envvar=True, help=text)


def store_of(options: Mapping[str, Any]) -> ObjectStore:
    """Builds the object store from the options.

    Raises UsageError if --test-restore is used with a store but without --fetch-with.
    """
    store, fetch, remove = (options.get(f"{verb}_with") or "" for verb in ("store", "fetch", "remove"))
    if store and not fetch and options.get("test_restore"):
        raise UsageError(
            "--test-restore needs to fetch the files from the store", "Give --fetch-with COMMAND."
        )
    return ObjectStore(store, fetch, remove, options.get("store_timeout", FILE_TIMEOUT_S))
