"""`ctl cluster backup`"""

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from ctl.backup.commands.check import AgeLimits, check_folder, check_one, list_folder, show_one
from ctl.backup.commands.options import (
    PERIOD,
    keep_of,
    keep_options,
    max_age_option,
    request_of,
    schedule_of,
    snapshot_options,
    store_options,
)
from ctl.backup.commands.series import BackupLoop, require_exact
from ctl.backup.execute.files import check_new, remove_abandoned
from ctl.backup.execute.schedule import RestoreTest
from ctl.backup.execute.segments.folder import has_archive
from ctl.backup.execute.series import is_folder_of_backups, require_unlocked
from ctl.backup.execute.store import ObjectStore
from ctl.backup.execute.take import BackupRequest, plan_backup, take_backup
from ctl.backup.plan.backup import Manifest
from ctl.backup.plan.series import SavedBackup
from ctl.backup.render import report as show
from ctl.backup.render.page import backup_page
from ctl.core.commands.common import ENDS, Verb, json_option, run, target_options
from ctl.core.commands.report_files import html_option, require_writable, write_pages
from ctl.core.render import json_output
from ctl.core.render.console import say, stdout
from ctl.errors import UsageError
from ctl.roles.commands.successors import replica_comparison

EXAMPLE = "ctl cluster backup /backups --keep-daily 7 --keep-weekly 4 --test-restore"


@click.command(
    "backup", cls=Verb, example=EXAMPLE, usual="--every --keep-daily --test-restore --list --verify"
)
@click.argument("where", metavar="DIR", type=click.Path(path_type=Path))
@snapshot_options
@keep_options
@click.option("--every", type=PERIOD, help="Repeat until Ctrl-C, every 90m, 6h, 1d.")
@max_age_option
@store_options
@click.option("--verify", "verify_only", is_flag=True, help="Only check what is in DIR.")
@click.option("--list", "list_only", is_flag=True, help="Only list the backups in DIR.")
@click.option(
    "--max-lag",
    type=PERIOD,
    help="With --list, fail if the archive of changes is further behind.",
)
@click.option("--dry-run", is_flag=True, help="Show which node would provide what.")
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

    `ctl cluster archive` also keeps the changes between backups, so that any moment can be restored.
    """
    where = Path(where.absolute())
    if options["max_lag"] and not options["list_only"]:
        raise UsageError("--max-lag is for --list", "Add it, or leave --max-lag out.")
    schedule = schedule_of(where, options)
    store, test, every_s = schedule.store, schedule.test, options["every"]
    if options["verify_only"] or options["list_only"]:
        _only_look(where, test, store, options)
        return
    repeats = bool(keep_of(options) or store.store or every_s)
    if not repeats:
        _check_max_age(options)
        check_new(where)
    if options["html"] is not None:
        require_writable([options["html"]])
    ask = replace(request_of(where, options), compare=replica_comparison())
    if options["dry_run"]:
        require_unlocked(where)
        _show_sources(ask, as_json=options["as_json"])
    elif repeats:
        BackupLoop(ask, schedule, every_s, options["html"], options["as_json"]).run()
    else:
        _take_one(ask, test, options["html"], as_json=options["as_json"])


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
