"""`ctl cluster restore --at` and `--before-flush`: their options, and the data that they select."""

import os
import time
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from ctl.backup.commands.options import Decorated, original_names_of, rename_option, store_of
from ctl.backup.execute.archive.history import find_flushes
from ctl.backup.execute.archive.reader import Archive, open_archive
from ctl.backup.execute.rebuild import Rebuilder, ReplayOptions
from ctl.backup.execute.restore.run import RestoreTarget, check_cluster
from ctl.backup.execute.restore.trial import temporary_folder
from ctl.backup.execute.segments.folder import earlier_archives
from ctl.backup.execute.series import read_all
from ctl.backup.plan.archive.moment import blind_spots, combined
from ctl.backup.plan.archive.times import (
    TIME_FORMS,
    format_time,
    parse_time,
    restorable_range,
    starting_point_for,
    understood,
)
from ctl.backup.plan.restore import RestoreSource
from ctl.backup.plan.selection import KeySelection
from ctl.backup.plan.series import other_clusters, passed_over
from ctl.backup.render import report as show
from ctl.backup.render.archive import print_store_only
from ctl.core.commands.common import ENDS, run
from ctl.core.render.console import say
from ctl.errors import CtlError, UsageError
from ctl.local.execute.node_conf import quoted

_OPTIONS = (
    click.option("--at", metavar="TIME", help=f"Restore the data of this moment: {TIME_FORMS}."),
    click.option(
        "--before-flush",
        is_flag=True,
        help="Restore the data just before the latest FLUSHALL or FLUSHDB, or the first one after --at.",
    ),
    click.option(
        "--loadmodule",
        metavar="'PATH [ARG…]'",
        multiple=True,
        help="A Shoal module whose commands are in the archive. Repeatable.",
    ),
    rename_option,
)


def point_in_time_options(function: Decorated) -> Decorated:
    for option in reversed(_OPTIONS):
        function = option(function)
    return function


def is_point_in_time(options: Mapping[str, Any]) -> bool:
    """Whether the options ask for an archive. Raises UsageError."""
    if options["at"] is not None or options["before_flush"]:
        return True
    if options["loadmodule"] or options["rename_command"]:
        raise UsageError("--loadmodule and --rename-command need --at or --before-flush")
    return False


def rebuilt(
    folder: Path, into: RestoreTarget, selection: KeySelection, options: Mapping[str, Any]
) -> RestoreSource:
    """Rebuilds the requested moment, in files that are removed when ctl exits. Raises CtlError."""
    now_ms = time.time_ns() // 1_000_000
    replay = ReplayOptions(
        tuple(map(_module_directive, options["loadmodule"])),
        original_names_of(options),
    )
    scratch = click.get_current_context().with_resource(temporary_folder())

    async def rebuild() -> RestoreSource:
        is_recent = options["before_flush"] or options["at"] in ("latest", "now")
        async with open_archive(folder, store_of(options), now_ms if is_recent else 0) as archive:
            wants_end = options["at"] in (None, "latest")
            has_more = (wants_end or archive.is_store_only) and await archive.has_unindexed_changes()
            if archive.is_store_only:
                print_store_only(folder, archive.catalog, has_unindexed_changes=has_more)
            if wants_end and (has_more or await archive.has_successor()):
                raise _not_latest(archive)
            at_ms = None if options["at"] is None else parse_time(options["at"], now_ms, archive.index)
            if not options["as_json"] and (line := understood("--at", options["at"], now_ms, archive.index)):
                say(line, err=True)
            # Where nothing was flushed, a live cluster's keys were changed or deleted on purpose.
            only_flushed = into.existing != "refuse"
            flush, notes = None, list[str]()
            if options["before_flush"]:
                found = await find_flushes(archive, at_ms, replay.original_names)
                databases = [db for db, _ in selection.databases]
                flush, notes = combined(found, databases, only_flushed=only_flushed)
            time_ms = flush.before_ms if flush else at_ms
            assert time_ms is not None
            point = starting_point_for(archive.index, time_ms, now_ms)
            await check_cluster(into, selection)
            rebuilder = Rebuilder(archive, point, scratch, replay, selection, on_progress)
            if flush is None:
                source = await rebuilder.at(time_ms)
                if is_recent and not archive.is_store_only:
                    backups = read_all(folder)[0]
                    notes = [*passed_over(backups, time_ms), *other_clusters(backups, source.nodes)]
                    notes += earlier_archives(folder)
                return replace(source, notes=(*source.notes, *notes))
            source = await rebuilder.before(flush, now_ms, only_flushed=only_flushed)
            notes += blind_spots(flush, archive.index, at_ms, now_ms)
            return replace(source, notes=(*source.notes, *notes))

    with show.transfer_progress(quiet=options["as_json"]) as on_progress:
        return run(rebuild, ends=ENDS)


def _not_latest(archive: Archive) -> CtlError:
    end = format_time(restorable_range(archive.index)[1])
    remedy = "Try again" if archive.is_store_only else "Give an empty folder to read the store alone"
    return CtlError(
        f"the index ends at {end}, which is not the latest: the store has later changes",
        f"{remedy}, or name a time up to then with --at.",
    )


def _module_directive(text: str) -> str:
    """The temporary node has a working directory of its own. Raises UsageError."""
    path, _, arguments = (text, "", "") if os.path.isfile(text) else text.partition(" ")
    if not os.path.isfile(path):
        raise UsageError(f"the module {path!r} is not a file", "Give its path on this machine.")
    return " ".join([quoted(os.path.abspath(path)), *arguments.splitlines()])
