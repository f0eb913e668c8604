"""What the drills share: plan → show → confirm → run → report → exit status, and their options."""

from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any

import click

from ctl.core.commands.common import (
    ClusterTarget,
    confirm,
    json_option,
    run,
    target,
    target_options,
    yes_option,
)
from ctl.core.commands.durations import Duration
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.gather import gather, require_own_addresses
from ctl.core.execute.read.settings import CONFIG, REFUSE_EMPTY, node_timeout, readable_settings, settings_of
from ctl.core.plan.steps import PlanError
from ctl.core.render.console import stderr
from ctl.core.render.progress import progress
from ctl.drill.commands.output import FILE, limits_of, pages_of, report_options, show
from ctl.drill.execute.run import DrillOptions, run_drill
from ctl.drill.plan.audit import audit
from ctl.drill.plan.drill import Drill, Kind, outage_risks, plan_drill, refusal_risks
from ctl.drill.plan.report import DrillLimits
from ctl.drill.render.report import print_plan
from ctl.restarts.plan.rolling import PERSISTENCE, require_persistence, without_replica
from ctl.roles.commands.successors import replica_comparison
from ctl.roles.execute.durable import required_replicas
from ctl.roles.plan.durable import restart_risks
from ctl.sentinel.commands.common import (
    as_sentinel_options,
    own_options,
    reject_sentinel_options,
    sentinel_target,
)
from ctl.sentinel.execute.gather import MonitoredPrimary
from ctl.sentinel.plan.convergence import unmet_condition
from ctl.sentinel.snapshot import SentinelSnapshot

UNSAVED = (
    "ctl gives a restarted node its users and settings back. Until then, or if ctl is killed, deleted users "
    "may return. To be safe, save them first: CONFIG REWRITE, and ACL SAVE for an ACL file."
)


def drill_options[Decorated: Callable[..., object]](
    function: Decorated, timeout_s: float = 60.0
) -> Decorated:
    """Adds the options for limits, the workload, the report, and selecting the cluster."""
    for name, values, default, text in reversed(
        (
            ("--history", FILE, None, "Record every operation in FILE, for `ctl drill report`."),
            ("--rate", click.FloatRange(1, 10_000), 100.0, "Writes per second and shard."),
            ("--keys", click.IntRange(1, 16384), 128, "Keys per shard."),
            (
                "--client-timeout-ms",
                Duration(10, unit="ms", whole=True),
                "500ms",
                "How long clients wait for a reply.",
            ),
            ("--warm-up", Duration(), "2s", "How long the load runs before the fault."),
            ("--timeout", Duration(0.1), f"{timeout_s:g}s", "Time allowed for recovery."),
        )
    ):
        shown = default is not None
        function = click.option(name, type=values, default=default, show_default=shown, help=text)(function)
    return report_options(target_options(yes_option(json_option(function))))


def duration_option[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    text = "How long the fault lasts; 2.5 node timeouts (at least 3 s) unless given."
    return click.option("--duration", type=Duration(0.1, 3600), help=text)(function)


def command_options[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    """Adds --fault-command and --heal-command, for clusters that ctl did not start."""
    fault = "Shell command that breaks $DRILL_NODE, if ctl cannot (also: $DRILL_HOST, $DRILL_PORT)."
    heal = "Shell command that repairs it."
    mend = click.option("--heal-command", metavar="COMMAND", help=heal)
    return click.option("--fault-command", metavar="COMMAND", help=fault)(mend(function))


def sentinel_options[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    """Adds the options for a primary that sentinels watch."""
    on = click.option(
        "--sentinel", is_flag=True, help="Drill a Sentinel setup; --addr and --dir then name the sentinels."
    )
    return on(own_options(function))


def drill(
    kind: Kind,
    options: dict[str, Any],
    *,
    amend: Callable[[ClusterTarget, Drill], Awaitable[Drill]] | None = None,
    **planning: Any,
) -> None:
    """Plans, runs and reports a drill. `amend` completes the plan for a cluster before it is shown.

    Raises CtlError; exits with status 1 if a limit is exceeded.
    """
    as_json = options["as_json"]
    if options.get("sentinel"):
        where, watch = _watched(options)
    else:
        reject_sentinel_options(options)
        where = target(options["addr"], options["directory"], options["user"], options["password"])
        watch = None
    pages = pages_of(options, history=options["history"])
    if watch is None:
        planned, node_timeout_ms = run(lambda: _plan(where, kind, planning))
        if amend is not None:
            planned = run(lambda: amend(where, planned))
        opts = _opts(planned, where, options, node_timeout_ms, None)
    else:
        planned, snapshot = run(lambda: _plan_watched(watch, kind, planning))
        opts = _opts(planned, where, options, snapshot.down_after_ms, (watch, snapshot))
    if kind in ("kill", "restart-rolling") and options.get("fault_command") and where.local is None:
        planned = replace(planned, risks=(*planned.risks, UNSAVED))
    if not as_json:
        print_plan(stderr(), planned)
    question = f"Do this to {'these servers' if watch else 'the cluster'}?"
    if kind == "replace-nodes":
        question = "Destroy these nodes and delete their files?"
    confirm(question, yes=options["yes"], as_json=as_json)
    with progress(quiet=as_json) as on_event:
        records, failure = run(lambda: run_drill(planned, opts, on_event))
    show(audit(records, opts.limits), pages, as_json=as_json, failure=failure)


def _watched(options: dict[str, Any]) -> tuple[ClusterTarget, MonitoredPrimary]:
    """The servers as a `ClusterTarget`, and the `MonitoredPrimary` for their sentinels."""
    found = sentinel_target(as_sentinel_options(options))
    return ClusterTarget(found.watch.sentinels, found.watch.server_credentials, found.local), found.watch


async def _plan_watched(
    watch: MonitoredPrimary, kind: Kind, planning: dict[str, Any]
) -> tuple[Drill, SentinelSnapshot]:
    async with watch.party() as party:
        snapshot = await party.look()
    if missing := unmet_condition(snapshot, len(snapshot.servers.members), snapshot.sentinel_count):
        raise PlanError(
            f"the servers are not healthy: {missing}",
            "A drill needs healthy servers. See `ctl sentinel check`.",
        )
    timeout_ms = snapshot.down_after_ms
    planned = plan_drill(snapshot.servers, kind, node_timeout_ms=timeout_ms, by_sentinels=True, **planning)
    async with Fleet(watch.server_credentials) as fleet:
        await _require_persistence(fleet, planned)
    return planned, snapshot


async def _require_persistence(fleet: Fleet, planned: Drill) -> None:
    """Raises PlanError if the drill would restart a node whose memory is the only copy of its keys."""
    restarted = planned.victims if planned.kind in ("kill", "restart-rolling") else ()
    alone = {m: m.view for m in without_replica(planned.snapshot, restarted) if m.view and m.view.key_count}
    settings = await settings_of(fleet, alone.values(), PERSISTENCE, CONFIG)
    for member in alone:
        require_persistence(member, settings.get(member.node_id, {}))


def _opts(
    planned: Drill,
    where: ClusterTarget,
    options: dict[str, Any],
    node_timeout_ms: int,
    sentinels: tuple[MonitoredPrimary, SentinelSnapshot] | None,
) -> DrillOptions:
    return DrillOptions(
        credentials=where.credentials,
        cluster=where.local,
        sentinels=sentinels,
        commands=(options.get("fault_command"), options.get("heal_command")),
        limits=limits_of(options, DrillLimits(lost=planned.lost_max)),
        node_timeout_ms=node_timeout_ms,
        compare=replica_comparison(),
        warm_up_s=options["warm_up"],
        recover_timeout_s=options["timeout"],
        client_timeout_ms=options["client_timeout_ms"],
        rate=options["rate"],
        keys=options["keys"],
        history=options["history"],
    )


async def _plan(where: ClusterTarget, kind: Kind, planning: dict[str, Any]) -> tuple[Drill, int]:
    async with where.fleet() as fleet:
        snapshot = await gather(fleet, where.seeds)
        require_own_addresses(snapshot.members)
        node_timeout_ms = await node_timeout(fleet, [view.address for view in snapshot.views])
        views = snapshot.views if kind == "kill" else ()
        refuses = {REFUSE_EMPTY: "no"} not in [
            await readable_settings(fleet, v.address, REFUSE_EMPTY) for v in views
        ]
        planned = plan_drill(
            snapshot, kind, node_timeout_ms=node_timeout_ms, refuses_empty=refuses, **planning
        )
        await _require_persistence(fleet, planned)
        if kind == "restart-rolling":
            nodes = {member.node_id for member in planned.victims}
            risks = restart_risks(snapshot, nodes, await required_replicas(fleet, snapshot))
            planned = replace(planned, risks=(*planned.risks, *risks))
        elif kind == "replace-nodes":
            refusals = refusal_risks(planned, await required_replicas(fleet, snapshot))
            planned = replace(planned, risks=(*planned.risks, *refusals))
        elif planned.out_of_reach:
            refusals = outage_risks(planned, await required_replicas(fleet, snapshot))
            planned = replace(planned, risks=(*planned.risks, *refusals))
        return planned, node_timeout_ms
