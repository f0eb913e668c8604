"""`ctl sentinel create`"""

from pathlib import Path

import click

from ctl.core.commands.common import credentials, credentials_options, is_typed, json_option, run
from ctl.core.commands.durations import Duration
from ctl.core.plan.steps import Note
from ctl.core.render.formatting import plural
from ctl.core.render.progress import progress_with_notes
from ctl.errors import UsageError
from ctl.local.execute.cluster import server_command
from ctl.local.execute.node_conf import parse_options, with_password
from ctl.membership.commands.create_options import (
    DIRECTIVES,
    CreateVerb,
    cache_option,
    check_host,
    with_mode,
)
from ctl.roles.plan.modes import cache_note
from ctl.sentinel.commands.common import directory_option
from ctl.sentinel.execute.local import SentinelSpec, create_watched
from ctl.sentinel.render import show_created


@click.command(
    "create",
    cls=CreateVerb,
    example="ctl sentinel create --replicas 2 --sentinels 3",
    usual="--replicas --sentinels --name --cache",
)
@click.option(
    "--replicas", default=2, type=click.IntRange(0, 100), show_default=True, help="How many replicas."
)
@click.option(
    "--sentinels", default=3, type=click.IntRange(1, 100), show_default=True, help="Number of sentinels."
)
@click.option(
    "--quorum",
    type=click.IntRange(1),
    help="Sentinels that must agree that the primary is down.  [default: a majority]",
)
@click.option("--name", default="mymaster", show_default=True, help="Name of the primary for clients.")
@click.option(
    "--base-port", type=int, help="First port of the servers.  [default: 6379, or where ports are free]"
)
@click.option(
    "--sentinel-port",
    type=int,
    help="First port of the sentinels.  [default: 26379, or where ports are free]",
)
@click.option(
    "--down-after",
    default="5000ms",
    type=Duration(100, unit="ms", whole=True),
    show_default=True,
    help="Time without an answer until a server is considered down.",
)
@directory_option
@click.option("--server", help="Run another server: redis-server, valkey-server.")
@click.option("--host", default="127.0.0.1", show_default=True, help="Address that all of them listen on.")
@cache_option
@click.option(
    "--node-option", multiple=True, metavar="NAME=VALUE", help="Directive for every server; repeatable."
)
@click.option(
    "--timeout",
    default="60s",
    type=Duration(0.1),
    show_default=True,
    help="Time for the whole command.",
)
@credentials_options
@json_option
@click.pass_context
def command(
    ctx: click.Context,
    /,
    replicas: int,
    sentinels: int,
    quorum: int | None,
    name: str,
    base_port: int | None,
    sentinel_port: int | None,
    down_after: int,
    directory: Path,
    server: str | None,
    host: str,
    cache: bool,
    node_option: tuple[str, ...],
    timeout: float,
    user: str | None,
    password: str | None,
    as_json: bool,
) -> None:
    """Start a primary, its replicas and sentinels on this machine.

    They run in the background, in their own directory. If the primary fails, the sentinels promote a replica
    and tell clients its address. Directives for the servers may also follow after --, for example: ctl
    sentinel create -- --maxmemory 1gb

    With --password, servers and sentinels require it.
    """
    _check_options(name, sentinels, quorum, user)
    given = credentials(None, password)
    directives = with_password(parse_options(node_option, ctx.meta.get(DIRECTIVES, [])), given)
    check_host(host, directives)
    directives, _ = with_mode(directives, server, cache=cache)
    spec = SentinelSpec(
        directory=directory,
        host=host,
        base_port=base_port,
        sentinel_port=sentinel_port,
        replicas=replicas,
        sentinels=sentinels,
        name=name,
        quorum=quorum or sentinels // 2 + 1,
        down_after_ms=down_after,
        failover_timeout_ms=max(60_000, 2 * down_after),
        server=server_command(server),
        directives=tuple(directives),
        credentials=given,
    )
    with progress_with_notes(quiet=as_json) as (on_event, notes):
        cluster, snapshot = run(lambda: create_watched(spec, on_event, timeout_s=timeout))
        if replicas:
            on_event(Note(cache_note("Sentinels may promote a replica that lags")))
    show_created(
        snapshot,
        cluster.directory,
        notes,
        has_tls=cluster.credentials.tls is not None,
        has_password=cluster.credentials.password is not None,
        named=is_typed("directory"),
        as_json=as_json,
    )


def _check_options(name: str, sentinels: int, quorum: int | None, user: str | None) -> None:
    """Validates the options. Raises UsageError."""
    if not name or any(char in ", " or not char.isprintable() for char in name):
        raise UsageError(
            f"--name {name!r} is invalid", "A name must not contain spaces, commas or control characters."
        )
    if quorum is not None and quorum > sentinels:
        raise UsageError(
            f"a quorum of {quorum} cannot be reached by {plural(sentinels, 'sentinel')}",
            "Give a smaller --quorum.",
        )
    if user is not None and is_typed("user"):
        raise UsageError(
            "--user is for servers that are already running",
            "New servers use the default user, with --password.",
        )
