"""Adds a node to a local cluster, or removes one. A new node gets the same directives as the others."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from ctl.access.plan.passwords import NODES
from ctl.core.plan.engines import BUS_PROTECTION
from ctl.errors import CtlError
from ctl.local.execute import cluster as local
from ctl.local.execute.cluster import LocalCluster, LocalNode
from ctl.local.execute.includes import GENERATED
from ctl.local.execute.node_conf import ZONE, Directive, quoted, render, shifted, unquoted
from ctl.local.execute.node_files import (
    included_text,
    parse_directives,
    put,
    read_directives,
    read_text,
    remove_tree,
    users_file,
    working_directory,
)
from ctl.local.execute.ports import CLUSTER, SENTINELS, SERVERS, taken
from node.base.files import exists

# Directives that `render` writes itself, or that are specific to one node.
OF_ONE_NODE = frozenset(
    (
        "port", "bind", "tls-port", "unixsocket", "dir", "logfile", "pidfile", "daemonize",
        "cluster-enabled", "cluster-config-file", "cluster-port", "cluster-announce-ip",
        "cluster-announce-port", "cluster-announce-tls-port", "cluster-announce-bus-port",
        "cluster-announce-hostname", "replicaof", "replica-announce-ip",
    )
)  # fmt: skip


def next_port(cluster: LocalCluster, *, is_sentinel: bool = False) -> int:
    """The first of `free_ports`. Raises CtlError if there is none."""
    for port in free_ports(cluster, is_sentinel=is_sentinel):
        return port
    raise CtlError(f"no free port above those of the cluster in {cluster.directory}")


def free_ports(cluster: LocalCluster, *, is_sentinel: bool = False) -> Iterator[int]:
    """The free ports above those of the servers, or of the sentinels."""
    use = CLUSTER if not cluster.watched else SENTINELS if is_sentinel else SERVERS
    kin = cluster.sentinels if is_sentinel else cluster.servers
    for port in range(max((node.port for node in kin), default=use.default - 1) + 1, use.port_max + 1):
        if not taken(cluster.host, port, 1, has_bus=use.has_bus) and not exists(
            cluster.directory / str(port)
        ):
            yield port


def start_node(cluster: LocalCluster, port: int, without: Sequence[str] = (), zone: str = "") -> LocalCluster:
    """Ensures that a node runs at `port`, creating and starting it as needed; returns the updated cluster.

    A new node copies another's directives and ACL users, except the users in `without`. It is in that node's
    availability zone unless `zone` is given. Raises CtlError.
    """
    node = next((node for node in cluster.nodes if node.port == port), LocalNode(port))

    def create(now: LocalCluster) -> LocalCluster:
        if all(each.is_stopped for each in now.nodes) and not all(each.is_stopped for each in cluster.nodes):
            raise CtlError(f"the cluster in {cluster.directory} has been stopped meanwhile")
        home = now.node_directory(node)
        directives = shifted(common_directives(now, without), port - pattern(now).port)
        if zone:
            directives = [*(each for each in directives if each[0] != ZONE), (ZONE, quoted(zone))]
        local.write_conf(now, node, render(now.host, port, home, directives, cluster.credentials.tls))
        copy_users(now, home, without)
        return now.with_node(node)

    if node not in cluster.nodes:
        local.require_current(cluster)
        cluster = local.update(cluster, create)
    return cluster if node.running else local.launch(cluster, [node])


def pattern(cluster: LocalCluster) -> LocalNode:
    """The template for a new node: preferably one that is running and uses the cluster's default server."""
    servers = [node for node in cluster.nodes if not node.is_sentinel]
    return max(servers, key=lambda node: (cluster.has_files(node), node.running, not node.server))


def common_directives(cluster: LocalCluster, without: Sequence[str] = ()) -> Iterator[Directive]:
    """The template's directives, except node-specific ones and the users in `without`. Raises CtlError."""
    conf = cluster.conf_path(pattern(cluster))
    users = _own_users(conf)
    lines = _template_lines(conf)
    if not dict(lines).keys() & {"appendonly", "include"}:  # Redis's default, which is not a new node's
        yield "appendonly", "no"
    for name, value in lines:
        if name == "aclfile" and users:
            yield name, quoted(str(users[1]))
        elif name not in OF_ONE_NODE and not (name == "user" and value.partition(" ")[0] in without):
            yield name, value


def would_require_key(cluster: LocalCluster) -> bool:
    """Whether a new node would admit only members that have the cluster's key. Raises CtlError."""
    is_off = unquoted(dict(common_directives(cluster)).get(BUS_PROTECTION, "")).lower() == "no"
    return local.is_own(cluster.server) and bool(cluster.credentials.password) and not is_off


def _template_lines(conf: Path) -> list[Directive]:
    """An `include` stays, and so does the line above the rewrite's copies of its values. But one that names
    another `dir` is replaced by its directives, or the nodes would share their data. Raises CtlError.
    """
    included = parse_directives(included_text(conf))
    if working_directory(Path(), included) != Path():
        directives = read_directives(conf)
        users = {value.partition(" ")[0]: (name, value) for name, value in directives if name == "user"}
        return [*(each for each in directives if each[0] != "user"), *users.values()]
    own, heading, generated = read_text(conf).partition(GENERATED)
    comment = [("#", heading.strip("# \n"))] if heading and included else []
    return [*parse_directives(own), *comment, *parse_directives(generated)]


def _own_users(conf: Path) -> tuple[Path, Path] | None:
    """The full and the relative path of an ACL file in one of the node's directories. Raises CtlError."""
    directives = read_directives(conf)
    path = users_file(conf.parent, directives)
    for home in (working_directory(conf.parent, directives), conf.parent):
        if path and path.is_relative_to(home):
            return path, path.relative_to(home)
    return None


def copy_users(cluster: LocalCluster, home: Path, without: Sequence[str]) -> None:
    """Gives a new node a copy of the template's ACL file, if that has its own. Raises CtlError."""
    if (users := _own_users(cluster.conf_path(pattern(cluster)))) is None:
        return
    path, name = users
    skipped = [[user] for user in without]
    lines = [line for line in read_text(path).split("\n") if line.split()[1:2] not in skipped]
    put(home / name, "\n".join(lines))


async def end_node(cluster: LocalCluster, port: int, *, remove: bool) -> LocalCluster:
    """Stops the node at `port`; with `remove`, also deletes its files and its entry in the record.

    Raises CtlError if the process cannot be stopped.
    """
    recorded = local.load(cluster.directory) or cluster  # the node may have been restarted meanwhile
    node = next((node for node in recorded.nodes if node.port == port), None)
    if node is None:
        return cluster
    if left := await local.stop([node], kill=True):
        raise CtlError(f"cannot stop process {left[0]}")
    await local.require_ended(recorded, [node])
    if not remove:
        return cluster
    try:
        remove_tree(cluster.node_directory(node))
    except OSError as error:
        raise CtlError(f"cannot remove {error.filename}: {error.strerror}") from error
    if local.load(cluster.directory) is None:  # destroyed meanwhile; an update would write the record again
        return cluster.without_node(port)
    return local.update(cluster, lambda now: now.without_node(port))


def with_files(cluster: LocalCluster, changed: Mapping[tuple[str, str], str]) -> LocalCluster:
    """Updates the record: if ctl shares TLS files with the nodes, it uses their new files from now on.

    `changed` has the new values by directive and old value.
    """

    def renamed(path: str | None, *directives: str) -> str | None:
        return next(filter(None, (changed.get((name, path)) for name in directives if path)), path)

    tls = cluster.credentials.tls
    assert tls is not None, "it speaks TLS"
    tls = replace(
        tls,
        ca_file=renamed(tls.ca_file, "tls-ca-cert-file", "tls-cert-file"),  # the latter if it is self-signed
        certificate=renamed(tls.certificate, "tls-cert-file", "tls-client-cert-file"),
        key=renamed(tls.key, "tls-key-file", "tls-client-key-file"),
    )
    cluster = replace(cluster, credentials=replace(cluster.credentials, tls=tls))
    local.save_credentials(cluster)
    return cluster


def with_password(cluster: LocalCluster, password: str, kind: str = NODES) -> LocalCluster:
    """Records the password that ctl uses from now on for the nodes, or for the SENTINELS."""
    of_sentinels = cluster.sentinel_credentials.password if kind == NODES else password
    if kind == NODES:
        cluster = replace(cluster, credentials=replace(cluster.credentials, password=password or None))
    is_same = not cluster.watched or of_sentinels == cluster.credentials.password
    cluster = replace(cluster, sentinel_password=None if is_same else of_sentinels)
    local.save_credentials(cluster)
    return cluster
