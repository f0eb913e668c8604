"""`ctl cluster resume`"""

from __future__ import annotations

from typing import Any

import click

from ctl.commands.change import ChangeOptions, accept_data_option, journal_option, run_and_report, run_options
from ctl.commands.common import Verb, maxmemory_option
from ctl.commands.unfinished import find_unfinished, nothing_unfinished, with_journal_passwords
from ctl.execute.change import resume
from ctl.render.change import print_plan
from ctl.render.console import stderr


@click.command("resume", cls=Verb, example="ctl cluster resume")
@journal_option
@maxmemory_option
@accept_data_option
@run_options
def command(**options: Any) -> None:
    """Finish an interrupted change.

    Follows the journal of the ctl that started the change. On another machine, where there is no journal, it
    finishes slot moves that are still open.
    """
    resume_change(with_journal_passwords(ChangeOptions.of(options)))


def resume_change(opts: ChangeOptions) -> None:
    """Implements `resume` for both clusters and sentinels. Raises CtlError."""
    found = find_unfinished(opts)
    if found is None:
        nothing_unfinished(opts)
        return
    if not opts.as_json:
        print_plan(stderr(), found.change)
    run_and_report(opts, lambda on_event: resume(opts.location, found, on_event))
