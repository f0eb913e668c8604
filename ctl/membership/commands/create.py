"""`ctl cluster create`"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import click

from ctl.core.commands.addresses import address, zone_names
from ctl.core.commands.common import (
    credentials,
    credentials_options,
    directory_option,
    is_typed,
    json_option,
    needs_directory,
    yes_option,
)
from ctl.core.commands.durations import Duration
from ctl.errors import UsageError
from ctl.membership.commands.create_local import local_spec, make_local
from ctl.membership.commands.create_options import DIRECTIVES, CreateOptions, CreateVerb, cache_option
from ctl.membership.commands.create_running import make_of_running
from ctl.membership.execute.create import STALL_S
from ctl.slots.plan.one_shard import NODES, ONE_SHARD, PROXY_PORT
from ctl.snapshot import Address
from ctl.text import count

LOCAL_ONLY = (
    "nodes",
    "base_port",
    "directory",
    "server",
    "host",
    "zones",
    "one_shard",
    "proxy_port",
    "node_option",
)
LOCAL = "local"
"""The value of --witness without an address."""


def _witness(text: str | Address) -> str | Address:
    return text if text == LOCAL else address(text)


@click.command(
    "create",
    cls=CreateVerb,
    example="ctl cluster create --shards 3 --proxy-port 7379",
    usual="--shards --replicas --one-shard --cache --proxy-port --dir",
)
@click.argument("addresses", nargs=-1, type=address, metavar="[HOST:PORT]...")
@click.option("--nodes", default=6, type=click.IntRange(1, 1000), show_default=True, help="Nodes to start.")
@click.option("--shards", type=click.IntRange(1, 1000), help="Primaries, each with its --replicas.")
@click.option("--replicas", default=1, type=click.IntRange(0, 100), show_default=True, help="Per primary.")
@click.option("--base-port", type=int, help="First port.  [default: 7000, or where ports are free]")
@directory_option
@click.option("--server", help="Run another server: redis-server, valkey-server.")
@click.option("--host", default="127.0.0.1", show_default=True, help="Address that local nodes listen on.")
@click.option(
    "--zones", type=zone_names, metavar="A,B,...|N", help="Availability zones, given to local nodes in turn."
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
@cache_option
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
    shards: int | None,
    replicas: int,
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

    Without ADDRESSES, starts six nodes, or --shards with their replicas, in the background on this machine.
    Directives for them may follow after --, for example: ctl cluster create -- --cluster-node-timeout 2000

    The new nodes require the password in --password or SHOAL_PASSWORD, and ctl remembers it.

    With ADDRESSES (host:port ...), joins running, empty nodes, after a confirmation.

    With --if-missing the command can be repeated: if the cluster exists, ctl waits until it is healthy,
    starts stopped nodes if they are local, and changes nothing else.
    """
    given = credentials(user, password)
    directives = ctx.meta.get(DIRECTIVES, [])
    opts = CreateOptions(timeout, if_missing, yes, as_json, witness is not None)
    _check_witness(witness, addresses)
    if shards is not None:
        local_options["nodes"], replicas = _shape(ctx, shards)
    if addresses:
        _reject_local_options(ctx, directives)
        makes_cache = is_typed("cache")  # the variable is for new nodes only
        opts = replace(opts, makes_cache=makes_cache, expects_cache=makes_cache or local_options["cache"])
        addresses += (witness,) if isinstance(witness, Address) else ()
        make_of_running(addresses, replicas, given, opts)
        return
    if local_options["one_shard"]:
        local_options["nodes"] = _nodes_of_one_shard(ctx)
        local_options["proxy_port"] = local_options["proxy_port"] or PROXY_PORT
        replicas = local_options["nodes"] - 1
    spec, note = local_spec(replicas=replicas, credentials=given, directives=directives, **local_options)
    spec = replace(spec, node_count=spec.node_count + opts.witness, witness=opts.witness)
    make_local(spec, opts, note, named=needs_directory())


def _shape(ctx: click.Context, shards: int) -> tuple[int, int]:
    """The nodes, and the replicas of each primary, for --shards. Raises UsageError if options disagree."""
    if ctx.params["one_shard"] and shards > 1:
        raise UsageError(
            f"--one-shard and --shards {shards} are mutually exclusive", "Give only one of them."
        )
    nodes = len(ctx.params["addresses"]) or (ctx.params["nodes"] if is_typed("nodes") else 0)
    replicas = ctx.params["replicas"]
    if nodes and not is_typed("replicas"):
        replicas = max(0, nodes // shards - 1)
    needed = shards * (replicas + 1)
    if nodes not in (0, needed):
        raise UsageError(
            f"--shards {shards} with --replicas {replicas} takes {count(needed, 'node')}, not {nodes}",
            "Change the number of nodes, or leave out --shards.",
        )
    return needed, replicas


def _nodes_of_one_shard(ctx: click.Context) -> int:
    """The number of nodes, from --nodes or --replicas. Raises UsageError if they disagree."""
    implied = {"nodes": ctx.params["nodes"], "replicas": ctx.params["replicas"] + 1}
    given = {nodes for name, nodes in implied.items() if is_typed(name)}
    if len(given) > 1:
        raise UsageError("--one-shard has one more node than replicas", "Give only --nodes or --replicas.")
    return int(given.pop()) if given else NODES


def _check_witness(witness: str | Address | None, addresses: Sequence[Address]) -> None:
    if witness == LOCAL and addresses:
        raise UsageError("--witness needs an address, like the other nodes", "Give --witness HOST:PORT.")
    if isinstance(witness, Address) and not addresses:
        raise UsageError("--witness takes no address for a local cluster", "ctl starts the witness too.")


def _reject_local_options(ctx: click.Context, directives: list[str]) -> None:
    given = [name for name in LOCAL_ONLY if is_typed(name)]
    if given or directives:
        option = f"--{given[0].replace('_', '-')}" if given else "directives after --"
        option = "--dir" if option == "--directory" else option
        hint = "Nodes that are given by address are already running."
        if option == "--one-shard":
            replicas = len(ctx.params["addresses"]) - 1
            hint = f"Give --replicas {replicas}, then run `ctl cluster set-config {ONE_SHARD} yes`."
        raise UsageError(f"{option} is for nodes that create starts", hint)
