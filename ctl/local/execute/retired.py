"""Finds the stopped nodes of a local cluster that must not start again."""

from collections.abc import Collection
from contextlib import suppress

from ctl.local.execute.cluster import LocalCluster
from ctl.local.plan.retired import is_forgotten, is_overridden
from gossip.errors import NodesConfError
from gossip.nodes_conf import NodesConf, parse


def retired_ports(cluster: LocalCluster, members: Collection[str] = ()) -> set[int]:
    """The ports of overridden voters. Given the ids of the `members`, also those of forgotten nodes."""
    stopped = {node.port for node in cluster.nodes if not node.running}
    confs: dict[int, NodesConf] = {}
    for node in cluster.nodes if stopped else ():
        with suppress(OSError, NodesConfError):  # a node that cannot read its file serves nothing from it
            data = cluster.nodes_path(node).read_bytes()
            if b"vars shoal-voters" in data or (members and node.port in stopped):
                confs[node.port] = parse(data)
    return {
        port
        for port, conf in confs.items()
        if port in stopped
        and (is_overridden(conf, confs.values()) or (members and is_forgotten(conf, members)))
    }
