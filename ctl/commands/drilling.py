"""What the drills share: plan → show → confirm → run → report → exit status, and their options."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, TypeVar

import click

from ctl.commands.common import Target, confirm, json_option, run, target, target_options, yes_option
from ctl.commands.pages import html_option, refuse_unwritable, write_pages
from ctl.commands.sentinels import as_sentinel_options, own_options, refuse_own_options, sentinel_target
from ctl.errors import EXIT_FAILED, EXIT_INTERRUPTED
from ctl.execute.drill.run import Terms, run_drill
from ctl.execute.gather import gather
from ctl.execute.sentinel.gather import Watch
from ctl.execute.settings import node_timeout
from ctl.plan.drill import Drill, Kind, plan_drill
from ctl.plan.drill_report import Limits, Report
from ctl.plan.sentinel.settle import unsettled
from ctl.plan.steps import PlanError
from ctl.render import machine
from ctl.render.console import say, stderr, stdout
from ctl.render.drill import document, page, print_plan, print_report
from ctl.render.drill_page import drill_page
from ctl.render.progress import progress
from ctl.sentinels import SentinelSnapshot

Decorated = TypeVar("Decorated", bound=Callable[..., object])

PAGE = click.Path(path_type=Path, dir_okay=False)


def drill_options(function: Decorated) -> Decorated:
    """Adds the options for limits, the workload, the report, and selecting the cluster."""
    number = click.FloatRange
    count = click.IntRange
    for name, values, default, text in reversed(
        (
            ("--max-unavailable-ms", number(0), None, "Longest time that a shard may refuse writes."),
            ("--max-lost", count(0), None, "Acknowledged writes that may be lost; 0 in a durable cluster."),
            ("--max-errors", count(0), None, "Errors that clients may see."),
            ("--report", PAGE, None, "Write the report to FILE.md or FILE.html."),
            ("--rate", number(1, 10_000), 100.0, "Writes per second and shard."),
            ("--keys", count(1, 16384), 128, "Keys per shard."),
            ("--client-timeout-ms", count(10), 500, "How long clients wait for a reply."),
            ("--warm-up", number(0), 2.0, "Seconds of load before the fault."),
            ("--timeout", number(0.1), 60.0, "Seconds allowed for recovery."),
        )
    ):
        shown = default is not None
        function = click.option(name, type=values, default=default, show_default=shown, help=text)(function)
    return html_option(target_options(yes_option(json_option(function))))


def duration_option(function: Decorated) -> Decorated:
    text = "Seconds that the fault lasts; 2.5 node time-outs (at least 3 s) unless given."
    return click.option("--duration", type=click.FloatRange(0.1, 3600), help=text)(function)


def command_options(function: Decorated) -> Decorated:
    """Adds --fault-command and --heal-command, for clusters that ctl did not start."""
    fault = "Shell command that breaks $DRILL_NODE, if ctl cannot (also: $DRILL_HOST, $DRILL_PORT)."
    heal = "Shell command that repairs it."
    mend = click.option("--heal-command", metavar="COMMAND", help=heal)
    return click.option("--fault-command", metavar="COMMAND", help=fault)(mend(function))


def sentinel_options(function: Decorated) -> Decorated:
    """Adds the options for a primary that sentinels watch."""
    on = click.option(
        "--sentinel", is_flag=True, help="Drill a Sentinel setup; --addr and --dir then name the sentinels."
    )
    return on(own_options(function))


def drill(kind: Kind, options: dict[str, Any], **planning: Any) -> None:
    """Plans, runs and reports a drill. Raises CtlError; exits with status 1 if a limit is exceeded."""
    as_json = options["as_json"]
    if options.get("sentinel"):
        where, watch = _watched(options)
    else:
        refuse_own_options(options)
        where = target(options["addr"], options["directory"], options["user"], options["password"])
        watch = None
    pages = {
        path: write
        for path, write in (
            (options["report"], page),
            (options["html"], lambda report, _: drill_page(report)),
        )
        if path is not None
    }
    refuse_unwritable(pages)
    if watch is None:
        planned, node_timeout_ms = run(lambda: _plan(where, kind, planning))
        terms = _terms(where, options, node_timeout_ms, None)
    else:
        planned, snapshot = run(lambda: _plan_watched(watch, kind, planning))
        terms = _terms(where, options, snapshot.down_after_ms, (watch, snapshot))
    if terms.limits.lost is None:
        terms = replace(terms, limits=replace(terms.limits, lost=planned.lost_max))
    if not as_json:
        print_plan(stderr(), planned)
    confirm(f"Do this to {'these servers' if watch else 'the cluster'}?", yes=options["yes"], as_json=as_json)
    with progress(quiet=as_json) as on_event:
        report = run(lambda: run_drill(planned, terms, on_event))
    _show(report, {path: write(report, path) for path, write in pages.items()}, as_json=as_json)


def _watched(options: dict[str, Any]) -> tuple[Target, Watch]:
    """The servers as a `Target`, and the `Watch` for their sentinels."""
    found = sentinel_target(as_sentinel_options(options))
    return Target(found.watch.sentinels, found.watch.server_credentials, found.local), found.watch


async def _plan_watched(watch: Watch, kind: Kind, planning: dict[str, Any]) -> tuple[Drill, SentinelSnapshot]:
    async with watch.party() as party:
        snapshot = await party.look()
    if missing := unsettled(snapshot, len(snapshot.servers.members), snapshot.sentinel_count):
        raise PlanError(
            f"the servers are not healthy: {missing}",
            "A drill needs healthy servers. See `ctl sentinel check`.",
        )
    timeout_ms = snapshot.down_after_ms
    planned = plan_drill(snapshot.servers, kind, node_timeout_ms=timeout_ms, by_sentinels=True, **planning)
    return planned, snapshot


def _terms(
    where: Target,
    options: dict[str, Any],
    node_timeout_ms: int,
    sentinels: tuple[Watch, SentinelSnapshot] | None,
) -> Terms:
    return Terms(
        credentials=where.credentials,
        cluster=where.local,
        sentinels=sentinels,
        commands=(options.get("fault_command"), options.get("heal_command")),
        limits=Limits(options["max_unavailable_ms"], options["max_lost"], options["max_errors"]),
        node_timeout_ms=node_timeout_ms,
        warm_up_s=options["warm_up"],
        recover_timeout_s=options["timeout"],
        client_timeout_ms=options["client_timeout_ms"],
        rate=options["rate"],
        keys=options["keys"],
    )


async def _plan(where: Target, kind: Kind, planning: dict[str, Any]) -> tuple[Drill, int]:
    async with where.fleet() as fleet:
        snapshot = await gather(fleet, where.seeds)
        node_timeout_ms = await node_timeout(fleet, [view.address for view in snapshot.views])
        return plan_drill(snapshot, kind, node_timeout_ms=node_timeout_ms, **planning), node_timeout_ms


def _show(report: Report, pages: Mapping[Path, str], *, as_json: bool) -> None:
    if as_json:
        say(machine.text(document(report)))
    else:
        print_report(stdout(), report)
    write_pages(pages, quiet=as_json)
    if report.interrupted:
        click.get_current_context().exit(EXIT_INTERRUPTED)
    if not report.passed:
        click.get_current_context().exit(EXIT_FAILED)
