"""`ctl cluster restore`"""

import dataclasses
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any, Literal

import click

from ctl.backup.commands.check import check, files_of
from ctl.backup.commands.options import fetch_option, store_of
from ctl.backup.commands.point_in_time import is_point_in_time, point_in_time_options, rebuilt
from ctl.backup.commands.selection import selection_of, selection_options
from ctl.backup.execute.restore.dry_run import Prediction, predict_restore
from ctl.backup.execute.restore.run import RestoreTarget, look_at, restore, with_selection
from ctl.backup.execute.segments.folder import earlier_archives
from ctl.backup.execute.series import is_folder_of_backups, read_all
from ctl.backup.execute.store import ObjectStore
from ctl.backup.plan.archive.index import CHANGES
from ctl.backup.plan.backup import TransferProgress
from ctl.backup.plan.restore import Existing, RestorePlan, RestoreResult, RestoreSource, backup_source
from ctl.backup.plan.selection import EVERYTHING
from ctl.backup.plan.series import choose_for_restore
from ctl.backup.render import report as show
from ctl.core.commands.common import (
    ENDS,
    Verb,
    confirm,
    json_option,
    maxmemory_option,
    run,
    target,
    target_options,
    yes_option,
)
from ctl.core.render import json_output
from ctl.core.render.console import say, stderr, stdout
from ctl.core.render.formatting import plural
from ctl.core.render.terminal import warn
from ctl.errors import EXIT_FAILED, CtlError, UsageError
from ctl.slots.plan.capacity import EVICTS
from ctl.text import count


@click.command(
    "restore",
    cls=Verb,
    example="ctl cluster restore ../backup-1 --replace",
    usual="--at --before-flush --match --replace --skip-existing --dry-run",
)
@click.argument("where", metavar="DIR", type=click.Path(path_type=Path))
@point_in_time_options
@selection_options(keeps_number=True)
@click.option("--replace", is_flag=True, help="Replace existing keys.")
@click.option("--skip-existing", is_flag=True, help="Keep existing keys.")
@click.option("--users-and-settings", is_flag=True, help="Also restore ACL users and shared settings.")
@click.option("--dry-run", is_flag=True, help="Only check the backup and the cluster.")
@maxmemory_option
@fetch_option
@target_options
@yes_option
@json_option
def command(where: Path, replace: bool, skip_existing: bool, dry_run: bool, **options: Any) -> None:
    """Restore a backup into a cluster of any shape.

    DIR is a backup, or a folder of them: then the latest good one is restored. --at and --before-flush need
    the folder of `ctl cluster archive`. Everything is checked before the first key is written.

    The cluster has to be empty unless --replace or --skip-existing says which values to keep; a pattern
    implies --skip-existing. No key is deleted.
    """
    as_json, selection = options["as_json"], selection_of(options, keeps_number=True)
    existing = existing_of(replace=replace, skip=skip_existing or (selection.filters_keys and not replace))
    cluster = target(options["addr"], options["directory"], options["user"], options["password"])
    into = RestoreTarget(cluster.seeds, cluster.credentials, existing, options["ignore_maxmemory"])
    into = dataclasses.replace(into, takes_settings=options["users_and_settings"])
    if is_point_in_time(options):
        source = rebuilt(where.absolute(), into, selection, options)
    else:
        source = _checked_backup(where.absolute(), store_of(options), as_json=as_json)
    if selection != EVERYTHING:
        with show.transfer_progress(quiet=as_json) as on_progress:
            source = run(lambda: with_selection(source, selection, on_progress), ends=ENDS)
    plan = run(lambda: look_at(into, source, selection))
    if dry_run:
        predict = partial(predict_restore, into, source, selection)
        show_dry_run(plan, predict, "restore", as_json=as_json, undoes_flush=options["before_flush"])
        return
    wanted(plan, dry_run=False, yes=options["yes"], as_json=as_json)
    with show.transfer_progress(quiet=as_json) as on_progress:
        outcome = run(lambda: restore(into, source, on_progress, selection, plan.settings), ends=ENDS)
    if as_json:  # the plan was not shown
        outcome.notes += plan.risks
    if options["before_flush"]:
        outcome.notes += show.written_again(outcome)
    finish(outcome, as_json=as_json)


def _checked_backup(where: Path, store: ObjectStore, *, as_json: bool) -> RestoreSource:
    backup, notes = chosen(where)
    directory = click.get_current_context().with_resource(files_of(backup, store))
    if directory != backup:
        say(f"ctl: fetched {backup.name} from the store", err=True)
    source = backup_source(directory, check(directory, as_json=as_json))
    if (where / CHANGES).is_dir():
        notes.append(
            "The folder also has an archive of changes. To include them, add --at TIME or --at latest."
        )
    return dataclasses.replace(source, notes=(*source.notes, *notes, *earlier_archives(where)))


def chosen(where: Path) -> tuple[Path, list[str]]:
    """`where`, or the backup to restore from that folder, with notes on the choice. Raises CtlError."""
    if not is_folder_of_backups(where):
        return where, []
    backups, damaged = read_all(where)
    taken, notes = choose_for_restore(where, backups)
    return where / taken.name, [*notes, *(f"Damaged, and passed over: {each}." for each in damaged)]


def wanted(plan: RestorePlan, *, dry_run: bool, yes: bool, as_json: bool) -> bool:
    """Shows the plan and asks for confirmation; False for a dry run. Raises what `confirm` raises."""
    if dry_run and as_json:
        say(json_output.text(show.restore_document(plan)))
    elif dry_run or not as_json:
        show.print_restore(stdout() if dry_run else stderr(), plan)
    if not dry_run:
        confirm("Do this?", yes=yes, as_json=as_json)
    return not dry_run


def show_dry_run(
    plan: RestorePlan,
    predict: Callable[[Callable[[TransferProgress], None]], Awaitable[Prediction]],
    verb: Literal["import", "restore"],
    *,
    as_json: bool,
    undoes_flush: bool = False,
) -> None:
    """Shows the plan, and fails if the run would leave something out."""
    if not as_json:
        show.print_restore(stdout(), plan)
    with show.transfer_progress(quiet=as_json) as on_progress:
        prediction = run(lambda: predict(on_progress), ends=ENDS)
    outcome = prediction.outcome
    if any(EVICTS in risk for risk in plan.risks):
        prediction.warnings = [text for text in prediction.warnings if EVICTS not in text]
    if undoes_flush:
        prediction.warnings += show.written_again(outcome)
    lines = [*map(str.strip, show.left_out_lines(outcome)), *filter(None, [outcome.torn])]
    lines += [f"keys that do not fit: {text}" for text in prediction.shortages]
    if as_json:
        plan = dataclasses.replace(plan, risks=(*plan.risks, *prediction.warnings))
        document = show.restore_document(plan) | show.existing_document(outcome)
        say(json_output.text({**document, "left_out": [*lines]}))
        click.get_current_context().exit(EXIT_FAILED if lines else 0)
    for warning in prediction.warnings:
        warn(stdout(), warning)
    if lines:
        say("would not be written:", err=True)
        for line in lines:
            say(f"  {line}", err=True)
        hint = prediction.remedy or show.left_out(outcome)[1]
        raise CtlError(f"the {verb} would be incomplete", hint)
    done = "imported" if verb == "import" else "restored"
    say(f"{count(outcome.restored, 'key')} can be {done}; nothing was changed")


def existing_of(*, replace: bool, skip: bool) -> Existing:
    """Returns the policy for existing keys that the two options select. Raises UsageError if both are set."""
    if replace and skip:
        raise UsageError("--replace and --skip-existing are mutually exclusive", "Give only one of them.")
    return "replace" if replace else "skip" if skip else "refuse"


def finish(outcome: RestoreResult, *, as_json: bool) -> None:
    """Shows the outcome. Fails if anything was not written to the cluster."""
    outcome.notes += [
        f"Not imported: {plural(number, noun)} in database {db}."
        for (db, noun), number in sorted(outcome.others.items())
    ]
    if as_json:
        say(json_output.text(show.outcome_document(outcome)))
    else:
        show.print_outcome(stdout(), outcome)
    if outcome.is_complete:
        return
    if as_json:
        click.get_current_context().exit(EXIT_FAILED)
    if lines := show.left_out_lines(outcome):
        say("not written:", err=True)
    for line in lines:
        say(line, err=True)
    raise CtlError(*show.left_out(outcome))
