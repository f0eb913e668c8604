"""`ctl cluster verify`"""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from ctl.backup.commands.selection import selection_of
from ctl.backup.plan.backup import TransferProgress
from ctl.backup.render.report import transfer_progress
from ctl.core.commands.common import ENDS, Verb, json_option, run, target, target_options
from ctl.core.commands.durations import Duration
from ctl.core.render import json_output
from ctl.core.render.console import say
from ctl.errors import EXIT_FAILED, UsageError
from ctl.sources.commands import (
    is_path,
    source_address,
    source_credentials,
    source_options,
    without_url,
)
from ctl.verify.execute.files import verify_path
from ctl.verify.execute.run import VerifyOptions, verify_replicas, verify_server
from ctl.verify.plan import VerifyReport
from ctl.verify.render import report_document, report_lines

WAIT = Duration(0.1, 86_400)


@click.command(
    "verify",
    cls=Verb,
    example="ctl cluster verify 10.0.0.9:6379",
    usual="--source-password --match --ignore-extra",
)
@click.argument("source", metavar="[HOST:PORT|FILE|FOLDER]", required=False)
@source_options
@click.option("--ignore-extra", is_flag=True, help="Accept what only the cluster has.")
@click.option(
    "--ttl-tolerance",
    default=0,
    type=Duration(0, 10**8, whole=True),
    help="Accept expiry times that differ by this much.",
)
@click.option(
    "--pause",
    type=WAIT,
    help="Pause the source's writes for at most this long, to compare keys that keep changing.",
)
@click.option("--timeout", default="60s", type=WAIT, show_default=True, help="How long to wait for a node.")
@target_options
@json_option
def command(source: str | None, as_json: bool, **options: Any) -> None:
    """Compare the data with a source, or with the replicas.

    The source is a server, any node of another cluster, a backup, or a file that `import` takes. Keys,
    values, TTLs, consumer groups, functions and search indexes are compared, while clients may keep writing.
    The exit status is 1 unless everything was found equal.

    Without a source, each replica is compared with its primary, and --db N means N:N.
    """
    if source is None:  # a replica has each database under its primary's number
        options["db"] = [db if ":" in db or not db.isdecimal() else f"{db}:{db}" for db in options["db"]]
    else:
        source, options = without_url(source, options)
    selection = selection_of(options)
    if source is None and any(one != other for one, other in selection.databases):
        raise UsageError("--db cannot map databases without a source", "Give --db N.")
    cluster = target(options["addr"], options["directory"], options["user"], options["password"])
    job = VerifyOptions(
        cluster.seeds,
        cluster.credentials,
        selection,
        options["ignore_extra"],
        timeout_s=options["timeout"],
        pause_s=options["pause"],
        ttl_tolerance_ms=1000 * options["ttl_tolerance"],
        file_format=options["file_format"],
    )

    async def verify(on_progress: Callable[[TransferProgress], None]) -> VerifyReport:
        if source is None:
            return await verify_replicas(job, on_progress)
        if is_path(source):
            return await verify_path(job, Path(source), on_progress)
        return await verify_server(job, source_address(source), source_credentials(options), on_progress)

    with transfer_progress(quiet=as_json) as on_progress:
        report = run(lambda: verify(on_progress), ends=ENDS)
    if report.differences:
        report.notes += [
            f"The source's database {db} was compared with the cluster's 0. To compare it with the cluster's "
            f"{db}, as after `restore --db {db}`, give --db {db}:{db}."
            for db in options["db"]
            if db.isdecimal() and int(db)
        ]
    report.unread += report.evicted
    say(json_output.text(report_document(report)) if as_json else "\n".join(report_lines(report)))
    if report.undecided and not as_json:
        option = "a longer --pause" if job.pause_s else "--pause 1"
        say(f"To compare keys that keep changing, give {option}. Writes wait meanwhile.", err=True)
    if not report.is_equal:
        click.get_current_context().exit(EXIT_FAILED)
