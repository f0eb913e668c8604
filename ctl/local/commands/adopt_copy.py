"""`ctl cluster adopt-copy`"""

import shlex
from collections.abc import Sequence
from pathlib import Path

import click

from ctl.core.commands.common import (
    Verb,
    any_local_cluster,
    confirm,
    directory_option,
    json_option,
    require_created,
    run,
    yes_option,
)
from ctl.core.render import json_output
from ctl.core.render.console import say
from ctl.core.render.formatting import plural
from ctl.core.render.program_name import as_typed
from ctl.errors import CtlError, UsageError
from ctl.local.execute import ports
from ctl.local.execute.adopt import AdoptedNode, adopt_folders, adopt_local, without_data
from ctl.local.execute.cluster import LocalCluster
from ctl.membership.execute.create import ip_of
from node.base.files import exists

SAME_PORTS = (
    "The copy has the ports of its stopped original, whose clients would reach it. "
    "To avoid that, repeat this with --base-port."
)
EMPTY = "their keys were only in memory. Send SAVE to the original nodes before you copy their files."


@click.command("adopt-copy", cls=Verb, example="ctl cluster adopt-copy --dir data/staging")
@click.argument("folders", nargs=-1, metavar="[FOLDER]...", type=click.Path(exists=True, path_type=Path))
@click.option("--base-port", type=int, help="First port.  [default: as before, or where ports are free]")
@click.option("--host", help="Address that the nodes listen on.  [default: as before]")
@click.option("--name", help="With FOLDERs on several machines: the same name on each.")
@directory_option
@yes_option
@json_option
def command(
    folders: tuple[Path, ...],
    base_port: int | None,
    host: str | None,
    name: str | None,
    directory: Path,
    yes: bool,
    as_json: bool,
) -> None:
    """Turn copied nodes into a separate cluster.

    Nodes that are started from copied files have the IDs of the originals, whose cluster refuses them. This
    command gives them new IDs before they are started. They keep their slots and keys. The originals are not
    affected.

    --dir is a copy of a local cluster's directory. Its nodes get new ports; start them afterwards.

    FOLDERs belong to nodes that ctl does not start: each is a nodes.conf or contains one. When all of these
    nodes run, introduce them to each other with `ctl cluster fix --addr HOST:PORT,…`.
    """
    if folders:
        if base_port is not None or host is not None:
            raise UsageError("--base-port and --host go with --dir, not with FOLDERs", "Leave them out.")
        confirm(f"Give the nodes of {plural(len(folders), 'folder')} new IDs?", yes=yes, as_json=as_json)
        next_steps = ["Start all nodes, then: ctl cluster fix --addr HOST:PORT,…"]
        _print_adopted(adopt_folders(folders, name), next_steps, as_json=as_json)
        return
    if name is not None:
        raise UsageError("--name is for FOLDERs on several machines", "Leave it out.")
    cluster = any_local_cluster(directory)
    require_created(cluster)
    if cluster.running:
        raise CtlError(
            f"{plural(len(cluster.running), 'node', 'is')} running in {directory}",
            "Stop them first if this is the copy; if it is the original, name the copy with --dir.",
        )
    address = run(lambda: ip_of(host)) if host else cluster.host
    chosen = _ports(cluster, address, base_port)
    confirm(f"Give {plural(len(chosen), 'node')} in {directory} new IDs?", yes=yes, as_json=as_json)
    made, adopted = adopt_local(cluster, address, chosen)
    next_steps = [f"Start: ctl cluster start --dir {shlex.quote(str(made.directory))}"]
    if cluster.copied_from and exists(cluster.copied_from) and made.addresses == cluster.addresses:
        next_steps.insert(0, SAME_PORTS)
    if empty := without_data(made):
        next_steps.insert(0, f"{plural(len(empty), 'node', 'has')} no data files: {EMPTY}")
    _print_adopted(adopted, next_steps, as_json=as_json)


def _ports(cluster: LocalCluster, host: str, base_port: int | None) -> Sequence[int]:
    """The nodes' current ports if they are free and no base port is given, else new ones. Raises CtlError."""
    before = [node.port for node in cluster.nodes]
    if base_port is None and not any(ports.taken(host, port, 1) for port in before):
        return before
    use = ports.PortKind(min(before), "--base-port", has_bus=True)
    first, _ = ports.choose_base_port(host, base_port, len(before), use)
    return range(first, first + len(before))


def _print_adopted(adopted: Sequence[AdoptedNode], next_steps: Sequence[str], *, as_json: bool) -> None:
    if as_json:
        nodes = [{"node": each.location, "id": each.node_id, "former_id": each.former_id} for each in adopted]
        say(json_output.text({"adopted": nodes, "notes": list(next_steps)}))
        return
    for each in adopted:
        say(f"{each.location}  {each.node_id}  (was {each.former_id[:8]})")
    for line in next_steps:
        say(as_typed(line))
