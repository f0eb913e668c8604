"""Options that `backup`, `archive`, `history` and `restore` share."""

import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, TypeVar

import click

from ctl.backup.execute.schedule import RestoreTest, Schedule
from ctl.backup.execute.store import FILE_TIMEOUT_S, ObjectStore
from ctl.backup.execute.take import BackupRequest
from ctl.backup.plan.series import Retention
from ctl.core.commands.common import target
from ctl.core.commands.durations import Duration
from ctl.errors import UsageError
from ctl.local.execute.cluster import server_command

Decorated = TypeVar("Decorated", bound=Callable[..., object])

DAILY_S = 26 * 3600.0
"""One day, plus some time for the backup itself."""
PERIOD = Duration(0.001, needs_unit=True)


def snapshot_options[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    """Adds the options for how each backup is taken and tested."""
    for option in reversed(
        (
            click.option("--from-replicas", is_flag=True, help="Read the data from replicas, not primaries."),
            click.option(
                "--test-restore", is_flag=True, help="Restore it into temporary nodes, and compare."
            ),
            click.option(
                "--server", metavar="CMD", help="Server program for --test-restore.  [default: Shoal]"
            ),
            click.option(
                "--timeout",
                default="60s",
                type=Duration(0.1),
                show_default=True,
                help="How long to wait for a silent node.",
            ),
        )
    ):
        function = option(function)
    return function


def request_of(where: Path, options: Mapping[str, Any]) -> BackupRequest:
    cluster = target(options["addr"], options["directory"], options["user"], options["password"])
    return BackupRequest(
        cluster.seeds, cluster.credentials, where, options["from_replicas"], options["timeout"]
    )


def schedule_of(where: Path, options: Mapping[str, Any]) -> Schedule:
    """Raises UsageError for options that do not go together."""
    store = store_of(options)
    test = RestoreTest(server_command(options["server"]), store) if options["test_restore"] else None
    if options["server"] and test is None:
        raise UsageError("--server is for --test-restore", "Add it, or leave --server out.")
    every_s = options["every"]
    max_age_s = options["max_age"] or (2 * every_s if every_s else DAILY_S)
    return Schedule(where, keep_of(options), store, test, max_age_s, options.get("keep_changes"))


def keep_options[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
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


def max_age_option[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    text = (
        "Maximum age of the last good backup, for `backup --list`, `status` and metrics.  "
        "[default: twice --every, or 26h]"
    )
    return click.option("--max-age", type=PERIOD, help=text)(function)


def keep_of(options: Mapping[str, Any]) -> Retention:
    return Retention(*(options[f"keep_{name}"] or 0 for name in ("last", "daily", "weekly", "monthly")))


def store_options[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    """Adds all the options that `store_of` reads."""
    timeout = click.option(
        "--store-timeout",
        type=PERIOD,
        default="1h",
        show_default=True,
        help="Time limit for each store command, per file.",
    )
    remove = _command("remove", "Command that removes $BACKUP_NAME from the store.")
    store = _command("store", "Command that puts the file $BACKUP_FILE into a store as $BACKUP_NAME.")
    return store(fetch_option(remove(timeout(function))))


def fetch_option[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    """Adds only --fetch-with, for verbs that just read from a store."""
    return _command("fetch", "Command that gets $BACKUP_NAME from the store into the file $BACKUP_FILE.")(
        function
    )


def rename_option[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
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
