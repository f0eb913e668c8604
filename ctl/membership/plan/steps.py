"""Plans for the steps that change membership: joining, attaching to a primary, and leaving.

Joining works like creating a cluster, for one node: it meets all members, and meets them again in both
directions after the handshakes, since only later messages carry roles and slots. It has joined once the
others hear it, whatever it reports itself.

To leave, a node must be forgotten by all members within a minute, which is how long they ignore gossip about
a forgotten node. The node gets a soft reset too, so that it does not rejoin by itself. A handshake in
progress would bring it back, so handshakes have to end first.

Source: CLUSTER MEET, REPLICATE, FORGET, RESET.
"""

from collections.abc import Sequence

from ctl.core.plan.bus_contact import STEADY_S, BusContact, BusWatch, heard
from ctl.core.plan.steps import Await, Plan, Send, Stage, first_unmet
from ctl.membership.plan.create import PRIMARY_UNKNOWN, meet_command
from ctl.roles.plan.durable import unacknowledged
from ctl.snapshot import Address, ClusterSnapshot, NodeView


def plan_join(members: Sequence[NodeView], newcomer: NodeView, *, must_serve: bool = True) -> Plan:
    """Plans joining a node to the cluster.

    `members` are the views of the reachable nodes; `newcomer` may know some of them already. With
    `must_serve` the plan waits for its cluster_state:ok, which a Redis primary delays by up to five seconds.
    """
    known_to_all = Await(
        "every node knows every other",
        tuple(view.address for view in (*members, newcomer)),
        lambda snapshot: _strangers(snapshot, newcomer.myself.node_id, len(members) + 1),
    )
    hearing = BusContact(newcomer.myself.node_id)
    agreed = Await(
        "every node hears from the new one",
        known_to_all.nodes,
        lambda snapshot: first_unmet(
            [hearing.unmet(snapshot), _uninformed(snapshot, newcomer.myself.node_id, must_serve=must_serve)]
        ),
        STEADY_S,
    )
    meet = [Send(member.address, meet_command(newcomer)) for member in members]
    again = [Send(newcomer.address, meet_command(member)) for member in members]
    return Plan(
        f"join {newcomer.address}",
        (
            Stage("join", (*meet, known_to_all)),
            Stage("propagate the slot map", (*meet, *again)),
            Stage("agree", (agreed,)),
        ),
        bus=BusWatch((*members, newcomer), newcomer.myself.node_id),
    )


def _strangers(snapshot: ClusterSnapshot, newcomer: str, count: int) -> str | None:
    unmet = [f"{where} does not answer: {why}" for where, why in snapshot.unreachable.items()]
    for view in snapshot.views:
        known = {line.node_id for line in view.lines if not line.in_handshake}
        if newcomer not in known:
            unmet.append(f"{view.address} does not know the new node yet")
        if view.myself.node_id == newcomer and len(known) < count:
            unmet.append(f"{view.address} knows {len(known)} of {count} nodes")
    return first_unmet(unmet)


def _uninformed(snapshot: ClusterSnapshot, newcomer: str, *, must_serve: bool) -> str | None:
    """What the newcomer has yet to learn, except a failed primary's slots: only owners announce slots."""
    known = next((v.owners() for v in snapshot.views if v.myself.node_id != newcomer), {})
    down = {member.node_id for member in snapshot.failed if not member.reachable}
    wanted = {node: slots for node, slots in known.items() if node not in down}
    unmet = [f"{where} does not answer: {why}" for where, why in snapshot.unreachable.items()]
    for view in snapshot.views:
        if view.myself.node_id == newcomer and view.owners() not in (known, wanted):
            unmet.append(f"{view.address} does not know all slots yet")
        if view.myself.node_id == newcomer and must_serve and wanted == known and not view.state_ok:
            unmet.append(f"{view.address} says cluster_state:fail")
    return first_unmet(unmet)


def plan_announcement(nodes: Sequence[NodeView], node: NodeView, ip: str) -> Plan:
    """Waits until another node gets an answer from `node` at the `ip` that it announces.

    A join proves only the address in the MEET; the others switch to the announced one afterwards. That one
    gets no MEET, because it may by mistake be the address of a node in another cluster.
    """
    node_id, first_pongs = node.myself.node_id, dict[Address, int]()

    def unmet(snapshot: ClusterSnapshot) -> str | None:
        for view in snapshot.views:
            line = view.by_id.get(node_id)
            if line and line.address and line.address.host == ip and heard(line):
                first_pong_ms = first_pongs.setdefault(view.address, line.pong_received_ms)
                if line.pong_received_ms > first_pong_ms:
                    return None
        return f"no node has heard from {node.address} at {ip}"

    others = tuple(view.address for view in nodes if view.myself.node_id != node_id)
    wait = Await(f"{node.address} answers at {ip}", others, unmet)
    return Plan(wait.title, (Stage("test the announced address", (wait,)),), bus=BusWatch(nodes, node_id))


def plan_attach(nodes: Sequence[Address], replica: NodeView, primary_id: str) -> Plan:
    """Makes `replica` follow `primary_id` and waits until it is in sync. All `nodes` must be reachable."""
    replicate = Send(replica.address, ("CLUSTER", "REPLICATE", primary_id), retry_on=PRIMARY_UNKNOWN)
    heard = Await(
        "every node knows the replica's primary",
        tuple(nodes),
        lambda snapshot: _unattached(snapshot, replica.myself.node_id, primary_id),
    )
    return Plan(
        f"attach {replica.address}", (Stage("attach", (replicate,)), Stage("synchronise replicas", (heard,)))
    )


def _unattached(snapshot: ClusterSnapshot, replica: str, primary: str) -> str | None:
    answers = any(view.myself.node_id == replica for view in snapshot.views)
    unmet = [] if answers else ["the replica does not answer"]
    for view in snapshot.views:
        line = next((line for line in view.lines if line.node_id == replica), None)
        if line is None or line.primary_id != primary:
            unmet.append(f"{view.address} does not know the replica's primary yet")
        if view.myself.node_id == replica and view.info.get("master_link_status") != "up":
            unmet.append(f"{view.address} is still synchronising")
        if view.myself.node_id == primary and (waiting := unacknowledged(snapshot, view)):
            unmet.append(waiting)
    return first_unmet(unmet)


def plan_leave(snapshot: ClusterSnapshot, node: str) -> Plan:
    """Has all reachable members that know `node` forget it, and resets `node` itself if it is reachable."""
    stay = [view for view in snapshot.views if view.myself.node_id != node]
    leaving = [view for view in snapshot.views if view.myself.node_id == node and view.others]
    member = snapshot.member(node)
    addresses = {member.address, *(view.myself.address for view in leaving)} if member else set()
    met = Await(
        "no handshake with it is in progress",
        tuple(view.address for view in stay),
        lambda now: first_unmet(
            [
                f"{view.address} is in a handshake with it"
                for view in now.views
                if any(line.in_handshake and line.address in addresses for line in view.others)
            ]
        ),
    )
    forget = [
        Send(view.address, ("CLUSTER", "FORGET", node))
        for view in stay
        if node in {line.node_id for line in view.lines}
    ]
    gone = Await(
        "every node has forgotten it",
        tuple(view.address for view in stay),
        lambda now: first_unmet(
            [
                f"{view.address} still knows it"
                for view in now.views
                if node in {line.node_id for line in view.lines}
            ]
        ),
    )
    reset = [Send(view.address, ("CLUSTER", "RESET", "SOFT")) for view in leaving]
    return Plan(
        "leave",
        (Stage("end handshakes", (met,)), Stage("forget", (*forget, *reset)), Stage("agree", (gone,))),
    )
