"""How nodes meet, and how they track each other's addresses.

A node joins on an operator's command (CLUSTER MEET), or because a member gossips about it:

    meet(address) ──▶ stand-in member, random id ──link opens──▶ MEET ──PONG──▶ renamed, a member
    MEET received from a stranger ──▶ stand-in member ──link opens──▶ PING ──PONG──▶ renamed, a member
    a member's gossip about an unknown node ──▶ a member at once, under the gossiped id

MEET is the only message that makes a stranger trusted, and only an operator's command sends it. So two
clusters do not merge because an address was reused. A stand-in that does not answer within the node timeout
(at least a second) is dropped. If the stand-in's real id turns out to be known already, the known member
takes over the address and the stand-in is dropped, unless the peer is a copy
(`gossip.bus.duplicate_ids`).

Addresses. A node announces its ports in every header, and its IP address if configured to; otherwise we use
the address its PINGs come from. If these differ from what we know, the member has moved. If a member's link
answers with another id, the member is no longer there, and we drop its address until gossip brings a new one.
If none comes within the node timeout, the member is suspected like any silent one.
If the answering node is a member that we had lost, we move it to that address. So nodes that all restart at
new addresses find each other as soon as one old address leads to any of them, or an operator sends MEET.
A node learns its own address from the local address on which it received a MEET. It may have moved since it
wrote nodes.conf, so after a start it also learns it from the first PING of a member (our addition).

Source: the Redis cluster specification, "Nodes handshake".
"""

from ipaddress import ip_address

from gossip.bus.duplicate_ids import DuplicateIds
from gossip.bus.links import BusLinks
from gossip.context import Context
from gossip.effects import LogLevel
from gossip.errors import ClusterError
from gossip.member import Link, Member
from gossip.messages import GossipEntry, Header, NodeFlag, NodeId
from gossip.state import random_node_id


class Handshake:
    def __init__(self, ctx: Context, links: BusLinks, copies: DuplicateIds) -> None:
        self._ctx = ctx
        self._links = links
        self._copies = copies
        self._knows_own_address = False  # from a peer, since our start

    # joining

    def meet(self, ip: str, port: int, bus_port: int) -> None:
        """Start a handshake with the node at an address; does nothing while one is in progress.

        Raises ClusterError for an invalid address.
        """
        try:
            normal_ip = str(ip_address(ip))
        except ValueError:
            normal_ip = ""
        if not (normal_ip and 0 < port < 65536 and 0 < bus_port < 65536):
            raise ClusterError(f"Invalid node address specified: {ip}:{port}")
        self._stand_in(normal_ip, port, bus_port, wants_meet=True)

    def met(self, link: Link, header: Header) -> None:
        """Identify an unknown node that has sent MEET, over a link of our own."""
        self._stand_in(header.ip or link.peer_ip, header.port, header.bus_port, plain_port=header.plain_port)

    def _stand_in(
        self, ip: str, port: int, bus_port: int, *, plain_port: int = 0, wants_meet: bool = False
    ) -> None:
        ctx = self._ctx
        for member in ctx.state.members.values():
            if member.handshake and (member.ip, member.port, member.bus_port) == (ip, port, bus_port):
                return
        member = self._new_member(random_node_id(ctx.rng), ip, port, bus_port, plain_port)
        member.handshake, member.wants_meet = True, wants_meet
        ctx.state.add(member)
        ctx.version += 1

    def heard_of(self, entries: list[GossipEntry]) -> None:
        """Add the unknown nodes that a member gossips about. All count for how soon they are saved."""
        for member in [member for entry in entries if (member := self._add(entry))]:
            self._ctx.save_news(member)

    def _add(self, entry: GossipEntry) -> Member | None:
        ctx = self._ctx
        if not entry.ip or not entry.bus_port or entry.flags & (NodeFlag.NOADDR | NodeFlag.HANDSHAKE):
            return None
        if entry.node in ctx.state.members or ctx.state.is_forgotten(entry.node, ctx.now_ms):
            return None
        member = self._new_member(entry.node, entry.ip, entry.port, entry.bus_port, entry.plain_port)
        member.is_replica = bool(entry.flags & NodeFlag.REPLICA)
        member.is_primary = not member.is_replica and bool(entry.flags & NodeFlag.PRIMARY)
        member.no_failover = bool(entry.flags & NodeFlag.NOFAILOVER)
        if entry.flags & NodeFlag.FAIL:
            member.failed, member.failed_ms = True, ctx.now_ms
        ctx.state.add(member)
        return member

    def _new_member(self, node_id: NodeId, ip: str, port: int, bus_port: int, plain_port: int) -> Member:
        ctx = self._ctx
        member = Member(node_id, ip, port, bus_port, plain_port, created_ms=ctx.now_ms)
        member.shard_id = random_node_id(ctx.rng)
        ctx.timers.by(member, ctx.now_ms)
        return member

    def expired(self, stand_in: Member) -> bool:
        waited_ms = self._ctx.now_ms - stand_in.created_ms
        return not stand_in.queued and waited_ms > self._ctx.settings.handshake_timeout_ms

    def finish(self, link: Link, header: Header) -> bool:
        """Complete a handshake once the peer has sent its id; returns whether it is a member now."""
        ctx = self._ctx
        member = link.member
        assert member is not None
        known = ctx.state.members.get(header.sender)
        if known is not None:
            if self._copies.lives_elsewhere(known, (member.ip, header.bus_port), header):
                self._copies.note(known, member.ip, header.port)
            else:
                self._move(known, member.ip, header.port, header.bus_port, header.plain_port)
            self.forget(member)
            return False
        ctx.state.rename(member, header.sender)
        ctx.state.forgotten.pop(header.sender, None)
        member.handshake = False
        member.is_replica = bool(header.flags & NodeFlag.REPLICA)
        member.is_primary = not member.is_replica
        ctx.log(LogLevel.DEBUG, f"Handshake with node {member.node_id} completed.")
        ctx.save_news(member)
        ctx.recheck()
        return True

    def forget(self, member: Member) -> None:
        """Drop a member and its links."""
        ctx = self._ctx
        self._links.close_all_of(member)
        ctx.suspected.pop(member.node_id, None)
        if ctx.manual.replica is member:
            ctx.manual.replica = None
        ctx.state.remove(member)
        if not member.handshake:  # a stand-in is not in nodes.conf
            ctx.save()
        ctx.recheck()

    # addresses

    def update_address(self, member: Member, link: Link, header: Header) -> None:
        """Adopt the address a message came from, if it differs from the known one."""
        if link is member.link:
            return
        ip = header.ip or link.peer_ip
        if not ip:
            return
        self._move(member, ip, header.port, header.bus_port, header.plain_port)

    def hear_address(self, member: Member, entry: GossipEntry) -> None:
        """Use the gossiped address of a member that the sender can reach, but we cannot."""
        if entry.ip and entry.bus_port and not entry.flags & NodeFlag.NOADDR:
            self._move(member, entry.ip, entry.port, entry.bus_port, entry.plain_port)

    def _move(self, member: Member, ip: str, port: int, bus_port: int, plain_port: int) -> None:
        ctx = self._ctx
        new = (ip, port, bus_port, plain_port)
        if new == (member.ip, member.port, member.bus_port, member.plain_port):
            return
        if member.link is not None and (ip, bus_port) != (member.ip, member.bus_port):
            self._links.close(member.link)
        member.ip, member.port, member.bus_port, member.plain_port = new
        member.no_address = False
        # All evidence against the member concerns its old address.
        member.refused_since_ms = member.refused_ms = member.ping_sent_ms = 0
        member.pfail = member.failed = False
        member.failure_reports.clear()
        ctx.suspected.pop(member.node_id, None)
        if member.link is None:
            ctx.timers.by(member, ctx.now_ms)
        ctx.log(LogLevel.NOTICE, f"Address updated for node {member.label}, now {ip}:{port}")
        ctx.save_news(member)
        ctx.recheck()

    def answered_by_another(
        self, member: Member, sender: Member | None = None, header: Header | None = None
    ) -> None:
        """Another node answers at the member's address. If we had lost that `sender`, move it there."""
        ctx = self._ctx
        ip = member.ip
        ctx.log(LogLevel.DEBUG, f"PONG contains mismatching sender ID. About node {member.label}")
        member.no_address = True
        member.ip, member.port, member.bus_port, member.plain_port = "", 0, 0, 0
        if member.link is not None:
            self._links.close(member.link)
        ctx.timers.by(member, ctx.now_ms)
        ctx.save()
        ctx.recheck()
        if sender is None or header is None or (sender.link is not None and sender.link.is_open):
            return
        if not self._copies.lives_elsewhere(sender, (ip, header.bus_port), header):
            self._move(sender, ip, header.port, header.bus_port, header.plain_port)

    def pinged_by_member(self, link: Link) -> None:
        """A neighbour on our machine may use the loopback address, which is of no use to anybody else."""
        if not (self._knows_own_address or link.local_ip in ("127.0.0.1", "::1")):
            self.learn_own_address(link)

    def learn_own_address(self, link: Link) -> None:
        """Take the address a peer reached us at, unless one is configured."""
        me, self._knows_own_address = self._ctx.me, True
        if self._ctx.settings.announce_ip or not link.local_ip or link.local_ip == me.ip:
            return
        me.ip = link.local_ip
        self._ctx.log(LogLevel.NOTICE, f"IP address for this node updated to {me.ip}")
        self._ctx.save()
        self._ctx.recheck()
