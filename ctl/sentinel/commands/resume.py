"""`ctl sentinel resume`"""

from typing import Any

import click

from ctl.changes.commands.resume import no_rewrite_option, resume_change
from ctl.core.commands.common import Verb
from ctl.sentinel.commands.change import SentinelChangeOptions, watched_run_options


@click.command("resume", cls=Verb, example="ctl sentinel resume")
@no_rewrite_option
@watched_run_options
def command(no_rewrite: bool, **options: Any) -> None:
    """Finish an interrupted change.

    Follows the journal of the ctl that started the change.
    """
    resume_change(SentinelChangeOptions.of(options), no_rewrite=no_rewrite)
