"""`ctl cluster import`"""

from __future__ import annotations

import os
from functools import partial
from pathlib import Path
from typing import Any

import click

from ctl.commands.addresses import address
from ctl.commands.common import (
    ENDS,
    Verb,
    is_typed,
    json_option,
    maxmemory_option,
    option_or_url,
    run,
    target,
    target_options,
    tls_options,
    yes_option,
)
from ctl.commands.restore import existing_of, finish, wanted
from ctl.errors import UsageError
from ctl.execute.backup.take import Meter
from ctl.execute.fleet import Credentials
from ctl.execute.importing.cutover import reopen
from ctl.execute.importing.file import files_of, import_files, look_at_files
from ctl.execute.importing.live import follow
from ctl.execute.importing.run import Order, at_source, look_at_server, look_at_target, run_import
from ctl.execute.restore.run import Into
from ctl.plan.import_ import Mode, Origin, plan_reopening
from ctl.render import backup as show
from ctl.render import machine
from ctl.render.console import say
from ctl.snapshot import Address
from ctl.urls import Url, resembles_url

SECONDS = click.FloatRange(0.1)
COPYING = ("live", "cutover", "scan", "db", "replace", "skip_existing")


@click.command("import", cls=Verb, example="ctl cluster import 10.0.0.9:6379 --cutover")
@click.argument("source", metavar="HOST:PORT|FILE|FOLDER")
@click.option("--source-user", envvar="SHOAL_SOURCE_USER", show_envvar=True, help="User at the source.")
@click.option(
    "--source-password", envvar="SHOAL_SOURCE_PASSWORD", show_envvar=True, help="Password at the source."
)
@click.option("--source-tls", is_flag=True, help="Use TLS to the source, with the files given for --tls.")
@click.option("--db", type=click.IntRange(0), help="Database of the source to import; others are left out.")
@click.option("--replace", is_flag=True, help="Replace existing keys.")
@click.option("--skip-existing", is_flag=True, help="Keep existing keys.")
@click.option("--live", is_flag=True, help="Keep following the source's writes until Ctrl-C.")
@click.option(
    "--cutover",
    is_flag=True,
    help="Like --live until the cluster has caught up; then make the source refuse writes.",
)
@click.option(
    "--pause",
    default=30.0,
    type=SECONDS,
    show_default=True,
    help="With --cutover: longest pause of the source's writes, in seconds.",
)
@click.option("--reopen", is_flag=True, help="Let a source accept writes again after --cutover.")
@click.option(
    "--scan", is_flag=True, help="Copy with SCAN and DUMP, for a server that does not allow replication."
)
@click.option(
    "--timeout", default=60.0, type=SECONDS, show_default=True, help="Seconds to wait for a silent source."
)
@click.option("--dry-run", is_flag=True, help="Only check source and cluster.")
@maxmemory_option
@target_options
@yes_option
@json_option
def command(source: str, dry_run: bool, **options: Any) -> None:
    """Import keys from a server, a cluster or a file.

    HOST:PORT, or a URL, is a standalone server or any node of another cluster. FILE is an RDB file, an
    append-only file or its manifest; FOLDER contains an append-only file. Keys are copied, so the source
    keeps them. Keys that exist in both are listed and not touched, unless --replace or --skip-existing is
    given.
    """
    as_json = options["as_json"]
    if resembles_url(source) and not os.path.exists(source):
        source, options = _from_url(source, options)
    if is_typed("pause") and not options["cutover"] and not as_json:
        # Not an error: earlier versions accepted it.
        say("warning: --pause has no effect without --cutover", err=True)
    if options["reopen"]:
        _reopen(source, dry_run=dry_run, options=options)
        return
    order = _order(options)
    origin = _origin(source, order, as_json=as_json)
    plan = run(lambda: look_at_target(order, origin))
    if not wanted(plan, dry_run=dry_run, yes=options["yes"], as_json=as_json):
        return
    follows = order.mode in ("live", "cutover")
    carry = import_files if origin.contents is not None else follow if follows else run_import
    with show.transfer_progress(quiet=as_json) as on_progress:
        outcome = run(lambda: carry(order, origin, on_progress), ends=ENDS)
    finish(outcome, as_json=as_json)


def _reopen(source: str, *, dry_run: bool, options: dict[str, Any]) -> None:
    """Raises CtlError, or UsageError if an option for copying is given."""
    if given := [name for name in COPYING if options[name] is not None and options[name] is not False]:
        raise UsageError(f"--reopen copies nothing, so --{given[0].replace('_', '-')} makes no sense with it")
    as_json = options["as_json"]
    known = _source_credentials(options)
    node = _address(source)
    if not wanted(plan_reopening(str(node)), dry_run=dry_run, yes=options["yes"], as_json=as_json):
        return
    with at_source(known):
        nodes = run(lambda: reopen(known, node), ends=ENDS)
    if as_json:
        say(machine.text({"done": True, "take_writes": [str(node) for node in nodes]}))
    else:
        say(f"{node} accepts writes again")


def _order(options: dict[str, Any]) -> Order:
    """Raises UsageError for options that do not go together."""
    existing = existing_of(replace=options["replace"], skip=options["skip_existing"])
    live = options["live"] or options["cutover"]
    if options["scan"] and live:
        raise UsageError("--scan cannot follow writes", "Leave it out, or leave --live and --cutover out.")
    if live and existing == "skip":
        raise UsageError(
            "--skip-existing cannot follow writes: they would change the keys that were skipped",
            "Give --replace instead, or leave the option out.",
        )
    mode: Mode = (
        "cutover" if options["cutover"] else "live" if live else "scan" if options["scan"] else "copy"
    )
    cluster = target(options["addr"], options["directory"], options["user"], options["password"])
    return Order(
        Into(cluster.seeds, cluster.credentials, existing, options["ignore_maxmemory"]),
        _source_credentials(options),
        mode,
        options["db"],
        options["timeout"],
        options["pause"],
    )


def _from_url(source: str, options: dict[str, Any]) -> tuple[str, dict[str, Any]]:
    """The URL's address, and the options with its login and database. Raises UsageError."""
    try:
        url = Url.parse(source)
    except ValueError as error:
        raise UsageError(f"the source is not a file, and {error}") from None
    return str(url.address), {
        **options,
        "source_user": option_or_url("source_user", options["source_user"], url.user),
        "source_password": option_or_url("source_password", options["source_password"], url.password),
        "source_tls": options["source_tls"] or url.tls,
        "db": options["db"] if is_typed("db") or options["reopen"] else url.db,
    }


def _source_credentials(options: dict[str, Any]) -> Credentials:
    return Credentials(options["source_user"], options["source_password"], tls_options(options["source_tls"]))


def _address(source: str) -> Address:
    """Raises UsageError."""
    try:
        return address(source)
    except click.BadParameter as error:
        hint = "Check the path."
        if ":" in source:
            hint = "A port is a number from 1 to 65535."
        elif "/" not in source and not source.endswith((".rdb", ".aof")):
            hint = f"Check the path. A server needs its port: {source}:6379."
        raise UsageError(f"{source!r} is neither a file nor an address like 127.0.0.1:6379", hint) from error


def _origin(source: str, order: Order, *, as_json: bool) -> Origin:
    """Treats `source` as a file or folder if one exists, otherwise as a server. Raises CtlError."""
    path = Path(source)
    if not path.is_file() and not (path.is_dir() and not source.isdecimal()):  # a number is a port
        node = _address(source)
        with at_source(order.credentials):
            return run(lambda: look_at_server(order, node))
    if order.mode != "copy":
        raise UsageError("a file cannot be followed or scanned", "Leave --live, --cutover and --scan out.")
    files = files_of(path)

    async def look() -> Origin:
        meter = Meter(on_progress, "checking", sum(file.stat().st_size for file in files))
        return await meter.in_thread(partial(look_at_files, source, files, order.db))

    with show.transfer_progress(quiet=as_json) as on_progress:
        return run(look)
