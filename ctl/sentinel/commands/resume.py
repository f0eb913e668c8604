"""`ctl sentinel resume`"""

from __future__ import annotations

from typing import Any

import click

from ctl.commands.common import Verb
from ctl.commands.resume import resume_change
from ctl.sentinel.commands.change import SentinelChangeOptions, watched_run_options


@click.command("resume", cls=Verb, example="ctl sentinel resume")
@watched_run_options
def command(**options: Any) -> None:
    """Finish an interrupted change.

    Follows the journal of the ctl that started the change.
    """
    resume_change(SentinelChangeOptions.of(options))
