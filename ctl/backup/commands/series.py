"""`ctl cluster backup` with --keep-…, --every or --store-with: a series of backups in one folder."""

from __future__ import annotations

import time
from dataclasses import dataclass
from pathlib import Path

import trio

from ctl.backup.execute.schedule import Schedule, add_backup
from ctl.backup.execute.series import read_all
from ctl.backup.execute.take import BackupRequest
from ctl.backup.render import report as show
from ctl.backup.render.page import backup_page
from ctl.commands.common import ENDS, run
from ctl.commands.report_files import write_pages
from ctl.errors import CtlError, UsageError
from ctl.render.console import say, stdout
from ctl.text import json_text, span

RETRY_S = 600.0


@dataclass(frozen=True, slots=True)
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
            self._once()
            return
        wait_s = self._due_in_s(self.every_s)
        while True:
            if wait_s and not self._wait(wait_s):
                return
            try:
                self._once()
                wait_s = self._due_in_s(self.every_s)
            except UsageError:
                raise
            except CtlError as error:
                self._report_failure(error)
                wait_s = min(self.every_s, RETRY_S)

    def _due_in_s(self, every_s: float) -> float:
        """Seconds until the next backup: at most `every_s`, even if the clock is wrong. They count from the
        folder's latest backup, so a restart neither adds nor skips one.
        """
        if not self.schedule.folder.is_dir():
            return 0.0
        last = max(read_all(self.schedule.folder)[0], key=lambda each: each.manifest.number, default=None)
        if last is None or not last.manifest.number:
            return 0.0
        return min(every_s, max(0.0, last.manifest.started_ms / 1000 + every_s - time.time()))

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

    def _once(self) -> None:
        with show.transfer_progress(quiet=self.as_json) as on_progress:
            added = run(lambda: add_backup(self.ask, self.schedule, on_progress), ends=ENDS)
        if self.as_json:
            say(json_text(show.added_document(added, self.schedule.folder)))
        else:
            show.print_added(stdout(), added, self.schedule.folder)
        if self.html is not None:
            page = backup_page(added.manifest, self.schedule.folder / added.name)
            write_pages({self.html: page}, quiet=self.as_json)

    def _report_failure(self, error: CtlError) -> None:
        if self.as_json:
            say(json_text({"error": error.text, "hint": error.hint or None, "status": error.status}))
        else:
            say(f"ctl: {error.text}\n     {error.hint}".rstrip(), err=True)
