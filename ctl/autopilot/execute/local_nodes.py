"""What the autopilot does to a local cluster without the cluster's lock, which may not exist then."""

from collections.abc import Collection, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path

from ctl.autopilot.plan.spec import Spec
from ctl.changes.execute.journal.lock import LockedError
from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.core.plan.steps import OnEvent
from ctl.errors import CtlError, UsageError
from ctl.local.execute import cluster as local
from ctl.local.execute.cluster import LocalCluster
from ctl.local.execute.kept_files import protect_replicas
from ctl.local.execute.node_conf import quoted
from ctl.local.execute.ports import require_free
from ctl.local.execute.prefork import OWN_SERVER
from ctl.local.execute.proxy_port import require_for_start
from ctl.local.execute.reservations import reserved_directory, reserved_ports
from ctl.local.execute.start import drop_lost
from ctl.membership.execute.create import LocalSpec
from ctl.snapshot import Address, ClusterSnapshot
from ctl.text import count, listed


def new_cluster(directory: Path, spec: Spec, credentials: Credentials) -> LocalSpec:
    """The local cluster that `spec` declares. Raises UsageError if it declares too little."""
    if spec.shards is None or spec.replicas is None:
        raise UsageError(
            f"no cluster in {directory}",
            "A file with shards and replicas creates one; use --addr host:port or --dir to select another.",
        )
    return LocalSpec(
        directory=directory,
        host="127.0.0.1",
        base_port=None,
        node_count=spec.shards * (1 + spec.replicas),
        replicas=spec.replicas,
        server=OWN_SERVER,
        directives=(("requirepass", quoted(credentials.password)),) if credentials.password else (),
        credentials=credentials,
    )


def creation_texts(wanted: LocalSpec) -> tuple[str, str]:
    """The title of the action that creates the cluster, and its reason."""
    return f"create a local cluster of {count(wanted.node_count, 'node')}", f"{wanted.directory} holds none"


def reloaded(cluster: LocalCluster) -> LocalCluster:
    """The record as it is now. Raises CtlError if the cluster is gone."""
    now = local.load(cluster.directory)
    if now is None:
        raise CtlError(f"the cluster in {cluster.directory} was destroyed", "Stop the autopilot.")
    if now.phase == "failed":
        hint = f"Its logs are {now.directory}/*/node.log; `ctl cluster destroy` removes it."
        raise CtlError(f"the creation of the cluster in {now.directory} has failed", hint)
    return now


@contextmanager
def finishing_creation(cluster: LocalCluster | None) -> Iterator[None]:
    """Reserves the directory of an incomplete cluster. Raises LockedError if its creator is still running."""
    with ExitStack() as held:
        if cluster is not None and cluster.phase == "creating":
            try:
                held.enter_context(reserved_directory(cluster.directory))
            except CtlError as error:
                raise LockedError(error.text) from error
        yield


def stopped_by_operator(cluster: LocalCluster | None, snapshot: ClusterSnapshot) -> str:
    """Names the members that `ctl cluster stop` has stopped; empty if there are none."""
    if cluster is None:
        return ""
    members = {member.address for member in snapshot.members} if snapshot.covered else {*cluster.addresses}
    stopped = [node for node in cluster.nodes if node.is_stopped and cluster.has_files(node)]
    ports = [str(node.port) for node in stopped if cluster.address(node) in members]
    nodes = "all nodes" if len(ports) == len(cluster.nodes) else listed(ports)
    return f"an operator has stopped {nodes}; `ctl cluster start` ends the pause" if ports else ""


async def restart(
    cluster: LocalCluster, nodes: Collection[Address], fleet: Fleet, on_event: OnEvent, timeout_s: float
) -> None:
    """Starts crashed nodes from their files, unless another ctl has done so. Raises CtlError."""
    ports = {address.port for address in nodes}
    async with reserved_ports(lambda _: sorted(ports)):
        cluster = reloaded(cluster)
        down = [n for n in cluster.nodes if n.port in ports and not (n.running or n.is_stopped)]
        require_for_start(cluster)
        require_free(cluster.host, [node.port for node in down])
        await protect_replicas(cluster, down, fleet, on_event, unattended=True)
        cluster = local.launch(cluster, down)
        started = [node for node in cluster.nodes if node.port in ports]
        await local.wait_ready(cluster, started, fleet, timeout_s=timeout_s)


async def tidy_record(cluster: LocalCluster | None, snapshot: ClusterSnapshot) -> None:
    """Updates the record of a settled cluster, in case a ctl was killed before it could."""
    if cluster is None:
        return
    if cluster.phase == "creating":
        local.update(cluster, lambda now: replace(now, phase="ready"))
    await drop_lost(cluster, snapshot)
