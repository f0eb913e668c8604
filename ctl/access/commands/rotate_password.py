"""`ctl cluster rotate-password`"""

import os
import sys
import time
from collections.abc import Awaitable, Callable, Collection
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from ctl.access.execute.passwords import PATIENCE_S, has_key, holdings_of
from ctl.access.plan.passwords import (
    DEFAULT,
    NODES,
    SENTINELS,
    UserState,
    check_sentinel_password,
    check_user,
    hash_of,
    is_among,
    kinds_to_rotate,
    plan_rotation,
    risks_of_rotation,
)
from ctl.changes.commands.change import NEW_PASSWORD, ChangeOptions, change_options, propose
from ctl.changes.execute.journal.deployment import Deployment
from ctl.changes.plan.change import Change, Roster
from ctl.core.commands.common import Verb, run
from ctl.core.commands.durations import Duration
from ctl.core.execute.read.gather import require_own_addresses
from ctl.core.render.formatting import plural
from ctl.errors import UsageError
from ctl.snapshot import ClusterSnapshot
from node.base.text_files import TextError, text_of

QUIET_S = 10.0


def rotation_options[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    """Adds the parameters that `rotate` takes: [USER], --new-password-file, --quiet-for and --wait."""
    user = click.argument("whose", default=DEFAULT, metavar="[USER]")
    file = click.option(
        "--new-password-file",
        "file",
        type=click.Path(path_type=Path, allow_dash=True),
        metavar="FILE",
        help="Take the new password from the first line of this file, or of standard input (-). Otherwise it "
        f"is {NEW_PASSWORD} in the environment, or asked for.",
    )
    quiet = click.option(
        "--quiet-for",
        "quiet_s",
        default=f"{QUIET_S:g}s",
        type=Duration(),
        show_default=True,
        help="Drop the old password when it has been unused for this long.",
    )
    wait = click.option(
        "--wait",
        "wait_s",
        type=Duration(),
        help="Stop waiting for clients after this long; `resume` continues.  [default: no limit]",
    )
    return user(file(quiet(wait(function))))


@click.command("rotate-password", cls=Verb, example="ctl cluster rotate-password billing")
@rotation_options
@change_options
def command(whose: str, file: Path | None, quiet_s: float, wait_s: float | None, **options: Any) -> None:
    """Change a password without disrupting clients.

    Adds the new password to USER (the default user, whose password is requirepass) on all nodes. The old one
    keeps working, so update clients at your own pace. ctl lists the clients that still use the old one, and
    removes it when none does. Nodes, replicas and ctl switch by themselves.

    Ctrl-C stops the waiting, and both passwords work. `ctl cluster resume` continues, `ctl cluster rollback`
    returns to the old password in the same way.
    """
    rotate(ChangeOptions.of(options), whose, file, quiet_s, wait_s)


def rotate(
    opts: ChangeOptions,
    user: str,
    file: Path | None,
    quiet_s: float,
    wait_s: float | None,
    only: str | None = None,
) -> None:
    """Implements the verb for clusters and sentinels. `only` is as in `kinds_to_rotate`. Raises CtlError."""

    async def check() -> None:
        async with opts.location.deployment() as deployment:
            await _found(opts, deployment, user, only, PATIENCE_S)

    new = _new_password(file, user, check)

    async def plan() -> Change:
        async with opts.location.deployment() as deployment:
            snapshot, holdings, among = await _found(opts, deployment, user, only)
            catches_up = await has_key(deployment.fleet, snapshot)
        if opts.has_sentinels:
            check_sentinel_password(snapshot, new)
        steps = plan_rotation(
            snapshot,
            user,
            hash_of(new),
            holdings,
            quiet_s=quiet_s,
            wait_s=wait_s,
            since_s=time.time(),
            among=among,
        )
        where = "everywhere" if opts.has_sentinels else "on all nodes"
        title = f"{user} already has this password {where}"
        if steps:
            title = f"change the password of {user} on {counted(snapshot, among)}"
        risks = risks_of_rotation(snapshot, holdings, quiet_s, among, has_key=catches_up)
        return Change("rotate-password", title, Roster.of(snapshot), steps, tuple(risks))

    propose(replace(opts, secrets=(new, *opts.secrets)), run(plan))


async def _found(
    opts: ChangeOptions, deployment: Deployment, user: str, only: str | None, patience_s: float | None = None
) -> tuple[ClusterSnapshot, dict[str, UserState], tuple[str, ...]]:
    """Returns the snapshot, what each affected member knows about `user`, and which kinds of member are
    affected (nodes, sentinels). Raises CtlError if the user's password cannot be changed.
    """
    snapshot = await deployment.look(opts.location.seeds, patience_s=patience_s)
    require_own_addresses(snapshot.members)
    known = await holdings_of(deployment, snapshot, user, (only,) if only else (NODES, SENTINELS))
    among = kinds_to_rotate(snapshot, known, only)
    theirs = [member.node_id for member in snapshot.members if is_among(member, among)]
    holdings = {node: known[node] for node in theirs if node in known}
    check_user(snapshot, user, holdings)
    return snapshot, holdings, among


def counted(snapshot: ClusterSnapshot, among: Collection[str]) -> str:
    """Counts members by kind: `3 servers and 3 sentinels`."""
    if not snapshot.has_sentinels:
        return plural(len(snapshot.members), "node")
    nouns = {NODES: "server", SENTINELS: "sentinel"}
    many = {kind: sum(is_among(member, (kind,)) for member in snapshot.members) for kind in among}
    return " and ".join(plural(number, nouns[kind]) for kind, number in many.items())


def _new_password(file: Path | None, user: str, check: Callable[[], Awaitable[None]]) -> str:
    """Reads the new password from a file, the environment or a prompt; `check` runs before the prompt.

    It is never an argument, which others could see in the process list. Raises CtlError.
    """
    if file is not None:
        try:
            text = text_of(sys.stdin.buffer.readline() if str(file) == "-" else file.read_bytes())
        except (OSError, TextError) as error:
            raise UsageError(f"cannot read {file}: {getattr(error, 'strerror', error)}") from None
        password = text.partition("\n")[0]
        if password != password.strip():
            hint = f"Remove it, or set {NEW_PASSWORD} if it belongs to the password."
            raise UsageError(f"the password in {file} begins or ends with a space", hint)
    elif NEW_PASSWORD in os.environ:
        password = os.environ[NEW_PASSWORD]
    elif sys.stdin.isatty():
        run(check)
        password = click.prompt(
            f"New password of {user}", hide_input=True, confirmation_prompt="Repeat it", err=True
        )
    else:
        raise UsageError(
            "no new password, and there is no terminal to ask on",
            f"Set {NEW_PASSWORD}, or give --new-password-file FILE.",
        )
    if not password:
        raise UsageError("the new password is empty")
    return password
