"""`ctl cluster nodes`"""

from pathlib import Path

import click

from ctl.core.commands.common import (
    GLANCE_S,
    Addresses,
    Verb,
    addresses_argument,
    json_option,
    look,
    run,
    target,
    target_options,
)
from ctl.core.render import json_output
from ctl.core.render.cluster import print_nodes
from ctl.core.render.console import say, stdout


@click.command("nodes", cls=Verb, example="ctl cluster nodes 10.0.0.1:6379")
@addresses_argument
@target_options
@json_option
def command(
    addr: Addresses | None, directory: Path, user: str | None, password: str | None, as_json: bool
) -> None:
    """List nodes with IDs, epochs and processes.

    IDs are shortened if the terminal has fewer than 120 columns.
    """
    where = target(addr, directory, user, password)
    snapshot = run(lambda: look(where, patience_s=GLANCE_S))
    if as_json:
        say(json_output.text([json_output.member(member) for member in snapshot.members]))
        return
    print_nodes(stdout(), snapshot)
