"""`ctl cluster targets`"""

from pathlib import Path

import click

from ctl.core.commands.common import (
    Addresses,
    ClusterTarget,
    Verb,
    addresses_argument,
    json_option,
    run,
    target,
    target_options,
)
from ctl.core.execute.read.gather import gather, require_joined
from ctl.core.execute.read.inspection import inspection_of
from ctl.core.render import json_output
from ctl.core.render.console import say
from ctl.snapshot import Address
from ctl.targets.plan import metrics_addresses


@click.command("targets", cls=Verb, example="ctl cluster targets > /etc/prometheus/shoal.json")
@addresses_argument
@target_options
@json_option
def command(
    addr: Addresses | None,
    directory: Path,
    user: str | None,
    password: str | None,
    as_json: bool,  # noqa: ARG001  only errors have another format
) -> None:
    """Print the nodes' metrics addresses for Prometheus.

    The output is a file for file_sd_configs, with the job name that Shoal's alerts expect. All nodes must
    answer, and have a metrics-port. Run it again after adding or removing a node.
    """
    where = target(addr, directory, user, password)
    addresses = run(lambda: _addresses(where))
    say(json_output.text([{"targets": list(map(str, addresses)), "labels": {"job": "shoal"}}]))


async def _addresses(where: ClusterTarget) -> list[Address]:
    async with where.fleet() as fleet:
        snapshot = require_joined(await gather(fleet, where.seeds))
        return metrics_addresses(await inspection_of(fleet, snapshot, count_keys=False))
