"""Which nodes have moved, and who has to be told.

A node learns all addresses, including its own, from other nodes' messages. After a restart it takes them from
nodes.conf, so nodes that have all moved never find each other. Redis and Valkey learn
their own only from a MEET, and give clients the old one until then. A MEET at the new address repairs both.

What a node says about its address is therefore no evidence, unless it is configured. A node is where other
nodes hear it. Only if it is cut off from all of them does the address count at which ctl has reached it,
because ctl may use another network than the bus.

A copy of a node's files looks like a node that has moved, except that other nodes still hear the original
(`gossip.bus.duplicate_ids`). It is never introduced to anybody.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from ctl.core.plan.bus_contact import ANNOUNCE_IP, BusWatch, bus_address
from ctl.core.plan.steps import Await, Plan, Send, Stage
from ctl.inspection import Inspection
from ctl.membership.plan.create import meet_command
from ctl.repair.plan.repairs import Rejoin
from ctl.snapshot import Address, ClusterSnapshot, Member, NodeView


class Introduction(NamedTuple):
    """A MEET from `sender` to `target`, whose `ip_address` is its new one."""

    sender: NodeView
    target: NodeView

    @property
    def ids(self) -> tuple[str, str]:
        return self.sender.myself.node_id, self.target.myself.node_id


def new_address(inspection: Inspection, view: NodeView) -> Address | None:
    """Where the node is, if it still reports an old address. None without its facts."""
    own, snapshot = view.myself, inspection.snapshot
    if own.address is None or own.node_id not in inspection.facts:
        return None
    if _announced_ip(inspection, view):
        return None
    if not snapshot.heard_at(own.node_id) and (not view.others or any(map(view.hears, view.others))):
        return None
    found = _location(snapshot, view)
    hosts = {address.host for address in (*snapshot.heard_at(own.node_id), found) if address}
    return None if own.address.host in hosts else found


def _announced_ip(inspection: Inspection, view: NodeView) -> str:
    return (inspection.facts_of(view).config or {}).get(ANNOUNCE_IP, "")


def _location(snapshot: ClusterSnapshot, view: NodeView) -> Address | None:
    """Where other nodes can reach the node; None if ctl knows only a loopback address that they cannot."""
    found, heard = view.ip_address, snapshot.heard_at(view.myself.node_id)
    if heard:
        return found if found in heard else min(heard)
    own = view.myself.address
    return None if own and found.is_loopback and not own.is_loopback else found


def moved(looked: Inspection | ClusterSnapshot, view: NodeView) -> list[Member]:
    """The members that answer, and that this view looks for at an address where they are not."""
    inspection = looked if isinstance(looked, Inspection) else Inspection(looked)
    snapshot, found = inspection.snapshot, []
    for line in view.others:
        member = snapshot.member(line.node_id)
        if member is None or member.view is None or line.in_handshake:
            continue
        theirs = member.view
        if line.address == theirs.ip_address or line.address in snapshot.heard_at(line.node_id):
            continue
        if line.address is None:  # another node has answered there, perhaps because it is wrongly announced
            is_announced_elsewhere = _announced_ip(inspection, theirs) not in ("", theirs.ip_address.host)
            if snapshot.heard_at(line.node_id) or not is_announced_elsewhere:
                found.append(member)
        elif line.address != theirs.myself.address or new_address(inspection, theirs):
            found.append(member)
    return found


def may_be_copy(snapshot: ClusterSnapshot, view: NodeView) -> bool:
    """Whether the node reports that it is a copy, or cannot hear a node that hears its ID elsewhere."""
    node = view.myself.node_id
    return bool(view.copy_of) or any(
        line.address != view.ip_address
        and line.address in snapshot.heard_at(node)
        and other.hears(line)
        and not view.hears(back)
        for other in snapshot.views
        if (line := other.by_id.get(node)) and (back := view.by_id.get(other.myself.node_id))
        if other is not view
    )


def introductions(inspection: Inspection) -> list[Introduction]:
    """The MEETs after which all nodes know the new addresses, including their own."""
    snapshot = inspection.snapshot
    senders: dict[str, list[NodeView]] = {}
    for view in snapshot.views:
        for member in moved(inspection, view):
            senders.setdefault(member.node_id, []).append(view)
    if not (senders or any(new_address(inspection, view) for view in snapshot.views)):
        return []
    originals = {view.myself.node_id: view for view in snapshot.views if not may_be_copy(snapshot, view)}
    found = []
    for node, target in originals.items():
        chosen = [view for view in senders.get(node, ()) if view.myself.node_id in originals]
        if not chosen and new_address(inspection, target):
            others = (view for view in originals.values() if view is not target and node in view.by_id)
            chosen = sorted(others, key=lambda view: not view.hears(view.by_id[node]))[:1]
        if chosen and (address := _location(snapshot, target)):
            found += [Introduction(sender, replace(target, ip=address.host)) for sender in chosen]
    return found


def rejoin_step(inspection: Inspection) -> Rejoin | None:
    nodes = dict.fromkeys(meet.target.myself.node_id for meet in introductions(inspection))
    return Rejoin(tuple(nodes)) if nodes else None


def plan_rejoin(meets: Sequence[Introduction]) -> Plan:
    """Sends all MEETs at once: the first nodes to form a majority would mark the rest as failed."""
    nodes = {view.address: view for meet in meets for view in meet}
    sends = (Send(sender.address, meet_command(target)) for sender, target in meets)
    wait = Await("the nodes know the new addresses", tuple(nodes), partial(_unmet, meets))
    stages = (Stage("introduce", tuple(sends)), Stage("agree", (wait,)))
    return Plan("rejoin", stages, bus=BusWatch(nodes.values()))


def _unmet(meets: Sequence[Introduction], snapshot: ClusterSnapshot) -> str | None:
    views = {view.address: view for view in snapshot.views}
    for sender, target in meets:
        if (view := views.get(sender.address)) is None or not _has_met(view, target):
            return f"{sender.address} has not met {target.address} at its new address"
    return None


def _has_met(view: NodeView, target: NodeView) -> bool:
    line, address = view.by_id.get(target.myself.node_id), (target.ip, target.myself.bus_port)
    is_pending = any(each.in_handshake and bus_address(each) == address for each in view.others)
    return line is not None and view.hears(line) and not is_pending
