"""What is still missing until a primary, its replicas and their sentinels have converged."""

from collections.abc import Iterator

from ctl.core.plan.steps import first_unmet
from ctl.sentinel.snapshot import SentinelSnapshot, SentinelView, address_of, flags_of
from ctl.text import count


def unmet_condition(snapshot: SentinelSnapshot, servers: int, sentinels: int) -> str | None:
    """The first unmet condition: `servers` servers replicate, and `sentinels` know them and each other.

    Additional servers or sentinels may be known and down; they are ignored.
    """
    return first_unmet([*_servers(snapshot, servers), *_sentinels(snapshot, servers, sentinels)])


def _servers(snapshot: SentinelSnapshot, servers: int) -> Iterator[str]:
    missing = servers - len(snapshot.servers.views)
    if missing > 0:
        for address, reason in snapshot.servers.unreachable.items():
            yield f"{address} does not answer: {reason}"
        yield f"the sentinels do not know {missing} of {count(servers, 'server')} yet"
    primary = snapshot.primary
    if not primary.reachable:
        yield f"{primary.name} does not answer: {primary.reason}"
    for member in snapshot.servers.members:
        if member.view is None:
            continue
        if member.failed_by or member.suspected_by:
            yield f"{member.name} is considered down"
        if (member.view.info.get("role") == "master") is not (member is primary):
            yield f"{member.name} has not been given its role"
        if member is not primary and member.line.primary_id != primary.node_id:
            yield f"{member.name} does not follow {primary.name} yet"
        if member is not primary and member.link_state != "up":
            yield f"{member.name} is still synchronising"


def _sentinels(snapshot: SentinelSnapshot, servers: int, sentinels: int) -> Iterator[str]:
    if len(snapshot.sentinels) < sentinels:
        for address, reason in snapshot.silent.items():
            yield f"sentinel {address} does not answer: {reason}"
    for view in snapshot.sentinels:
        yield from _view(snapshot, view, servers, sentinels)


def _view(snapshot: SentinelSnapshot, view: SentinelView, servers: int, sentinels: int) -> Iterator[str]:
    who = f"sentinel {view.address}"
    if not view.primary:
        yield f"{who} does not watch the primary"
        return
    if address_of(view.primary) != snapshot.primary.address:
        yield f"{who} does not know the current primary yet"
    if view.primary.get("runid") == "":
        yield f"{who} has not reached the primary, or cannot log in there"
    if view.fails_over:
        yield f"{who} has not finished the failover"
    if len(view.peers) < sentinels - 1:
        yield f"{who} knows {len(view.peers)} of {count(sentinels - 1, 'other')}"
    if len(view.replicas) < servers - 1:
        yield f"{who} knows {len(view.replicas)} of {count(servers - 1, 'replica')}"
    alive = (peer for peer in view.peers if address_of(peer) not in snapshot.silent)
    if any({"s_down", "disconnected"} & flags_of(peer) for peer in alive):
        yield f"{who} has no link to one of the other sentinels"
    if view.quorum_problem and not snapshot.silent:
        yield f"{who} sees no quorum"
