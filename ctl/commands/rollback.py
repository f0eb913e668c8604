"""`ctl cluster rollback`"""

from __future__ import annotations

from typing import Any

import click

from ctl.commands.change import Terms, carry_out, run_options
from ctl.commands.common import Verb, confirm, maxmemory_option
from ctl.commands.unfinished import find_unfinished, nothing_unfinished
from ctl.execute.change import rollback
from ctl.render.change import print_plan
from ctl.render.console import stderr


@click.command("rollback", cls=Verb, example="ctl cluster rollback")
@maxmemory_option
@run_options
def command(**options: Any) -> None:
    """Undo an interrupted change.

    Steps are undone in reverse order. A slot that is only partly moved is finished first, so that no key is
    ever unavailable. A removed node cannot be brought back; use resume then.
    """
    undo(Terms.of(options))


def undo(terms: Terms) -> None:
    """Implements `rollback` for both clusters and sentinels. Raises CtlError."""
    found = find_unfinished(terms)
    if found is None:
        nothing_unfinished(terms)
        return
    if not terms.as_json:
        print_plan(stderr(), found.change)
    confirm("Undo the steps that were done?", yes=terms.yes, as_json=terms.as_json)
    carry_out(terms, lambda on_event: rollback(terms.location, found, on_event))
