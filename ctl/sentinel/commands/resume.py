"""`ctl sentinel resume`"""

from __future__ import annotations

from typing import Any

import click

from ctl.commands.common import Verb
from ctl.commands.resume import go_on
from ctl.sentinel.commands.change import SentinelTerms, watched_run_options


@click.command("resume", cls=Verb, example="ctl sentinel resume")
@watched_run_options
def command(**options: Any) -> None:
    """Finish an interrupted change.

    Follows the journal of the ctl that started the change.
    """
    go_on(SentinelTerms.of(options))
