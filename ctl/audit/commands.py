"""`ctl cluster audit`"""

from pathlib import Path

import click

from ctl.audit import render
from ctl.audit.execute import NO_ANSWER, read_logs
from ctl.audit.plan import AuditedChange, merged
from ctl.core.commands.common import (
    Addresses,
    ClusterTarget,
    Verb,
    addresses_argument,
    json_option,
    run,
    target,
    target_options,
)
from ctl.core.execute.read.gather import gather
from ctl.core.render import json_output
from ctl.core.render.console import say
from ctl.errors import EXIT_FAILED, EXIT_UNREACHABLE
from ctl.text import one_line


@click.command("audit", cls=Verb, example="ctl cluster audit --addr 10.0.0.1:7000")
@addresses_argument
@target_options
@json_option
def command(
    addr: Addresses | None, directory: Path, user: str | None, password: str | None, as_json: bool
) -> None:
    """Show who changed what, oldest first.

    It lists changes of users and directives, flushes, failovers and slot moves, and names the nodes that it
    cannot read, such as those of Redis and Valkey. It shows no values, and needs +cluster|audit, which is in
    @admin. A flush appears once for each connection that sent it.

    Each node keeps the last 256 changes of each kind in memory. After a restart it has only the last change
    of each user and directive. For the rest, search its log for "Audit:" and "The cluster's".
    """
    where = target(addr, directory, user, password)
    entries, missing = run(lambda: _read(where))
    changes = merged(entries)
    if as_json:
        say(json_output.text(render.document(changes, missing)))
    else:
        say(render.lines(changes))
        for name, reason in missing.items():
            say(one_line(f"ctl: incomplete: {name} {reason}"), err=True)
    if missing:
        is_any_down = any(reason.startswith(NO_ANSWER) for reason in missing.values())
        click.get_current_context().exit(EXIT_UNREACHABLE if is_any_down else EXIT_FAILED)


async def _read(where: ClusterTarget) -> tuple[list[AuditedChange], dict[str, str]]:
    async with where.fleet() as fleet:
        return await read_logs(fleet, (await gather(fleet, where.seeds)).members)
