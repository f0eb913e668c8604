"""What a snapshot says about one member: whether it is down, has been emptied, or is in sync."""

from ctl.snapshot import ClusterSnapshot, Member, NodeView


def is_down(snapshot: ClusterSnapshot, member: Member) -> bool:
    """Whether most nodes that know the member have lost it. Whether ctl can reach it proves nothing."""
    if member.healthy:
        return False
    lines = [view.by_id.get(member.node_id) for view in snapshot.views if view is not member.view]
    missed = [line.failed or line.suspected or line.address is None for line in lines if line]
    return 2 * sum(missed) > len(missed)


def is_working(member: Member) -> bool:
    """Whether the member is healthy, and as a replica has finished its sync."""
    return member.healthy and member.link_state in ("", "up")


def is_unlinked(snapshot: ClusterSnapshot, member: Member) -> bool:
    """Whether this replica lacks a link to a working primary, although it has no election to wait for."""
    primary = snapshot.member(member.line.primary_id or "")
    if primary and not primary.healthy:  # the link to a machine that has vanished still seems to be up
        return not primary.line.slots
    return member.link_state == "down"


def took_place_of(view: NodeView, member: Member) -> bool:
    """Whether this node runs under a new id at the address or host name of a member that does not answer.

    Nodes drop a member's address as soon as another node answers there, so a missing address matches.
    """
    if member.reachable or view.myself.hostname != member.line.hostname:
        return False
    if member.address in (None, view.address, view.myself.address):
        return True
    return bool(member.line.hostname and member.address and member.address.port == view.address.port)


def has_heard(view: NodeView, member: Member) -> bool:
    """Whether this node has ever heard from the member. One that joined after its loss has not."""
    line = view.by_id.get(member.node_id)
    return bool(line and line.pong_received_ms)


def disagreement(snapshot: ClusterSnapshot) -> str:
    """A phrase about a node with another slot map than the owners have; empty if there is none.

    Open slots do not count. Nor do owners that a node has never heard from, as while it joins.
    """
    opened = {slot for m in snapshot.primaries for slot in (*m.line.migrating, *m.line.importing)}
    views = [member.view for member in snapshot.members if member.view and member.healthy]
    for owner in snapshot.slot_owners:
        for view in views if owner.healthy else ():
            seen, own = view.slots_of(owner.node_id), owner.line.slots
            if seen != own and has_heard(view, owner) and not opened.issuperset((seen - own) | (own - seen)):
                return f"{view.address} and {owner.name} disagree on the slot map"
    return ""
