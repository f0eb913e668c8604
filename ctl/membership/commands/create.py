"""`ctl cluster create`"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import click
import trio
from click.core import ParameterSource

from ctl.access.execute.missed_rotation import require_rotated
from ctl.access.plan.copy_users import differences
from ctl.changes.execute.only_copy import own_libraries
from ctl.core.commands.addresses import address, zone_names
from ctl.core.commands.common import (
    Decorated,
    Verb,
    confirm,
    credentials,
    credentials_options,
    directory_option,
    json_option,
    needs_directory,
    run,
    yes_option,
)
from ctl.core.commands.durations import Duration
from ctl.core.execute.connect.call import call_each
from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.core.execute.read.gather import refused
from ctl.core.execute.read.inspection import inspection_of
from ctl.core.execute.read.sharing import require_admitted
from ctl.core.execute.read.users import unite_users
from ctl.core.plan.engines import check_compatible, uses_key
from ctl.core.plan.proxy import proxy_directives
from ctl.core.plan.steps import Note, OnEvent
from ctl.core.render.progress import progress_with_notes
from ctl.errors import StoppedByUserError, UsageError
from ctl.local.execute.cluster import server_command
from ctl.local.execute.node_conf import ZONE, Directive, parse_options, unquoted, with_password
from ctl.local.execute.open_access import OPEN, is_open_despite_password
from ctl.local.execute.start import start_nodes, stopped_among
from ctl.membership import render as created
from ctl.membership.execute.create import (
    EXISTS,
    STALL_S,
    START_S,
    LocalSpec,
    ask_empty,
    create_local,
    existing_local,
    find_existing,
    join,
    resolve,
)
from ctl.membership.plan.create import Layout, plan_layout, with_voters
from ctl.roles.plan.durable import POLICY, durable_directives
from ctl.roles.plan.modes import (
    CACHE,
    DURABLE_NOTE,
    TO_DURABLE,
    cache_note,
    mode_directives,
    weakening_directive,
)
from ctl.roles.plan.records import support_records
from ctl.roles.plan.voters import check_write_alone
from ctl.slots.plan.one_shard import NODES, ONE_SHARD, PROXY_PORT, require_one_primary
from ctl.slots.plan.unsharded import require_agreement
from ctl.snapshot import Address, ClusterSnapshot, NodeView, server_name
from ctl.text import listed
from node.base.modes import CACHE_VARIABLE
from node.resp.client import ReplyError

DIRECTIVES = "ctl.directives"
LOCAL_ONLY = (
    "nodes",
    "base_port",
    "directory",
    "server",
    "host",
    "zones",
    "one_shard",
    "durable",
    "write_alone",
    "proxy_port",
    "node_option",
)
LOCAL = "local"
"""The value of --witness without an address."""
WILDCARDS = ("0.0.0.0", "::", "*")


class CreateVerb(Verb):
    """Removes `-- --directive value …` from the arguments, which click would otherwise parse as addresses."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if "--" in args:
            at = args.index("--")
            ctx.meta[DIRECTIVES] = args[at + 1 :]
            args = args[:at]
        return super().parse_args(ctx, args)


def mode_options(function: Decorated) -> Decorated:
    cache = click.option(
        "--cache",
        is_flag=True,
        envvar=CACHE_VARIABLE,
        help=f"Acknowledge writes at once, although a failure may lose them.  [env var: {CACHE_VARIABLE}]",
    )
    durable = click.option(
        "--durable", is_flag=True, help="Always wait for a replica: refuse writes while too few are up."
    )
    return cache(durable(function))


def _witness(text: str | Address) -> str | Address:
    return text if text == LOCAL else address(text)


@click.command("create", cls=CreateVerb, example="ctl cluster create --nodes 6 --replicas 1")
@click.argument("addresses", nargs=-1, type=address, metavar="[HOST:PORT]...")
@click.option("--nodes", default=6, type=click.IntRange(1, 1000), show_default=True, help="Nodes to start.")
@click.option("--replicas", default=1, type=click.IntRange(0, 100), show_default=True, help="Per primary.")
@click.option("--base-port", type=int, help="First port.  [default: 7000, or where ports are free]")
@directory_option
@click.option("--server", help="Run another server: redis-server, valkey-server.")
@click.option("--host", default="127.0.0.1", show_default=True, help="Address that local nodes listen on.")
@click.option(
    "--zones", type=zone_names, metavar="A,B,...|N", help="Availability zones, given to local nodes in turn."
)
@click.option(
    "--voters/--no-voters",
    default=None,
    help="Let replicas vote in a failover.  [default: unless it is a cache with three shards or more]",
)
@click.option(
    "--witness",
    type=_witness,
    is_flag=False,
    flag_value=LOCAL,
    metavar="[HOST:PORT]",
    help="One more node, which votes and holds no data.",
)
@click.option(
    "--one-shard",
    is_flag=True,
    help=f"Take any keys, like a single server: {NODES} nodes and proxy port {PROXY_PORT} by default.",
)
@mode_options
@click.option(
    "--write-alone",
    is_flag=True,
    help="The last node of any shard goes on writing, with one copy.",
)
@click.option(
    "--proxy-port",
    type=click.IntRange(1, 65535),
    help="Serve the whole cluster on this port, with unsharded databases 1 to 15.",
)
@click.option(
    "--node-option", multiple=True, metavar="NAME=VALUE", help="Directive for every node; repeatable."
)
@click.option(
    "--timeout",
    type=Duration(0.1),
    help=f"Time for the whole command.  [default: until there is no progress for {STALL_S:g} s]",
)
@click.option("--if-missing", is_flag=True, help="Do nothing if this cluster already exists.")
@credentials_options
@yes_option
@json_option
@click.pass_context
def command(
    ctx: click.Context,
    /,
    addresses: tuple[Address, ...],
    replicas: int,
    voters: bool | None,
    witness: str | Address | None,
    user: str | None,
    password: str | None,
    timeout: float | None,
    if_missing: bool,
    yes: bool,
    as_json: bool,
    **local_options: Any,
) -> None:
    """Start a local cluster, or join running nodes to one.

    Without ADDRESSES, starts nodes on this machine in the background, in their own directory. Directives for
    them may also follow after --, for example: ctl cluster create -- --cluster-node-timeout 2000

    The new nodes require the password in --password or SHOAL_PASSWORD, and ctl remembers it.

    With ADDRESSES (host:port ...), joins running, empty nodes, after a confirmation.

    With --if-missing the command can be repeated: if the cluster exists, ctl waits until it is healthy,
    starts stopped nodes if they are local, and changes nothing else.
    """
    given = credentials(user, password)
    directives = ctx.meta.get(DIRECTIVES, [])
    opts = CreateOptions(timeout, if_missing, yes, as_json, voters, witness is not None)
    _check_witness(witness, addresses, voters=voters)
    if addresses:
        _reject_local_options(ctx, directives)
        makes_cache = _is_given(ctx, "cache") or voters is False  # the variable is for new nodes only
        opts = replace(opts, makes_cache=makes_cache, expects_cache=makes_cache or local_options["cache"])
        addresses += (witness,) if isinstance(witness, Address) else ()
        _make_of_running(addresses, replicas, given, opts)
        return
    if local_options["one_shard"]:
        local_options["nodes"] = _nodes_of_one_shard(ctx)
        local_options["proxy_port"] = local_options["proxy_port"] or PROXY_PORT
        replicas = local_options["nodes"] - 1
    spec, note = _local_spec(
        replicas=replicas, voters=voters, credentials=given, directives=directives, **local_options
    )
    spec = replace(spec, node_count=spec.node_count + opts.witness, voters=voters, witness=opts.witness)
    if local_options["write_alone"]:
        check_write_alone(
            spec.node_count, durable=local_options["durable"] or not local_options["cache"], voters=voters
        )
    _make_local(spec, opts, note, named=needs_directory())


@dataclass(frozen=True, slots=True)
class CreateOptions:
    """Settings shared by both ways of creating a cluster. With `witness`, the last node is one."""

    timeout_s: float | None
    if_missing: bool
    yes: bool
    as_json: bool
    voters: bool | None
    witness: bool
    makes_cache: bool = False  # of nodes that are running
    expects_cache: bool = False


def _nodes_of_one_shard(ctx: click.Context) -> int:
    """The number of nodes, from --nodes or --replicas. Raises UsageError if they disagree."""
    implied = {"nodes": ctx.params["nodes"], "replicas": ctx.params["replicas"] + 1}
    given = {nodes for name, nodes in implied.items() if _is_given(ctx, name)}
    if len(given) > 1:
        raise UsageError("--one-shard has one more node than replicas", "Give only --nodes or --replicas.")
    return int(given.pop()) if given else NODES


def _is_given(ctx: click.Context, name: str) -> bool:
    return ctx.get_parameter_source(name) == ParameterSource.COMMANDLINE


def _check_witness(
    witness: str | Address | None, addresses: Sequence[Address], *, voters: bool | None
) -> None:
    if witness is not None and voters is False:
        raise UsageError("--witness and --no-voters are mutually exclusive", "A witness is a named voter.")
    if witness == LOCAL and addresses:
        raise UsageError("--witness needs an address, like the other nodes", "Give --witness HOST:PORT.")
    if isinstance(witness, Address) and not addresses:
        raise UsageError("--witness takes no address for a local cluster", "ctl starts the witness too.")


def _make_of_running(
    addresses: tuple[Address, ...], replicas: int, credentials: Credentials, opts: CreateOptions
) -> None:
    if opts.if_missing:
        with progress_with_notes(quiet=opts.as_json) as (on_event, notes):
            there = run(lambda: _find(addresses, credentials, on_event, opts.timeout_s or STALL_S))
        if there is not None:
            created.show(there, notes, as_json=opts.as_json)
            return
    layout = run(lambda: _plan(addresses, replicas, credentials, opts))
    if not opts.as_json:
        created.show_layout(layout)
    confirm("Create this cluster?", yes=opts.yes, as_json=opts.as_json)
    with progress_with_notes(quiet=opts.as_json) as (on_event, notes):
        snapshot = run(lambda: _join(layout, credentials, on_event, opts))
    created.show(snapshot, [*layout.notes, *notes], as_json=opts.as_json)


def _make_local(spec: LocalSpec, opts: CreateOptions, mode_note: str, *, named: bool) -> None:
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


def _local_spec(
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
    durable: bool,
    voters: bool | None,
    write_alone: bool,
    proxy_port: int | None,
    node_option: tuple[str, ...],
    directives: list[str],
    credentials: Credentials,
) -> tuple[LocalSpec, str]:
    """Also returns a note if the options make a cache without saying so."""
    parsed = with_password(parse_options(node_option, directives), credentials)
    check_host(host, parsed)
    if server not in (None, "shoal") and (password := dict(parsed).get("requirepass")):
        parsed = _with_defaults({"masterauth": password}, parsed)
    if zones and ZONE in dict(parsed):
        raise UsageError(f"--zones and the directive {ZONE} are mutually exclusive", "Give only one of them.")
    if write_alone:
        parsed = _with_defaults({POLICY: "shrink"}, parsed)
    cause = "--no-voters is given" if voters is False else ""
    parsed, note = with_mode(parsed, replicas, server, cache=cache, durable=durable, cause=cause)
    if proxy_port is not None:
        _require_shoal("--one-shard" if one_shard else "--proxy-port", server)
        tls = credentials.tls is not None
        defaults = proxy_directives(proxy_port, tls=tls, one_shard=one_shard)
        parsed = _with_defaults(defaults, parsed)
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


def check_host(host: str, directives: Sequence[Directive]) -> None:
    """Raises UsageError if clients could not use local nodes on `host`."""
    if host in WILDCARDS:
        raise UsageError(
            f"--host {host} is not an address that others can use",
            "Give the address that clients connect to.",
        )
    local_host = host.startswith("127.") or host in ("::1", "localhost")
    if not local_host and not {"requirepass", "protected-mode"} & {name for name, _ in directives}:
        raise UsageError(
            f"nodes on {host} without a password would be in protected mode and refuse all clients",
            "Add --password SECRET, or --node-option protected-mode=no to run without one.",
        )


def with_mode(
    given: Sequence[Directive],
    replicas: int,
    server: str | None,
    *,
    cache: bool,
    durable: bool,
    cause: str = "",
) -> tuple[list[Directive], str]:
    """Returns `given` plus the directives of the mode, and a note if a cache is only implied, as by `cause`.

    Raises UsageError.
    """
    values = {name: unquoted(value).lower() for name, value in given}
    if durable:
        if _is_given(click.get_current_context(), "cache"):
            raise UsageError("--cache and --durable are mutually exclusive", "Give only one of them.")
        if not replicas:
            raise UsageError(
                "--durable needs replicas, which confirm writes", "Leave it out: one copy is durable too."
            )
        _require_shoal("--durable", server)
        return _with_defaults(durable_directives(replicas), given), ""
    if server not in (None, "shoal"):
        return list(given), "" if cache else cache_note(f"{server} has no durable mode")
    if name := weakening_directive(values):
        cause = f"{name} is given"
    defaults = mode_directives(values, is_cache=cache or bool(cause))
    return _with_defaults(defaults, given), cache_note(cause) if cause and not cache else ""


def _require_shoal(option: str, server: str | None) -> None:
    if server not in (None, "shoal"):
        raise UsageError(f"{option} needs Shoal nodes, and {server} is a different server")


def _with_defaults(defaults: Mapping[str, str], given: Sequence[Directive]) -> list[Directive]:
    names = {name for name, _ in given}
    return [*(each for each in defaults.items() if each[0] not in names), *given]


def _reject_local_options(ctx: click.Context, directives: list[str]) -> None:
    given = [name for name in LOCAL_ONLY if _is_given(ctx, name)]
    if given or directives:
        option = f"--{given[0].replace('_', '-')}" if given else "directives after --"
        option = "--dir" if option == "--directory" else option
        settings = " ".join(map(" ".join, durable_directives(ctx.params["replicas"]).items()))
        replicas = len(ctx.params["addresses"]) - 1
        hints = {
            "--durable": f"Leave it out, then run `ctl cluster set-config {settings}`.",
            "--one-shard": f"Give --replicas {replicas}, then run `ctl cluster set-config {ONE_SHARD} yes`.",
        }
        raise UsageError(
            f"{option} is for nodes that create starts",
            hints.get(option, "Nodes that are given by address are already running."),
        )


async def _find(
    addresses: tuple[Address, ...], credentials: Credentials, on_event: OnEvent, timeout_s: float
) -> ClusterSnapshot | None:
    async with Fleet(credentials) as fleet:
        return await find_existing(fleet, await resolve(addresses), on_event, timeout_s=timeout_s)


async def _plan(
    addresses: tuple[Address, ...], replicas: int, credentials: Credentials, opts: CreateOptions
) -> Layout:
    async with Fleet(credentials) as fleet:
        nodes = await ask_empty(fleet, await resolve(addresses))
        with_data = len(nodes) - opts.witness
        layout = with_voters(
            plan_layout(nodes[:with_data], replicas),
            nodes[with_data:],
            opts.voters,
            is_cache=opts.makes_cache,
        )
        combined = ClusterSnapshot(tuple(nodes))
        servers = {member.server for member in combined.members}
        check_compatible(servers, "Name nodes that run the same server, or Shoal.")
        await require_admitted(fleet, nodes, servers)
        require_agreement(combined)
        require_one_primary(nodes, len(layout.shards), f"Give --replicas {with_data - 1}.")
        drift = differences(await inspection_of(fleet, combined, count_keys=False))
        if _shares_users(nodes) and any("ACL user" in note for note in drift):
            drift.append("All nodes get the users that only some have. Of differing rules, one node's win.")
        followers = [each.address for shard in layout.shards for each in shard.replicas]
        lost = await own_libraries(fleet, followers, [shard.primary.address for shard in layout.shards])
        drift += (f"{node} loses its function library {name} as a replica." for node, name in lost.items())
        caches = [str(node.address) for node in nodes if node.record_state and not node.is_durable]
        if caches and not opts.expects_cache:
            cause = f"{listed(caches, 'has')} the directives of a cache"
            drift += (f"{cause}, and can lose acknowledged writes. Afterwards, run `{TO_DURABLE}`.",)
        elif combined.mode != "cache" and not support_records(nodes):
            drift.append(cache_note("Not all nodes run Shoal"))
        elif combined.mode != "cache" and not caches:
            drift += (cache_note("--no-voters is given"),) if opts.voters is False else ()
            drift += () if opts.makes_cache else (DURABLE_NOTE,)
        return replace(layout, notes=(*layout.notes, *drift))


def _shares_users(nodes: Sequence[NodeView]) -> bool:
    return all(uses_key(server_name(node.info)) for node in nodes)


async def _join(
    layout: Layout, credentials: Credentials, on_event: OnEvent, opts: CreateOptions
) -> ClusterSnapshot:
    async with Fleet(credentials) as fleet:  # another cluster may have taken a node during the question
        await ask_empty(fleet, [node.address for node in layout.nodes])
        if _shares_users(layout.nodes):
            await unite_users(fleet, layout.nodes)
        makes_cache = opts.makes_cache or not support_records(layout.nodes)
        durable = [node.address for node in layout.nodes if node.wants_record and makes_cache]
        for each in await call_each(fleet, durable, ("CONFIG", "SET", CACHE, "yes")):
            if isinstance(each.reply, ReplyError):
                raise refused(each.node, "to become a cache", each.reply)
    try:
        return await join(layout, credentials, on_event, timeout_s=opts.timeout_s)
    except trio.Cancelled:
        raise StoppedByUserError(
            "interrupted: the nodes are running, but only partly joined",
            "To start over, send CLUSTER RESET HARD to each of them, then create again.",
        ) from None
