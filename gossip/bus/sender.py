"""Outgoing messages: headers, heartbeats with their gossip, and their recipients.

A heartbeat carries our header, entries about some other members (`gossip.bus.selection`), and extensions.

A replica repeats its primary's slots and config epoch; its flags and `replica_of` say that they are not its
own.

Source: the Redis cluster specification, "Heartbeat and gossip messages" and "Heartbeat packet content".
"""

from collections.abc import Iterable, Sequence

from gossip.bus.selection import RANDOM_ENTRIES, select
from gossip.context import Context, TimedTask
from gossip.effects import Send
from gossip.member import Link, Member, same_shard
from gossip.messages import (
    Dialect,
    Extensions,
    ForgottenNode,
    GossipEntry,
    Header,
    MemberView,
    Message,
    MessageFlag,
    MessageType,
    NodeFlag,
    Ping,
    Update,
    VoterMessage,
    VoterStep,
    type_of,
)

NO_EXTENSIONS = Extensions()
UNDERSTOOD = NodeFlag.LIGHT_PUBLISH_SUPPORTED | NodeFlag.EXTENSIONS_SUPPORTED
"""The capability flags in our headers; peers use them to choose what to send (`Member.dialect`)."""
ROUND_MEMBERS_MAX = 20
"""Limits a round of PINGs, so that the answers, which arrive together, keep no client waiting. A heartbeat
for more members than this is brief.
"""
SHARD_FIRST_MS = 20

_make = tuple.__new__  # takes half as long as calling the class


def gossip_entries(members: Iterable[Member]) -> list[GossipEntry]:
    return [
        _make(GossipEntry, (
            one.node_id, one.ping_sent_ms // 1000, one.pong_received_ms // 1000,
            one.ip, one.port, one.bus_port, one.flags, one.plain_port,
        ))
        for one in members
    ]  # fmt: skip


def open_links(members: Iterable[Member]) -> list[Link]:
    """Our open links to these members."""
    return [member.link for member in members if member.link is not None and member.link.is_open]


class Sender:
    def __init__(self, ctx: Context) -> None:
        self._ctx = ctx
        self._said_no_data_ms = 0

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
        flags = MessageFlag.EXT_DATA | ctx.capabilities | message_flags
        if ctx.manual.paused and not ctx.host.has_pending_writes():
            flags |= MessageFlag.PAUSED
        offset = ctx.host.offset()
        if primary is not None and not offset:
            self._said_no_data_ms = ctx.now_ms
        return _make(Header, (
            me.node_id, me.flags | UNDERSTOOD, ctx.state.current_epoch, stands_for.config_epoch, offset,
            stands_for.slots, "" if primary is None else primary.node_id,
            settings.announce_ip, me.port, me.bus_port, me.plain_port, ctx.ok, flags,
            me.is_durable, ctx.run, me.unproven, me.doubts, me.lineage or 0, ctx.state.voters_tag,
        ))  # fmt: skip

    def ping(self, link: Link | None, kind: MessageType = MessageType.PING, *, brief: bool = False) -> None:
        """Send a heartbeat. A PING or MEET on our own link starts the wait for its PONG."""
        if link is not None and link.is_open:
            self.tell([link], select(self._ctx, link.member, brief=brief), kind)

    def answer(self, link: Link, ping: Ping) -> None:
        """Send the PONG for a PING or MEET. In a brief one, only suspects follow the random entries."""
        if len(ping.gossip) <= RANDOM_ENTRIES or ping.gossip[RANDOM_ENTRIES].flags & NodeFlag.PFAIL:
            self.greet(link, MessageType.PONG)
        else:
            self.tell([link], select(self._ctx, link.member, brief=False, asked=ping.gossip))

    def greet(self, link: Link, kind: MessageType) -> None:
        """Send a brief heartbeat. In a large cluster, those of one batch of effects share their gossip, and
        so are mostly built and encoded once.
        """
        ctx = self._ctx
        if not ctx.is_large or ctx.suspected or (link.member is not None and link.member.failed):
            self.ping(link, kind, brief=True)
            return
        header, dialect = self.header(), link.dialect
        ping = ctx.greetings.get((kind, dialect))
        if ping is None or ping.header != header:
            gossip = tuple(gossip_entries(select(ctx, None, brief=True)))
            ping = ctx.greetings[kind, dialect] = Ping(header, kind, gossip, self._extensions(dialect))
        self._send_heartbeat(link, ping)

    def tell(
        self,
        links: Iterable[Link],
        about: list[Member],
        kind: MessageType = MessageType.PONG,
        *,
        flags: int = 0,
    ) -> None:
        """Send a heartbeat about these members on open links, building only one per dialect."""
        header, gossip = self.header(flags), tuple(gossip_entries(about))
        by_dialect: dict[int, Ping] = {}
        for link in links:
            dialect = link.dialect
            if dialect not in by_dialect:
                by_dialect[dialect] = Ping(header, kind, gossip, self._extensions(dialect))
            self._send_heartbeat(link, by_dialect[dialect])

    def _send_heartbeat(self, link: Link, ping: Ping) -> None:
        if not link.inbound and ping.type is not MessageType.PONG:
            assert link.member is not None
            link.unanswered += 1
            self._ctx.await_pong(link.member)
        self.send(link, ping)

    def update(self, link: Link | None, about: Member) -> None:
        """Tell a node with stale claims who owns the slots now."""
        claimed = about.slots - self._ctx.state.unclaimed
        self.send(link, Update(self.header(), about.node_id, about.config_epoch, claimed))

    # many

    def broadcast(self, message: Message) -> None:
        self.send_all(open_links(self._ctx.state.others()), message)

    def send_all(self, links: list[Link], message: Message) -> None:
        """Queue a message on open links."""
        self._ctx.network += [Send(link.id, message) for link in links]
        self._ctx.sent[type_of(message)] += len(links)

    def send_voters(self, links: list[Link]) -> None:
        """Send our voter set on open links (`gossip.voting.voter_sync`)."""
        if links:
            voter_set = self._ctx.state.voter_set
            view = self.view() if voter_set.needs_view else ()
            self.send_all(links, VoterMessage(self.header(), VoterStep.STATE, voter_set, view=view))

    def broadcast_pong(self) -> None:
        """Announce a change to every node now, without waiting for the next heartbeat."""
        self.ping_all(self._ctx.state.others(), MessageType.PONG)

    def announce_role(self, *, is_paused: bool) -> None:
        """Announce our new role. If a manual failover has paused clients, they must not wait for hundreds of
        messages: our shard is told first. Until the others know, the old primary redirects their clients.
        """
        ctx = self._ctx
        if ctx.is_large and is_paused:
            self.tell(open_links(each for each in ctx.state.others() if same_shard(each, ctx.me)), [])
            ctx.timers.by(TimedTask.ANNOUNCE, ctx.now_ms + SHARD_FIRST_MS)
        else:
            self.broadcast_pong()

    def announce_data(self) -> None:
        """Tell all nodes when we, as a replica, have got data: only then do they name us to clients."""
        if self._said_no_data_ms and self._ctx.host.offset():
            said_ms, self._said_no_data_ms = self._said_no_data_ms, 0
            others = self._ctx.state.others()
            if self._ctx.is_large:  # on links that were opened since, the first PING has said so
                others = [each for each in others if each.link and each.link.created_ms <= said_ms]
            self.ping_all(others, MessageType.PONG)

    def ping_all(
        self, members: Sequence[Member], kind: MessageType = MessageType.PING, *, brief: bool = False
    ) -> None:
        """Send one heartbeat to all these members, on our own links.

        A failed member gets its own heartbeat, which may report that it is marked failed.
        """
        brief |= len(members) > ROUND_MEMBERS_MAX
        for member in [member for member in members if member.failed]:
            self.ping(member.link, kind, brief=brief)
        if links := open_links(member for member in members if not member.failed):
            self.tell(links, select(self._ctx, links[0].member, brief=brief), kind)

    # content

    def view(self) -> tuple[MemberView, ...]:
        """Every claim that we know of."""
        state = self._ctx.state
        owners = state.slot_owners()
        return tuple(
            MemberView(entry, each.config_epoch, each.slots - state.unclaimed)
            for each, entry in zip(owners, gossip_entries(owners), strict=True)
        )

    def _extensions(self, dialect: int) -> Extensions:
        state, said = self._ctx.state, self._common_extensions(dialect)
        return said._replace(voters=state.voter_set) if state.has_named_voters else said

    def _common_extensions(self, dialect: int) -> Extensions:
        """All our extensions that a receiver of this dialect understands."""
        if dialect == Dialect.NONE:
            return NO_EXTENSIONS
        me = self._ctx.me
        if dialect < Dialect.REDIS_7_2:
            return Extensions(hostname=me.hostname or None)
        forgotten = self._forgotten() if self._ctx.state.forgotten else ()
        said = Extensions(me.hostname or None, me.human_nodename or None, me.shard_id, forgotten)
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
