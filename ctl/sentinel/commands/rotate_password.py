"""`ctl sentinel rotate-password`"""

from pathlib import Path
from typing import Any

import click

from ctl.access.commands.rotate_password import rotate, rotation_options
from ctl.access.plan.passwords import NODES, SENTINELS
from ctl.core.commands.common import Verb
from ctl.sentinel.commands.change import SentinelChangeOptions, watched_change_options

ONLY = {"servers": NODES, "sentinels": SENTINELS}


@click.command("rotate-password", cls=Verb, example="ctl sentinel rotate-password billing")
@rotation_options
@click.option(
    "--only",
    type=click.Choice(list(ONLY)),
    help="Where to change it.  [default: on the servers, and on the sentinels if they share it]",
)
@watched_change_options
def command(
    whose: str, file: Path | None, quiet_s: float, wait_s: float | None, only: str | None, **options: Any
) -> None:
    """Change a password without disrupting clients.

    Adds the new password to USER (the default user, whose password is requirepass) on all servers, and on
    the sentinels if they share it. The old one keeps working, so update clients at your own pace. ctl
    lists the clients that still use the old one, and removes it when none does. Replicas, sentinels and ctl
    switch by themselves.

    Ctrl-C stops the waiting, and both passwords work. `ctl sentinel resume` continues, `ctl sentinel
    rollback` returns to the old password in the same way.
    """
    rotate(SentinelChangeOptions.of(options), whose, file, quiet_s, wait_s, ONLY.get(only or ""))
