"""`ctl cluster archive`"""

import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import click
import trio

from ctl.backup.commands.options import (
    PERIOD,
    keep_options,
    max_age_option,
    request_of,
    schedule_of,
    snapshot_options,
    store_options,
)
from ctl.backup.execute.archive.archiver import ArchiveJob, archive
from ctl.backup.execute.archive.writer import STORE_EVERY_S, ArchiveSettings
from ctl.backup.plan.archive.events import Event
from ctl.backup.plan.series import DAY_S
from ctl.backup.render.archiver import event_line
from ctl.core.commands.common import ENDS, Verb, json_option, run, target_options
from ctl.core.execute.connect.fleet import concurrently
from ctl.core.render.console import say
from ctl.errors import UsageError


@click.command(
    "archive",
    cls=Verb,
    example="ctl cluster archive /backups --keep-daily 7 --keep-changes 2d",
    usual="--every --keep-daily --keep-changes --store-with",
)
@click.argument("where", metavar="DIR", type=click.Path(path_type=Path))
@click.option("--every", type=PERIOD, help="Time between backups.  [default: 1d]")
@keep_options
@click.option(
    "--keep-changes", type=PERIOD, help="How far back changes are kept.  [default: to the oldest backup]"
)
@click.option("--store-every", type=PERIOD, help="How often changes are put into the store.  [default: 1m]")
@store_options
@max_age_option
@snapshot_options
@target_options
@json_option
def command(where: Path, **options: Any) -> None:
    """Archive every change, to restore any moment.

    ctl runs until it is stopped. It adds a backup to DIR every day (or --every), and archives all changes
    in between.

    `ctl cluster history DIR` lists the restorable times, and `ctl cluster restore DIR --at TIME` restores
    one. `ctl cluster backup DIR` with --list or --verify checks the archive.
    """
    where = where.absolute()
    schedule = schedule_of(where, options)
    if options["store_every"] and not options["store_with"]:
        raise UsageError("--store-every needs a store", "Give --store-with COMMAND.")
    settings = ArchiveSettings(options["keep_changes"], options["store_every"] or STORE_EVERY_S)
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
