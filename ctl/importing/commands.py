"""`ctl cluster import`"""

import sys
import tempfile
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import click

from ctl.backup.commands.restore import existing_of, finish, show_dry_run, wanted
from ctl.backup.commands.selection import selection_of
from ctl.backup.execute.restore.run import RestoreTarget
from ctl.backup.render import report as show
from ctl.core.commands.common import (
    ENDS,
    Verb,
    is_typed,
    json_option,
    maxmemory_option,
    run,
    target,
    target_options,
    yes_option,
)
from ctl.core.commands.durations import Duration
from ctl.core.render import json_output
from ctl.core.render.console import say
from ctl.errors import UsageError
from ctl.importing.execute.cutover import reopen
from ctl.importing.execute.dry_run import predict
from ctl.importing.execute.files import import_files
from ctl.importing.execute.live import LiveImport
from ctl.importing.execute.preconditions import inspect_target
from ctl.importing.execute.run import ImportOptions, inspect_server, require_same_server, run_import
from ctl.importing.plan import Mode, plan_reopening
from ctl.pin import Pin
from ctl.sources.commands import (
    is_path,
    source_address,
    source_credentials,
    source_options,
    without_url,
)
from ctl.sources.execute.files import ReplayOptions, files_of, inspect_files
from ctl.sources.execute.hints import at_source
from ctl.sources.plan.formats import FileFormat
from ctl.sources.plan.origin import DataSource
from ctl.verify.execute.content import content_of

COPYING = (
    "live", "cutover", "scan", "db", "match", "exclude", "users", "replace", "skip_existing", "leftovers",
)  # fmt: skip


@click.command(
    "import",
    cls=Verb,
    example="ctl cluster import 10.0.0.9:6379 --cutover",
    usual="--live --cutover --source-password --match --replace --skip-existing --dry-run",
)
@click.argument("source", metavar="HOST:PORT|FILE|FOLDER")
@source_options
@click.option(
    "--users", is_flag=True, help="Copy the ACL users too, except default; their rules follow --db."
)
@click.option("--replace", is_flag=True, help="Replace existing keys; resume a live import.")
@click.option(
    "--leftovers",
    type=click.Choice(["keep", "remove"]),
    help="When resuming: what to do with imported keys and definitions that the source no longer has.",
)
@click.option("--skip-existing", is_flag=True, help="Keep existing keys.")
@click.option("--live", is_flag=True, help="Keep following the source's writes until Ctrl-C.")
@click.option(
    "--cutover",
    is_flag=True,
    help="Like --live until the cluster is verified; then make the source refuse writes.",
)
@click.option(
    "--pause",
    default="30s",
    type=Duration(0.1),
    show_default=True,
    help="With --cutover: longest pause of the source's writes.",
)
@click.option("--reopen", is_flag=True, help="Let a source accept writes again after --cutover.")
@click.option(
    "--scan",
    is_flag=True,
    help="Use SCAN, DUMP and keyspace notifications, for a server that does not allow replication.",
)
@click.option(
    "--timeout",
    default="60s",
    type=Duration(0.1),
    show_default=True,
    help="How long to wait for a silent source.",
)
@click.option("--dry-run", is_flag=True, help="Only read the source, and report what would fail.")
@maxmemory_option
@target_options
@yes_option
@json_option
def command(source: str, dry_run: bool, **options: Any) -> None:
    """Import keys from a server, a cluster or a file.

    HOST:PORT, or a URL, is a standalone server or any node of another cluster. FILE is an RDB file, an
    append-only file, its manifest, or commands as for `redis-cli --pipe`; FOLDER contains an append-only
    file. Keys are copied, so the source keeps them. Keys that exist in both are listed and not touched,
    unless --replace or --skip-existing is given.
    """
    as_json = options["as_json"]
    source, options = without_url(source, options)
    if is_typed("pause") and not options["cutover"]:
        raise UsageError("--pause is for --cutover", "Add it, or leave --pause out.")
    if options["reopen"]:
        _reopen(source, dry_run=dry_run, options=options)
        return
    order = _order(options)
    origin = _origin(source, order, options["file_format"], as_json=as_json)
    plan = run(lambda: inspect_target(order, origin))
    if dry_run:
        show_dry_run(plan, partial(predict, order, origin), "import", as_json=as_json)
        return
    wanted(plan, dry_run=False, yes=options["yes"], as_json=as_json)
    if not options["yes"]:
        with at_source(order.credentials):
            run(lambda: require_same_server(order, origin))
    with show.transfer_progress(quiet=as_json) as on_progress:
        if order.follows:
            outcome = run(LiveImport(order, origin, on_progress, _notice).run, ends=ENDS)
        else:
            carry = run_import if origin.contents is None else import_files
            outcome = run(lambda: carry(order, origin, on_progress), ends=ENDS)
    finish(outcome, as_json=as_json)


def _notice(text: str) -> None:
    with suppress(OSError):  # the terminal may be gone
        print(f"ctl: {text}", file=sys.stderr)  # click.echo would write into the line of the progress display


def _reopen(source: str, *, dry_run: bool, options: dict[str, Any]) -> None:
    """Makes the source accept writes again.

    Raises CtlError, or UsageError if an option for copying is given.
    """
    if given := [name for name in COPYING if is_typed(name)]:
        raise UsageError(f"--reopen copies nothing, so --{given[0].replace('_', '-')} makes no sense with it")
    as_json = options["as_json"]
    known = source_credentials(options)
    node, pin = source_address(source), Pin()
    if dry_run or not options["yes"]:
        with at_source(known):
            run(lambda: reopen(known, node, pin, dry_run=True))
    if not wanted(plan_reopening(str(node)), dry_run=dry_run, yes=options["yes"], as_json=as_json):
        return
    with at_source(known):
        nodes = run(lambda: reopen(known, node, pin), ends=ENDS)
    if as_json:
        say(json_output.text({"done": True, "take_writes": [str(node) for node in nodes]}))
    else:
        say(f"{node} accepts writes again")


def _order(options: dict[str, Any]) -> ImportOptions:
    """Reads the import's options. Raises UsageError for options that do not go together."""
    existing = existing_of(replace=options["replace"], skip=options["skip_existing"])
    live = options["live"] or options["cutover"]
    if live and existing == "skip":
        raise UsageError(
            "--skip-existing cannot follow writes: they would change the keys that were skipped",
            "Give --replace instead, or leave the option out.",
        )
    if options["leftovers"] and not (live and existing == "replace"):
        raise UsageError(
            "--leftovers is for resuming a live import", "Add --replace, and --live or --cutover."
        )
    mode: Mode = "cutover" if options["cutover"] else "live" if live else "copy"
    if options["scan"]:
        mode = "scan cutover" if options["cutover"] else "scan live" if live else "scan"
    cluster = target(options["addr"], options["directory"], options["user"], options["password"])
    return ImportOptions(
        RestoreTarget(cluster.seeds, cluster.credentials, existing, options["ignore_maxmemory"]),
        source_credentials(options),
        mode,
        selection_of(options),
        timeout_s=options["timeout"],
        pause_s=options["pause"],
        users=options["users"],
        leftovers=options["leftovers"],
        local=cluster.local,
    )


def _origin(
    source: str, order: ImportOptions, file_format: FileFormat | None, *, as_json: bool
) -> DataSource:
    """Treats `source` as a file or folder if one exists, otherwise as a server. Raises CtlError."""
    if not is_path(source):
        node = source_address(source)
        with at_source(order.credentials):
            return run(lambda: inspect_server(order, node))
    if order.mode != "copy":
        raise UsageError("a file cannot be followed or scanned", "Leave --live, --cutover and --scan out.")
    if order.users:
        raise UsageError("a file has no ACL users", "Leave --users out, or import from the server.")
    files = files_of(Path(source))
    scratch = Path(
        click.get_current_context().with_resource(tempfile.TemporaryDirectory(prefix="shoal-import-"))
    )
    with show.transfer_progress(quiet=as_json) as on_progress:
        replay = ReplayOptions(order.into.seeds, order.into.credentials, file_format, content_of)
        return run(
            lambda: inspect_files(source, files, order.selection, scratch, on_progress, replay), ends=ENDS
        )
