"""`ctl cluster backup`"""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import click
import trio

from ctl.backup.commands.check import AgeLimits, check_folder, check_one, list_folder, show_one
from ctl.backup.commands.options import (
    archive_options,
    archive_settings_of,
    keep_of,
    keep_options,
    seconds,
    store_of,
    store_options,
)
from ctl.backup.commands.series import BackupLoop, require_exact
from ctl.backup.execute.archive.archiver import ArchiveJob, archive
from ctl.backup.execute.files import check_new, remove_abandoned
from ctl.backup.execute.schedule import RestoreTest, Schedule
from ctl.backup.execute.segments.folder import has_archive
from ctl.backup.execute.series import is_folder_of_backups, require_unlocked
from ctl.backup.execute.store import ObjectStore
from ctl.backup.execute.take import BackupRequest, plan_backup, take_backup
from ctl.backup.plan.archive.events import Event
from ctl.backup.plan.backup import Manifest
from ctl.backup.plan.series import DAY_S, SavedBackup
from ctl.backup.render import report as show
from ctl.backup.render.archiver import event_line
from ctl.backup.render.page import backup_page
from ctl.commands.common import ENDS, Verb, json_option, run, target, target_options
from ctl.commands.report_files import html_option, require_writable, write_pages
from ctl.commands.successors import replica_comparison
from ctl.errors import UsageError
from ctl.execute.fleet import concurrently
from ctl.execute.local.cluster import server_command
from ctl.render import json_output
from ctl.render.console import say, stdout

DAILY_S = 26 * 3600.0
"""One day, plus some time for the backup itself."""
EXAMPLE = "ctl cluster backup /backups --keep-daily 7 --keep-weekly 4 --test-restore"


@click.command("backup", cls=Verb, example=EXAMPLE)
@click.argument("where", metavar="DIR", type=click.Path(path_type=Path))
@click.option("--from-replicas", is_flag=True, help="Read the data from replicas, not primaries.")
@click.option("--test-restore", is_flag=True, help="Restore it into temporary nodes, and compare.")
@click.option("--server", metavar="CMD", help="Server program for --test-restore.  [default: Shoal]")
@click.option("--follow", is_flag=True, help="Keep archiving every change, for `restore --at`.")
@keep_options
@click.option("--every", type=seconds, metavar="TIME", help="Repeat until Ctrl-C, every 90m, 6h, 1d.")
@click.option(
    "--max-age",
    type=seconds,
    metavar="TIME",
    help="Maximum age of the last good backup, for --list, `status` and metrics.  "
    "[default: twice --every, or 26h]",
)
@store_options
@archive_options
@click.option("--verify", "verify_only", is_flag=True, help="Only check what is in DIR.")
@click.option("--list", "list_only", is_flag=True, help="Only list the backups in DIR.")
@click.option(
    "--max-lag",
    type=seconds,
    metavar="TIME",
    help="With --list, fail if the archive of changes is further behind.",
)
@click.option("--ignore-maxmemory", is_flag=True, help="Go on even if a node may evict keys for the sync.")
@click.option("--dry-run", is_flag=True, help="Show which node would provide what.")
@click.option(
    "--timeout",
    default=60.0,
    type=click.FloatRange(0.1),
    show_default=True,
    help="Seconds to wait for a silent node.",
)
@html_option
@target_options
@json_option
def command(where: Path, **options: Any) -> None:
    """Back up all shards at once into one directory.

    DIR gets an RDB file for each shard, and a manifest with slots, offsets and checksums. It appears only
    when the backup is complete. ctl requests each snapshot as a replica would, and writes nothing to the
    nodes. If slots move meanwhile, the backup is aborted. `ctl cluster restore DIR` restores it into any
    cluster.

    With --keep-…, --every or --store-with, DIR is a folder with a series of backups, each named
    by its time. Old ones are removed only after a new one has succeeded.

    With --follow, ctl runs until it is stopped. It adds a backup to the series every day (or --every), and
    archives all changes in between, so that `ctl cluster restore DIR --at TIME` can restore any moment.
    """
    where = Path(where.absolute())
    keep, store, settings = keep_of(options), store_of(options), archive_settings_of(options)
    test = RestoreTest(server_command(options["server"]), store) if options["test_restore"] else None
    if options["server"] and test is None:
        raise UsageError("--server is for --test-restore", "Add it, or leave --server out.")
    if options["max_lag"] and not options["list_only"]:
        raise UsageError("--max-lag is for --list", "Add it, or leave --max-lag out.")
    every_s = options["every"]
    max_age_s = options["max_age"] or (2 * every_s if every_s else DAILY_S)
    schedule = Schedule(where, keep, store, test, max_age_s, settings.keep_changes_s)
    if options["follow"]:
        _follow(ArchiveJob(partial(_request, where, options), schedule, every_s or DAY_S, settings), options)
        return
    if options["verify_only"] or options["list_only"]:
        _only_look(where, test, store, options)
        return
    repeats = bool(keep or store.store or options["every"])
    if not repeats:
        _check_max_age(options)
        check_new(where)
    if options["html"] is not None:
        require_writable([options["html"]])
    ask = replace(_request(where, options), compare=replica_comparison())
    if options["dry_run"]:
        require_unlocked(where)
        _show_sources(ask, as_json=options["as_json"])
    elif repeats:
        BackupLoop(ask, schedule, every_s, options["html"], options["as_json"]).run()
    else:
        _take_one(ask, test, options["html"], as_json=options["as_json"])


def _request(where: Path, options: Mapping[str, Any]) -> BackupRequest:
    cluster = target(options["addr"], options["directory"], options["user"], options["password"])
    return BackupRequest(
        cluster.seeds,
        cluster.credentials,
        where,
        options["from_replicas"],
        options["timeout"],
        ignore_maxmemory=options["ignore_maxmemory"],
    )


def _follow(job: ArchiveJob, options: Mapping[str, Any]) -> None:
    others = {"verify_only": "--verify", "list_only": "--list", "dry_run": "--dry-run", "html": "--html"}
    for name, option in others.items():
        if options[name]:
            raise UsageError(f"{option} cannot be combined with --follow", "Leave one of them out.")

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


def _only_look(where: Path, test: RestoreTest | None, store: ObjectStore, options: Mapping[str, Any]) -> None:
    """--verify and --list."""
    as_json, option = options["as_json"], "--list" if options["list_only"] else "--verify"
    if options["from_replicas"] or options["dry_run"] or options["every"] or keep_of(options):
        raise UsageError(f"{option} does not take a backup", "Leave out the options for taking one.")
    lists = not options["verify_only"] and test is None
    html, is_folder = options["html"], lists or is_folder_of_backups(where) or has_archive(where)
    if html is not None and is_folder:
        raise UsageError("--html shows one backup", f"Name it: ctl cluster backup --verify {where}/NAME")
    if html is not None:
        require_writable([html])
    limits = AgeLimits(options["max_age"], options["max_lag"])
    if lists:
        list_folder(where, limits, as_json=as_json)
    elif is_folder:
        check_folder(where, store, test, limits, as_json=as_json)
    else:
        _check_max_age(options)
        _write_page(html, check_one(where, store, test, as_json=as_json), where, as_json=as_json)


def _check_max_age(options: Mapping[str, Any]) -> None:
    """Rejects --max-age where it would have no effect. Raises UsageError."""
    if options["max_age"]:
        raise UsageError("--max-age is for a folder of backups", "Add --keep-daily N, or leave it out.")


def _write_page(html: Path | None, manifest: Manifest, where: Path, *, as_json: bool) -> None:
    if html is not None:
        write_pages({html: backup_page(manifest, where)}, quiet=as_json)


def _show_sources(ask: BackupRequest, *, as_json: bool) -> None:
    sources = run(lambda: plan_backup(ask))
    if as_json:
        say(json_output.text(show.sources_document(sources, ask.directory)))
    else:
        show.print_sources(stdout(), sources, ask.directory)


def _take_one(ask: BackupRequest, test: RestoreTest | None, html: Path | None, *, as_json: bool) -> None:
    where, compared = ask.directory, None
    for path in remove_abandoned(where.parent):
        say(f"ctl: removed {path}, left over from a backup that was killed", err=True)
    with show.transfer_progress(quiet=as_json) as on_progress:
        manifest = run(lambda: take_backup(ask, on_progress), ends=ENDS)
        if test is not None:
            taken = SavedBackup(where.name, manifest)
            _, compared = run(lambda: test.run(where.parent, taken, on_progress), ends=ENDS)
    show_one(manifest, where, {"done": True}, compared, as_json=as_json)
    _write_page(html, manifest, where, as_json=as_json)
    require_exact(manifest, as_json=as_json)
