"""Outgoing messages: headers, heartbeats with their gossip, and their recipients.

A heartbeat carries our header, entries about some other members, and extensions. The entries cover a random
tenth of the members, and at least three. That mentions each member often enough for a majority's reports
about a dead node to reach every primary before they expire. All members we suspect are added, so that reports
about them spread with every heartbeat. We leave out members in handshake, members without an address, and
members with neither a link nor slots. A receiver that is marked failed gets an entry about itself, because a
primary that was paused during its own failure needs to know (`gossip.confirmation`).

A replica repeats its primary's slots and config epoch; its flags and `replica_of` say that they are not its
own.

Source: the Redis cluster specification, "Heartbeat and gossip messages" and "Heartbeat packet content".
"""

from __future__ import annotations

from collections.abc import Iterable

from gossip.context import Context
from gossip.effects import Send
from gossip.member import NOWHERE, Link, Member
from gossip.messages import (
    REPLICAS_MAX,
    Dialect,
    Extensions,
    ForgottenNode,
    GossipEntry,
    Header,
    Message,
    MessageFlag,
    MessageType,
    NodeFlag,
    Ping,
    Update,
    type_of,
)

NO_EXTENSIONS = Extensions()
UNDERSTOOD = NodeFlag.LIGHT_PUBLISH_SUPPORTED | NodeFlag.EXTENSIONS_SUPPORTED
"""The capability flags in our headers; peers use them to choose what to send (`Member.dialect`)."""


def gossip_entry(member: Member) -> GossipEntry:
    return GossipEntry(
        member.node_id,
        member.ping_sent_ms // 1000,
        member.pong_received_ms // 1000,
        member.ip,
        member.port,
        member.bus_port,
        member.flags,
        member.plain_port,
    )


class Speaker:
    def __init__(self, ctx: Context) -> None:
        self._ctx = ctx

    # one message, one link

    def send(self, link: Link | None, message: Message) -> None:
        """Queue a message; without an open link it is dropped, as if lost on the wire."""
        if link is not None and link.is_open:
            self._ctx.network.append(Send(link.id, message))
            self._ctx.sent[type_of(message)] += 1

    def header(self, message_flags: int = 0) -> Header:
        ctx = self._ctx
        me, settings, primary = ctx.me, ctx.settings, ctx.me.primary
        stands_for = primary or me
        flags = MessageFlag.EXT_DATA | message_flags
        if ctx.manual.paused:
            flags |= MessageFlag.PAUSED
        position, replicas = NOWHERE, 0
        if settings.must_acknowledge:
            position = ctx.position()
            if primary is not None and not settings.may_degrade:
                replicas = min(len(primary.replicas), REPLICAS_MAX)
        return Header(
            sender=me.node_id,
            flags=me.flags | UNDERSTOOD,
            current_epoch=ctx.state.current_epoch,
            config_epoch=stands_for.config_epoch,
            offset=ctx.host.offset(),
            slots=stands_for.slots,
            replica_of=primary.node_id if primary is not None else "",
            ip=settings.announce_ip,
            port=me.port,
            bus_port=me.bus_port,
            plain_port=me.plain_port,
            state_ok=ctx.ok,
            message_flags=flags,
            history=position.history,
            history_epoch=position.epoch,
            run=ctx.run,
            replicas=replicas,
        )

    def ping(self, link: Link | None, kind: MessageType = MessageType.PING) -> None:
        """Send a heartbeat. A PING or MEET on our own link starts the wait for its PONG."""
        if link is not None and link.is_open:
            self._beat(link, self._heartbeat(link.member, kind))

    def _heartbeat(self, receiver: Member | None, kind: MessageType) -> Ping:
        gossip = tuple([gossip_entry(about) for about in self._talked_about(receiver)])
        return Ping(self.header(), kind, gossip, self._extensions(receiver))

    def _beat(self, link: Link, heartbeat: Ping) -> None:
        if not link.inbound and heartbeat.type is not MessageType.PONG:
            assert link.member is not None
            link.unanswered += 1
            if link.member.ping_sent_ms == 0:
                link.member.ping_sent_ms = self._ctx.now_ms
        self.send(link, heartbeat)

    def update(self, link: Link | None, about: Member) -> None:
        """Tell a node with stale claims who owns the slots now."""
        claimed = about.slots - self._ctx.state.unclaimed
        self.send(link, Update(self.header(), about.node_id, about.config_epoch, claimed))

    # many

    def broadcast(self, message: Message) -> None:
        for member in self._ctx.state.others():
            self.send(member.link, message)

    def broadcast_pong(self) -> None:
        """Announce a change to every node now, without waiting for the next heartbeat."""
        self.ping_all(self._ctx.state.others(), MessageType.PONG)

    def ping_all(self, members: Iterable[Member], kind: MessageType = MessageType.PING) -> None:
        """Send a heartbeat to each member on our own link, building only one per dialect.

        A failed member gets its own heartbeat, which reports that it is marked failed.
        """
        groups: dict[int, list[Link]] = {}
        for member in members:
            if member.failed:
                self.ping(member.link, kind)
            elif member.link is not None and member.link.is_open:
                groups.setdefault(member.dialect, []).append(member.link)
        for links in groups.values():
            heartbeat = self._heartbeat(links[0].member, kind)
            for link in links:
                self._beat(link, heartbeat)

    # content

    def _talked_about(self, receiver: Member | None) -> list[Member]:
        ctx = self._ctx
        count = len(ctx.state.members)
        wanted = min(max(count // 10, 3), count - 2)
        chosen: dict[str, Member] = {}
        for member in ctx.state.random_members(ctx.rng, wanted * 3):
            if member.myself or member is receiver or member.pfail or member.handshake or member.no_address:
                continue
            if member.link is None and not member.slots:
                continue
            chosen[member.node_id] = member
            if len(chosen) == wanted:
                break
        entries = list(chosen.values())
        if ctx.suspected:
            entries += [member for member in ctx.suspected.values() if not member.no_address]
        if receiver is not None and receiver.failed:
            entries.append(receiver)
        return entries

    def _extensions(self, receiver: Member | None) -> Extensions:
        """All our extensions that the receiver understands."""
        dialect = Dialect.NONE if receiver is None else receiver.dialect
        if dialect == Dialect.NONE:
            return NO_EXTENSIONS
        me = self._ctx.me
        if dialect < Dialect.REDIS_7_2:
            return Extensions(hostname=me.hostname or None)
        said = Extensions(
            hostname=me.hostname or None,
            human_nodename=me.human_nodename or None,
            shard_id=me.shard_id,
            forgotten=self._forgotten() if self._ctx.state.forgotten else (),
        )
        if dialect < Dialect.VALKEY_8 or not me.tells_clients:
            return said
        said = said._replace(client_ipv4=me.client_ipv4 or None, client_ipv6=me.client_ipv6 or None)
        if dialect < Dialect.VALKEY_9:
            return said
        return said._replace(
            client_port=me.client_port or None,
            client_tls_port=me.client_tls_port or None,
            availability_zone=me.availability_zone or None,
        )

    def learn_dialect(self, member: Member, own_flags: int) -> None:
        """Handle a member's header flags when they change, or first arrive on a link.

        Until now the member got no extension that Redis and Valkey read differently. Valkey treats those as
        unset and sends clients to the wrong address, so we send them at once.
        """
        before, member.own_flags = member.dialect, own_flags
        if self._ctx.me.tells_clients and member.dialect > before:
            self.ping(member.link)

    def _forgotten(self) -> tuple[ForgottenNode, ...]:
        ctx = self._ctx
        ctx.state.drop_old_forgotten(ctx.now_ms)
        return tuple(
            ForgottenNode(node_id, max((until_ms - ctx.now_ms) // 1000, 1))
            for node_id, until_ms in ctx.state.forgotten.items()
        )
