"""`ctl cluster archive`"""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import click
import trio

from ctl.backup.commands.options import (
    PERIOD,
    archive_options,
    archive_settings_of,
    keep_options,
    max_age_option,
    request_of,
    schedule_of,
    snapshot_options,
    store_options,
)
from ctl.backup.execute.archive.archiver import ArchiveJob, archive
from ctl.backup.plan.archive.events import Event
from ctl.backup.plan.series import DAY_S
from ctl.backup.render.archiver import event_line
from ctl.core.commands.common import ENDS, Verb, json_option, run, target_options
from ctl.core.execute.connect.fleet import concurrently
from ctl.core.render.console import say


@click.command("archive", cls=Verb, example="ctl cluster archive /backups --keep-daily 7 --keep-changes 2d")
@click.argument("where", metavar="DIR", type=click.Path(path_type=Path))
@click.option("--every", type=PERIOD, help="Time between backups.  [default: 1d]")
@keep_options
@archive_options()
@store_options
@max_age_option
@snapshot_options
@target_options
@json_option
def command(where: Path, **options: Any) -> None:
    """Archive every change, to restore any moment.

    ctl runs until it is stopped. It adds a backup to DIR every day (or --every), and archives all changes
    in between. `backup --follow` does the same.

    `ctl cluster history DIR` lists the restorable times, and `ctl cluster restore DIR --at TIME` restores
    one. `ctl cluster backup DIR` with --list or --verify checks the archive.
    """
    archive_until_stopped(where.absolute(), options)


def archive_until_stopped(where: Path, options: Mapping[str, Any]) -> None:
    """Returns after a signal. Raises CtlError."""
    schedule, settings = schedule_of(where, options), archive_settings_of(options)
    job = ArchiveJob(partial(request_of, where, options), schedule, options["every"] or DAY_S, settings)

    def log(event: Event) -> None:
        say(event_line(event, round(time.time() * 1000), job.schedule.folder, as_json=options["as_json"]))

    stop = trio.Event()

    async def work() -> None:
        with trio.CancelScope(shield=True):
            await archive(job, log, stop)

    async def stop_on_signal() -> None:
        try:
            await trio.sleep_forever()
        finally:
            stop.set()

    with suppress(KeyboardInterrupt):  # a signal is the normal way to end
        run(lambda: concurrently([work, stop_on_signal]), ends=ENDS)
