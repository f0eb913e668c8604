"""The address of each node's metrics, from its own address, `metrics-port` and `metrics-bind`."""

from ctl.errors import CtlError, UnreachableError
from ctl.inspection import Inspection
from ctl.snapshot import Address, Member

WILDCARDS = {"*", "0.0.0.0", "::*", "::"}
RESTART = "in each node's configuration file, and restart the nodes in turn."


def metrics_addresses(inspection: Inspection) -> list[Address]:
    """Raises CtlError rather than leave a node out, since no alert would fire for it."""
    return sorted(_metrics_address(inspection, member) for member in inspection.snapshot.members)


def _metrics_address(inspection: Inspection, member: Member) -> Address:
    if member.view is None:
        raise UnreachableError(
            f"{member.name} does not answer, so its metrics-port is unknown",
            "Start or remove it, and keep the previous targets until then.",
        )
    config = inspection.facts_of(member).config
    if config is None:
        raise CtlError(f"{member.name} does not show its directives", "Use a login with +config|get.")
    if "metrics-port" not in config:
        raise CtlError(f"{member.name} is not a Shoal node, and serves no metrics", "Use redis_exporter.")
    own = Address(member.host, int(config["metrics-port"]))
    if not own.port:
        raise CtlError(
            f"metrics are off on {member.name}", f"Set metrics-port, such as 9121, and metrics-bind {RESTART}"
        )
    bound = [Address(host.lstrip("-"), own.port) for host in config["metrics-bind"].split()]
    if own in bound or any(each.host in WILDCARDS for each in bound):
        return own
    if usable := [each for each in bound if own.is_loopback or not each.is_loopback]:
        return usable[0]
    raise CtlError(
        f"{member.name} serves metrics only on loopback, which other machines cannot reach",
        f"Metrics have no password. Set metrics-bind to a private address, such as {member.host}, {RESTART}",
    )
