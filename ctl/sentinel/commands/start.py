"""`ctl sentinel start`"""

from pathlib import Path

import click

from ctl.core.commands.addresses import node_name
from ctl.core.commands.common import Verb, json_option, require_created, run
from ctl.core.commands.durations import Duration
from ctl.core.render.progress import progress_with_notes
from ctl.local.execute.start import stopped_among
from ctl.sentinel.commands.common import directory_option, local_sentinels
from ctl.sentinel.execute.local import start_watched
from ctl.sentinel.render import show


@click.command("start", cls=Verb, example="ctl sentinel start 6379")
@click.argument("nodes", type=node_name, nargs=-1, metavar="[NODE]...")
@directory_option
@click.option("--timeout", default="60s", type=Duration(0.1), show_default=True, help="How long to wait.")
@json_option
def command(nodes: tuple[str, ...], directory: Path, timeout: float, as_json: bool) -> None:
    """Start stopped local servers and sentinels.

    Starts all of them, servers first, or the named ones: NODE is an address or a port. Returns when all agree
    on the primary and the replicas are synchronised.
    """
    cluster = local_sentinels(directory)
    require_created(cluster)
    wanted = run(lambda: stopped_among(cluster, cluster.select(nodes)))
    with progress_with_notes(quiet=as_json) as (on_event, notes):
        _, snapshot = run(lambda: start_watched(cluster, wanted, on_event, timeout_s=timeout))
    show(snapshot, as_json=as_json, started=[str(cluster.address(node)) for node in wanted], notes=[*notes])
