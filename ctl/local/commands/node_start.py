"""`ctl node start`"""

import os

import click

from ctl.core.commands.common import Verb
from ctl.errors import CtlError
from ctl.local.execute.prefork import OWN_SERVER


@click.command(
    "start",
    cls=Verb,
    example="ctl node start node.conf --port 7000",
    add_help_option=False,
    context_settings={"ignore_unknown_options": True},
)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED, metavar="[FILE.CONF] [--DIRECTIVE VALUE]...")
def command(arguments: tuple[str, ...]) -> None:
    """Run one node in the foreground.

    The arguments are those of `shoal-node` (and of redis-server): this process becomes the node.
    """
    try:
        os.execv(OWN_SERVER[0], [*OWN_SERVER, *arguments])
    except OSError as error:
        raise CtlError(f"cannot start {OWN_SERVER[0]}: {error.strerror}") from error
