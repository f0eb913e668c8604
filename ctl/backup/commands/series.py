"""`ctl cluster backup` with --keep-…, --every or --store-with: a series of backups in one folder."""

from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import click
import trio

from ctl.backup.execute.schedule import RETRY_S, Schedule, add_backup, due_in_s, retry_upload
from ctl.backup.execute.take import BackupRequest
from ctl.backup.plan.backup import UNELECTED, Manifest
from ctl.backup.render import report as show
from ctl.backup.render.page import backup_page
from ctl.core.commands.common import ENDS, run
from ctl.core.commands.report_files import write_pages
from ctl.core.plan.evictions import EVICTED
from ctl.core.render.console import say, stdout
from ctl.errors import EXIT_FAILED, CtlError, UsageError
from ctl.pin import OtherClusterError
from ctl.snapshot import pinned
from ctl.text import json_text, span


def require_exact(manifest: Manifest, *, as_json: bool) -> None:
    """Fails, after the backup has been shown with its notes, if it is inexact."""
    if not manifest.is_inexact:
        return
    if as_json:
        click.get_current_context().exit(EXIT_FAILED)
    lacks_writes = any(note.startswith(UNELECTED) or note.endswith(EVICTED) for note in manifest.notes)
    risk = "lack confirmed writes" if lacks_writes else "hold part of a transaction across shards"
    raise CtlError(
        f"the backup may {risk}",
        "It is kept, and can be restored. Its notes say why; take another once that is over.",
    )


@dataclass(slots=True)
class BackupLoop:
    """Takes one backup, or one every `every_s` seconds until Ctrl-C."""

    ask: BackupRequest
    schedule: Schedule
    every_s: float | None
    html: Path | None
    as_json: bool

    def run(self) -> None:
        """Takes the backups.

        Raises CtlError, or KeyboardInterrupt. An interrupt between backups just returns.
        """
        if self.every_s is None:
            require_exact(self._once(), as_json=self.as_json)
            return
        wait_s, is_retry = due_in_s(self.schedule.folder, self.every_s), False
        while True:
            if wait_s and not self._wait(wait_s):
                return
            try:
                if is_retry:
                    run(partial(retry_upload, self.schedule, self.every_s), ends=ENDS)
                self._once()
                wait_s, is_retry = due_in_s(self.schedule.folder, self.every_s), False
            except OtherClusterError as error:
                # All members may have been replaced since the last backup, so the backups must not end.
                say(f"warning: {error.text}; the next backups are of that cluster", err=True)
                self.ask, wait_s = replace(self.ask, seeds=pinned(self.ask.seeds)), 0
            except UsageError:
                raise
            except CtlError as error:
                self._report_failure(error)
                wait_s, is_retry = min(self.every_s, RETRY_S), True

    def _wait(self, seconds: float) -> bool:
        """Returns False if a signal interrupted the wait."""

        async def sleep() -> None:
            if not self.as_json:
                say(f"next backup in {span(seconds)}")
            await trio.sleep(seconds)

        try:
            run(sleep, ends=ENDS)
        except KeyboardInterrupt:
            return False
        return True

    def _once(self) -> Manifest:
        with show.transfer_progress(quiet=self.as_json) as on_progress:
            added = run(lambda: add_backup(self.ask, self.schedule, on_progress), ends=ENDS)
        if self.as_json:
            say(json_text(show.added_document(added, self.schedule.folder)))
        else:
            show.print_added(stdout(), added, self.schedule.folder)
        if self.html is not None:
            page = backup_page(added.manifest, self.schedule.folder / added.name)
            write_pages({self.html: page}, quiet=self.as_json)
        return added.manifest

    def _report_failure(self, error: CtlError) -> None:
        if self.as_json:
            say(json_text({"error": error.text, "hint": error.hint or None, "status": error.status}))
        else:
            say(f"ctl: {error.text}\n     {error.hint}".rstrip(), err=True)
