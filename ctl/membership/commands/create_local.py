"""`ctl cluster create` without addresses: starts nodes on this machine."""

from pathlib import Path

from ctl.access.execute.missed_rotation import require_rotated
from ctl.core.commands.common import run
from ctl.core.execute.connect.fleet import Credentials
from ctl.core.plan.proxy import proxy_directives
from ctl.core.plan.steps import Note
from ctl.core.render.progress import progress_with_notes
from ctl.errors import UsageError
from ctl.local.execute.cluster import server_command
from ctl.local.execute.node_conf import ZONE, parse_options, with_password
from ctl.local.execute.open_access import OPEN, is_open_despite_password
from ctl.local.execute.start import start_nodes, stopped_among
from ctl.membership import render as created
from ctl.membership.commands.create_options import (
    CreateOptions,
    check_host,
    require_shoal,
    with_defaults,
    with_mode,
)
from ctl.membership.execute.create import (
    EXISTS,
    STALL_S,
    START_S,
    LocalSpec,
    create_local,
    existing_local,
)
from ctl.roles.plan.modes import DURABLE_NOTE
from ctl.slots.plan.one_shard import ONE_SHARD


def make_local(spec: LocalSpec, opts: CreateOptions, mode_note: str, *, named: bool) -> None:
    there = existing_local(spec) if opts.if_missing else None
    is_open = False
    with progress_with_notes(quiet=opts.as_json) as (on_event, notes):
        if there is None:
            cluster, snapshot = run(lambda: create_local(spec, on_event, timeout_s=opts.timeout_s))
            if note := DURABLE_NOTE if snapshot.mode == "durable" else mode_note:
                on_event(Note(note))
        else:
            cluster = there
            waiting = run(lambda: stopped_among(there, there.nodes))
            timeout_s = opts.timeout_s or STALL_S + START_S * len(waiting)
            snapshot = run(
                lambda: start_nodes(there, waiting, on_event, timeout_s=timeout_s, check=require_rotated)
            )
            on_event(Note(EXISTS))
            if spec.credentials.password not in (None, there.credentials.password):
                how = "rotate-password" if there.credentials.password else "set-config --stdin requirepass"
                on_event(Note(f"The given password was not set; use `ctl cluster {how}`."))
            running = [view.address for view in snapshot.views]
            if is_open := run(lambda: is_open_despite_password(there.credentials, running)):
                on_event(Note(OPEN))
    login = cluster.credentials
    created.show_local(
        snapshot,
        cluster.directory,
        notes,
        has_tls=login.tls is not None,
        has_password=bool(login.password) and login.user in (None, "default") and not is_open,
        named=named,
        as_json=opts.as_json,
    )


def local_spec(
    *,
    nodes: int,
    replicas: int,
    base_port: int | None,
    directory: Path,
    server: str | None,
    host: str,
    zones: tuple[str, ...] | None,
    one_shard: bool,
    cache: bool,
    proxy_port: int | None,
    node_option: tuple[str, ...],
    directives: list[str],
    credentials: Credentials,
) -> tuple[LocalSpec, str]:
    """Also returns a note if the options make a cache without saying so."""
    parsed = with_password(parse_options(node_option, directives), credentials)
    check_host(host, parsed)
    if server not in (None, "shoal") and (password := dict(parsed).get("requirepass")):
        parsed = with_defaults({"masterauth": password}, parsed)
    if zones and ZONE in dict(parsed):
        raise UsageError(f"--zones and the directive {ZONE} are mutually exclusive", "Give only one of them.")
    parsed, note = with_mode(parsed, server, cache=cache)
    if proxy_port is not None:
        require_shoal("--one-shard" if one_shard else "--proxy-port", server)
        tls = credentials.tls is not None
        defaults = proxy_directives(proxy_port, tls=tls, one_shard=one_shard)
        parsed = with_defaults(defaults, parsed)
    if dict(parsed).get(ONE_SHARD) == "yes" and nodes // (replicas + 1) > 1:
        raise UsageError(f"nodes with {ONE_SHARD} cannot form several shards", "Give --one-shard.")
    return LocalSpec(
        directory=directory,
        host=host,
        base_port=base_port,
        node_count=nodes,
        replicas=replicas,
        server=server_command(server),
        directives=tuple(parsed),
        credentials=credentials,
        zones=zones or (),
    ), note
