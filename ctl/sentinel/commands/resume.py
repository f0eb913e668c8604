"""`ctl sentinel resume`"""

from __future__ import annotations

from typing import Any

import click

from ctl.commands.change import Terms, watched_run_options
from ctl.commands.common import Verb
from ctl.commands.resume import go_on


@click.command("resume", cls=Verb, example="ctl sentinel resume")
@watched_run_options
def command(**options: Any) -> None:
    """Finish an interrupted change.

    Follows the journal of the ctl that started the change.
    """
    go_on(Terms.of_watched(options))
