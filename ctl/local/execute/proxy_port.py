"""The proxy port of a local cluster.

Its nodes share the port, and the system would let another cluster's nodes share it too: clients would then
reach either cluster at random. So the port must be free whenever a cluster's first node starts.
"""

from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path

from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.connect.polling import Polling
from ctl.core.plan.proxy import PORT, TLS_PORT
from ctl.errors import CtlError, UsageError
from ctl.local.execute.cluster import LocalCluster
from ctl.local.execute.node_conf import Directive
from ctl.local.execute.node_files import read_directives
from ctl.local.execute.ports import BUS_OFFSET, is_free
from ctl.snapshot import Address
from node.resp.client import LinkError, ReplyError

LISTEN_WITHIN_S = 5.0
LEAVE_S = 5.0
PAUSE_WITHIN_MS = 30_000  # a paused node cannot return, however long the pause lasts


def proxy_ports(directives: Iterable[Directive]) -> list[int]:
    given = dict(directives)
    return [
        int(given[name]) for name in (PORT, TLS_PORT) if given.get(name, "").isdecimal() and int(given[name])
    ]


def proxy_ports_of(cluster: LocalCluster) -> list[int]:
    """Reads a local cluster's proxy ports. Raises CtlError."""
    paths = filter(Path.exists, map(cluster.conf_path, cluster.nodes))
    return sorted({port for path in paths for port in proxy_ports(read_directives(path))})


def require_for_new(host: str, wanted: Iterable[int], node_ports: Collection[int]) -> None:
    """Raises CtlError if new nodes on `node_ports` cannot have the `wanted` proxy ports to themselves."""
    for port in wanted:
        if _belongs_to_node(port, node_ports):
            raise UsageError(f"the proxy port {port} is a port of a node", "Give another --proxy-port.")
        if not is_free(host, port):
            raise CtlError(
                f"the proxy port {port} is in use", "Give another --proxy-port (to `make up`: PROXY_PORT=…)."
            )


def require_for_start(cluster: LocalCluster) -> None:
    """Raises CtlError if no node of the cluster runs, and yet something listens on its proxy port."""
    for port in [] if cluster.running else proxy_ports_of(cluster):
        if not is_free(cluster.host, port):
            raise CtlError(
                f"the proxy port {port} is in use, and not by this cluster",
                f"Stop what listens there, or change the port in {cluster.directory}/*/node.conf.",
            )


async def wait_listening(cluster: LocalCluster) -> None:
    """Waits until the proxy ports are open, so that another ctl finds them in use. The wait is limited,
    because nodes that know no slot owners never open them.
    """
    ports = proxy_ports_of(cluster)
    await Polling(LISTEN_WITHIN_S).until(lambda: not any(is_free(cluster.host, port) for port in ports))


def ports_for_copy(cluster: LocalCluster, host: str, node_ports: Collection[int]) -> dict[int, int]:
    """New proxy ports by old ones. A copy keeps a port only if that is free and its nodes keep theirs."""
    before = proxy_ports_of(cluster)
    has_moved = set(node_ports) != {node.port for node in cluster.nodes}
    chosen: dict[int, int] = {}
    for old in before:
        port = old
        while (
            (has_moved and port in before)
            or port in chosen.values()
            or _belongs_to_node(port, node_ports)
            or not is_free(host, port)
        ):
            port += 1
        chosen[old] = port
    return chosen


def _belongs_to_node(port: int, node_ports: Collection[int]) -> bool:
    return port in node_ports or port - BUS_OFFSET in node_ports


async def leave_shared_port(fleet: Fleet, node: Address, for_ms: int = PAUSE_WITHIN_MS) -> None:
    """Takes a node off the port before it is paused, or the kernel would still give it connections.

    0 brings it back. It does nothing to a node that is busy or lacks the command.
    """
    with suppress(LinkError, ReplyError):
        await fleet.call(node, "CLUSTER", "LEAVE-PROXY-PORT", for_ms, timeout_s=LEAVE_S)
