"""`ctl cluster history`"""

import os
import re
import time
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import aclosing
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from ctl.backup.commands.options import fetch_option, original_names_of, rename_option, store_of
from ctl.backup.execute.archive import history
from ctl.backup.execute.archive.reader import open_archive
from ctl.backup.execute.key_history import key_changes
from ctl.backup.plan.archive.flushes import Flush
from ctl.backup.plan.archive.key_changes import KeyChange
from ctl.backup.plan.archive.moment import empty_the_same_databases
from ctl.backup.plan.archive.times import (
    TIME_FORMS,
    format_time,
    gaps_in,
    parse_range,
    periods_in,
    understood,
)
from ctl.backup.render.archive import print_store_only
from ctl.backup.render.history import EventPrinter, print_periods
from ctl.core.commands.common import ENDS, Verb, json_option, run
from ctl.core.render.console import say
from ctl.errors import UsageError
from ctl.text import quoted


@click.command("history", cls=Verb, example="ctl cluster history ../backups --key user:42 --since '2h ago'")
@click.argument("folder", type=click.Path(path_type=Path))
@click.option("--flushes", is_flag=True, help="List FLUSHALL, FLUSHDB, SWAPDB and slot flushes.")
@click.option("--key", type=os.fsencode, metavar="KEY", help="List the changes to this key (not a pattern).")
@click.option("--db", type=click.IntRange(0), metavar="N", help="The key's database; 0 by default.")
@click.option("--since", metavar="TIME", help=f"Start at this time: {TIME_FORMS}.")
@click.option("--until", metavar="TIME", help="End at this time.")
@rename_option
@fetch_option
@json_option
def command(folder: Path, flushes: bool, key: bytes | None, db: int | None, **options: Any) -> None:
    """List restorable times, flushes, or the changes to a key.

    FOLDER is that of `ctl cluster archive`; no cluster has to run. Each command is listed with the
    last restorable time before it, for `ctl cluster restore --at`.

    Commands appear as replicas receive them. A script shows as its writes. With --key, expiry, eviction and
    Shoal's CLUSTER FLUSHSLOT show as DEL or UNLINK.
    """
    if flushes and key is not None:
        raise UsageError("--flushes and --key are mutually exclusive", "--key also lists the key's flushes.")
    if db is not None and key is None:
        raise UsageError("--db needs --key")
    now_ms, as_json = time.time_ns() // 1_000_000, options["as_json"]
    restore, names = _restore_command(folder, options), original_names_of(options)

    async def show() -> None:
        async with open_archive(folder.absolute(), store_of(options)) as archive:
            if archive.is_store_only:
                print_store_only(
                    folder, archive.catalog, has_unindexed_changes=await archive.has_unindexed_changes()
                )
            for name in () if as_json else ("since", "until"):
                if line := understood(f"--{name}", options[name], now_ms, archive.index):
                    say(line, err=True)
            times = parse_range(options["since"], options["until"], now_ms, archive.index)
            gaps = gaps_in(archive.index, times)
            if flushes or key is not None:
                printer = EventPrinter(times, gaps, key, as_json=as_json)
                if key is None:
                    undo = await _list_flushes(history.flushes(archive, times, names), printer)
                else:
                    changes = key_changes(archive, times, key, db or 0, names)
                    undo = await _list_changes(changes, printer, key, db or 0)
                printer.finish(undo and f"{restore} {undo}")
            else:
                periods = periods_in(archive.index, times)
                last_ms = periods[-1].last_ms if periods else gaps[0].before_ms
                print_periods(
                    archive.index, periods, gaps, f"{restore} --at {format_time(last_ms)}", as_json=as_json
                )

    run(show, ends=ENDS)


def _restore_command(folder: Path, options: Mapping[str, Any]) -> str:
    """With the options that were needed to read the archive."""
    words = ["ctl", "cluster", "restore", str(folder)]
    if click.get_current_context().get_parameter_source("fetch_with") is ParameterSource.COMMANDLINE:
        words += ["--fetch-with", options["fetch_with"]]
    for names in options["rename_command"]:
        words += ["--rename-command", *names]
    return " ".join(map(quoted, words))


async def _list_flushes(flushes: AsyncGenerator[Flush], printer: EventPrinter) -> str | None:
    """Returns the options of `restore` that undo the flushes of the last time, if one command can."""
    last: list[Flush] = []
    async with aclosing(flushes):
        async for flush in flushes:
            printer.add([flush])
            if last and last[0].before_ms != flush.before_ms:
                last.clear()
            last += [] if flush.is_lost else [flush]
    kinds = {each.empties_databases or each.command for each in last}
    return _undo_options(last) if len(kinds) == 1 and empty_the_same_databases(last) else None


def _undo_options(flushes: Sequence[Flush]) -> str:
    options = ["--before-flush"] if flushes[0].empties_databases else []
    options += [f"--at {format_time(flushes[0].before_ms)}"]
    if all(each.databases for each in flushes):
        options += [f"--db {db}:{db}" for db in sorted({db for each in flushes for db in each.databases})]
    return " ".join([*options, "--replace" if flushes[0].command == "SWAPDB" else "--skip-existing"])


async def _list_changes(
    batches: AsyncGenerator[list[KeyChange]], printer: EventPrinter, key: bytes, db: int
) -> str | None:
    """Returns the options of `restore` that undo the last change."""
    undo, pattern = None, quoted(os.fsdecode(re.sub(rb"[*?\[\\]", rb"\\\g<0>", key)))
    async with aclosing(batches):
        async for changes in batches:
            printer.add(changes)
            undo = f"--at {format_time(changes[-1].before_ms)} --match {pattern} --db {db}:{db} --replace"
    return undo
