"""`ctl simulate`"""

from pathlib import Path
from typing import Any

import click

from ctl.core.commands.addresses import node_name
from ctl.core.commands.common import (
    ClusterTarget,
    Decorated,
    Verb,
    is_typed,
    json_option,
    run,
    target,
    target_options,
)
from ctl.core.commands.durations import Duration
from ctl.core.commands.report_files import html_option, require_writable, write_pages
from ctl.core.execute.read.inspection import inspect
from ctl.core.render import json_output
from ctl.core.render.console import say, stdout
from ctl.core.render.progress import progress
from ctl.errors import EXIT_FAILED, UsageError
from ctl.inspection import Inspection
from ctl.simulate import render as simulation
from ctl.simulate.execute.run import simulate
from ctl.simulate.plan.directives import NODE_TIMEOUT, PERIOD_MS_MAX, parse_directives
from ctl.simulate.plan.scenario import VERBS, SimulationOptions, plan_scenario
from ctl.simulate.plan.shape import ZONES, ClusterShape, imagine
from node.base.modes import CACHE_VARIABLE

OF_A_SHAPE = ("replicas", "hosts", "zones", "cache", "witness")
OF_A_CLUSTER = {
    "addr": "--addr",
    "directory": "--dir",
    "user": "--user",
    "password": "--password",
    "tls_on": "--tls",
}


def targets(text: str) -> str:
    return node_name(text, keywords=("host", "zone", "primaries"))


def fault_options(function: Decorated) -> Decorated:
    for name, text in reversed(
        (
            ("--kill", "Kill these processes; their hosts refuse connections."),
            ("--power-off", "Turn these nodes' machines off; nothing answers."),
            ("--pause", "Stop these processes, as SIGSTOP does."),
            ("--cut-off", "Cut these nodes off from the others."),
        )
    ):
        function = click.option(name, type=targets, multiple=True, metavar="TARGET,…", help=text)(function)
    return function


@click.command(
    "simulate",
    cls=Verb,
    example="ctl simulate --nodes 120 --zones 3 --power-off zone:a",
    usual="--kill --power-off --pause --cut-off --nodes --replicas --zones",
)
@fault_options
@click.option("--duration", type=Duration(0.01, 3600), help="Time until the faults end.  [default: never]")
@click.option(
    "--nodes", type=click.IntRange(1, 2000), help="Simulate this many nodes, not a running cluster."
)
@click.option("--replicas", default=1, type=click.IntRange(0, 100), show_default=True, help="Per primary.")
@click.option("--hosts", type=click.IntRange(1), help="Hosts that they run on.  [default: one each]")
@click.option("--zones", default=1, type=click.IntRange(1, len(ZONES)), help="Zones, named a, b, c …")
@click.option("--cache", is_flag=True, envvar=CACHE_VARIABLE, help="As in `ctl cluster create`.")
@click.option("--witness", is_flag=True, help="Add a witness, on a host and in a zone of its own.")
@click.option(
    "--node-timeout",
    type=Duration(100, PERIOD_MS_MAX, unit="ms", whole=True),
    help=f"Set {NODE_TIMEOUT} on all nodes.",
)
@click.option(
    "--node-option", multiple=True, metavar="NAME=VALUE", help="Set a directive on all nodes; repeatable."
)
@click.option(
    "--latency",
    default=1,
    type=Duration(1, 1000, unit="ms", whole=True),
    help="Delay of a message.  [default: 1ms]",
)
@click.option("--seed", default=1, show_default=True, help="The same seed gives the same run.")
@html_option
@target_options
@json_option
def command(html: Path | None, as_json: bool, **options: Any) -> None:
    """Predict what a failure would do; exit 1 if slots stay down.

    Runs the nodes' real cluster logic on a simulated network, for a running cluster, which is only read, or
    for the shape that --nodes gives. Reports which slots are unavailable and for how long, what cannot
    recover and why, and the traffic on the cluster bus.

    A TARGET is a node, host:HOST, zone:ZONE, or primaries:N or primaries:N% for random primaries. All faults
    begin at once. Without any, the first zone loses power or, without zones, the first primary is killed.
    """
    question = _question(options)
    require_writable([html] if html else [])
    scenario = plan_scenario(_cluster(options, question), question)
    with progress(quiet=as_json) as on_event:
        report = simulate(scenario, on_event)
    if as_json:
        say(json_output.text(simulation.document(report)))
    else:
        simulation.print_report(stdout(), report)
    if html is not None:
        write_pages({html: simulation.page(report)}, quiet=as_json)
    if not report.recovers:
        click.get_current_context().exit(EXIT_FAILED)


def _question(options: dict[str, Any]) -> SimulationOptions:
    """Reads the simulation's options. Raises UsageError, PlanError."""
    directives = parse_directives(options["node_option"])
    if options["node_timeout"] is not None:
        if NODE_TIMEOUT in directives:
            raise UsageError(f"{NODE_TIMEOUT} is given twice", "--node-timeout sets it too.")
        directives[NODE_TIMEOUT] = str(options["node_timeout"])
    faults = tuple((kind, text) for kind in VERBS for text in options[kind.replace("-", "_")])
    return SimulationOptions(faults, directives, options["duration"], options["latency"], options["seed"])


def _cluster(options: dict[str, Any], question: SimulationOptions) -> Inspection:
    """The shape if --nodes is given, otherwise the running cluster. Raises CtlError."""
    if (nodes := options["nodes"]) is not None:
        if typed := [option for name, option in OF_A_CLUSTER.items() if is_typed(name)]:
            raise UsageError(
                f"{typed[0]} is for a running cluster, and --nodes describes another", "Give one."
            )
        shape = {name: options[name] for name in OF_A_SHAPE} | {"hosts": options["hosts"] or nodes}
        return imagine(ClusterShape(nodes, **shape), question.directives)
    if typed := [name for name in OF_A_SHAPE if is_typed(name)]:
        raise UsageError(f"--{typed[0]} needs --nodes", "A running cluster is simulated as it is.")
    try:
        where = target(options["addr"], options["directory"], options["user"], options["password"])
    except UsageError as error:
        raise UsageError(error.text, f"{error.hint} --nodes N simulates one that does not exist.") from None
    return run(lambda: _inspect(where))


async def _inspect(where: ClusterTarget) -> Inspection:
    async with where.fleet() as fleet:
        return await inspect(fleet, where.seeds, count_keys=False)
