"""`ctl cluster history`"""

from __future__ import annotations

import os
import re
import time
from contextlib import aclosing
from pathlib import Path
from typing import Any

import click

from ctl.backup.commands.options import fetch_option, store_of
from ctl.backup.execute.archive import history
from ctl.backup.execute.archive.reader import Archive, open_archive
from ctl.backup.plan.archive.flushes import Flush
from ctl.backup.plan.archive.times import TIME_FORMS, TimeRange, format_time, gaps_in, parse_range, periods_in
from ctl.backup.render.history import EventPrinter, print_periods
from ctl.commands.common import ENDS, Verb, json_option, run
from ctl.errors import UsageError
from ctl.text import quoted


@click.command("history", cls=Verb, example="ctl cluster history ../backups --key user:42 --since '2h ago'")
@click.argument("folder", type=click.Path(path_type=Path))
@click.option("--flushes", is_flag=True, help="List FLUSHALL, FLUSHDB, SWAPDB and slot flushes.")
@click.option("--key", type=os.fsencode, metavar="KEY", help="List the changes to this key (not a pattern).")
@click.option("--db", type=click.IntRange(0), metavar="N", help="The key's database; 0 by default.")
@click.option("--since", metavar="TIME", help=f"Start at this time: {TIME_FORMS}.")
@click.option("--until", metavar="TIME", help="End at this time.")
@fetch_option
@json_option
def command(folder: Path, flushes: bool, key: bytes | None, db: int | None, **options: Any) -> None:
    """List restorable times, flushes, or the changes to a key.

    FOLDER is that of `ctl cluster backup --follow`; no cluster has to run. Each command is listed with the
    last restorable time before it, for `ctl cluster restore --at`.

    Commands appear as replicas receive them. A script shows as its writes. Expiry, eviction and Shoal's
    CLUSTER FLUSHSLOT show as DEL or UNLINK, so only --key finds them.
    """
    if flushes and key is not None:
        raise UsageError("--flushes and --key are mutually exclusive", "--key also lists the key's flushes.")
    if db is not None and key is None:
        raise UsageError("--db needs --key")
    now_ms, as_json = time.time_ns() // 1_000_000, options["as_json"]
    restore = f"ctl cluster restore {quoted(str(folder))}"
    if (
        click.get_current_context().get_parameter_source("fetch_with")
        is click.core.ParameterSource.COMMANDLINE
    ):
        restore += f" --fetch-with {quoted(options['fetch_with'])}"

    async def show() -> None:
        async with open_archive(folder.absolute(), store_of(options)) as archive:
            times = parse_range(options["since"], options["until"], now_ms, archive.index)
            gaps = gaps_in(archive.index, times)
            if flushes or key is not None:
                printer = EventPrinter(times, gaps, key, as_json=as_json)
                if key is None:
                    undo = await _list_flushes(archive, times, printer)
                else:
                    undo = await _list_changes(archive, times, printer, key, db or 0)
                printer.finish(undo and f"{restore} {undo}")
            else:
                periods = periods_in(archive.index, times)
                last_ms = periods[-1].last_ms if periods else gaps[0].before_ms
                print_periods(periods, gaps, f"{restore} --at {format_time(last_ms)}", as_json=as_json)

    run(show, ends=ENDS)


async def _list_flushes(archive: Archive, times: TimeRange, printer: EventPrinter) -> str | None:
    """Returns the options of `restore` that undo the last flush."""
    undo = None
    async with aclosing(history.flushes(archive, times)) as flushes:
        async for flush in flushes:
            printer.add([flush])
            undo = _undo_options(flush)
    return undo


def _undo_options(flush: Flush) -> str:
    options = ["--before-flush"] if flush.empties_databases else []
    options += [f"--at {format_time(flush.before_ms)}", *(f"--db {db}:{db}" for db in flush.databases)]
    return " ".join([*options, "--replace" if flush.command == "SWAPDB" else "--skip-existing"])


async def _list_changes(
    archive: Archive, times: TimeRange, printer: EventPrinter, key: bytes, db: int
) -> str | None:
    """Returns the options of `restore` that undo the last change."""
    undo, pattern = None, quoted(os.fsdecode(re.sub(rb"[*?\[\\]", rb"\\\g<0>", key)))
    async with aclosing(history.key_changes(archive, times, key, db)) as batches:
        async for changes in batches:
            printer.add(changes)
            undo = f"--at {format_time(changes[-1].before_ms)} --match {pattern} --db {db}:{db} --replace"
    return undo
