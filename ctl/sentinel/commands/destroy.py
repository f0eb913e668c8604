"""`ctl sentinel destroy`"""

from pathlib import Path

import click

from ctl.core.commands.common import Verb, json_option, yes_option
from ctl.core.commands.durations import Duration
from ctl.local.commands.destroy import destroy
from ctl.sentinel.commands.common import directory_option, local_sentinels


@click.command("destroy", cls=Verb, example="ctl sentinel destroy --yes")
@directory_option
@click.option(
    "--timeout",
    default="5s",
    type=Duration(0.1),
    show_default=True,
    help="How long to wait before they are killed.",
)
@yes_option
@json_option
def command(directory: Path, timeout: float, yes: bool, as_json: bool) -> None:
    """Stop local servers and sentinels, and remove their files.

    Only removes what create made: its processes, their directories and its record.
    """
    destroy(local_sentinels(directory, or_copy=True), timeout, yes=yes, as_json=as_json)
