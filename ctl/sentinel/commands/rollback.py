"""`ctl sentinel rollback`"""

from typing import Any

import click

from ctl.changes.commands.rollback import undo
from ctl.core.commands.common import Verb
from ctl.sentinel.commands.change import SentinelChangeOptions, watched_run_options


@click.command("rollback", cls=Verb, example="ctl sentinel rollback")
@watched_run_options
def command(**options: Any) -> None:
    """Undo an interrupted change.

    Steps are undone in reverse order.
    """
    undo(SentinelChangeOptions.of(options))
