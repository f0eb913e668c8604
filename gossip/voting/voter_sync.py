"""How nodes learn the voter set, and whom a cluster with named voters refuses.

Every header names its sender's stage (`gossip.voters`), and while voters are named, heartbeats carry the
whole set. A node adopts any later stage that a member reports. A node that gets a heartbeat of another stage
sends its own set on that link, before the PONG. So whoever counts answers has adopted the stage of each
answer, and no node can gather a majority of voters that have moved on. For the same reason a message of
another stage does not end its sender's silence (`gossip.health`).

Under Redis's rule, a node's idea of the majority depends on its idea of the slots' owners. A shard's replaced
primary would take itself for the only voter. So a node returns to that rule only together with the sender's
*view*: the claims that it knows. New voters get such a view too (`gossip.voting.voter_change`).

Redis and Valkey would go on counting primaries, so they are refused while voters are named.
So are the nodes of another cluster that has slots or voters of its own, and nodes with voters that this
cluster had under an earlier origin.
"""

from collections.abc import Callable, Sequence

from gossip.bus.handshake import Handshake
from gossip.bus.links import BusLinks
from gossip.bus.sender import Sender
from gossip.context import Context
from gossip.effects import LogLevel
from gossip.health import Health
from gossip.member import Link, Member
from gossip.messages import Header, MemberView, Message, MessageType, Ping, VoterMessage, VoterStep
from gossip.ownership.claims import SlotClaims
from gossip.voters import NEVER_NAMED, VoterSet, format_voters

RELOG_MS = 10_000


class VoterSync:
    """Keeps our voter set up to date. `on_adopted` is called after each new stage."""

    def __init__(
        self,
        ctx: Context,
        *,
        outgoing: Sender,
        links: BusLinks,
        handshake: Handshake,
        claims: SlotClaims,
        health: Health,
        on_adopted: Callable[[], None],
    ) -> None:
        self._ctx = ctx
        self._outgoing = outgoing
        self._links = links
        self._handshake = handshake
        self._claims = claims
        self._health = health
        self._on_adopted = on_adopted
        self._logged_ms: dict[str, int] = {}  # by reason for a refusal

    def admit(self, link: Link, sender: Member | None, header: Header, message: Message) -> bool:
        """Compare the sender's voter set with ours; False if it is refused, which closes the link."""
        state = self._ctx.state
        if not header.voters_tag and state.voter_set.named:
            self._refuse(link, header, "this cluster has named voters, which that server does not support")
            return False
        if not isinstance(message, Ping | VoterMessage):
            return True
        is_ping = isinstance(message, Ping)
        theirs = message.extensions.voters if isinstance(message, Ping) else message.voter_set
        if theirs == state.voter_set:
            return True
        is_met = sender is None and link.member is not None and link.member.handshake
        is_joining = is_met or (isinstance(message, Ping) and message.type is MessageType.MEET)
        if self._is_foreign(sender, header, theirs or NEVER_NAMED, is_joining=is_joining):
            if is_ping:
                self._outgoing.send_voters([link])  # so that it logs the reason too
            self._refuse(link, header, "it belongs to another cluster, with other voters")
            return False
        view = message.view if isinstance(message, VoterMessage) and message.step is VoterStep.STATE else None
        if theirs is not None and ((sender is not None and sender is link.member) or (is_met and is_ping)):
            self._consider(theirs, header, view)
        if theirs is None:
            must_tell = state.is_other_stage(header.voters_tag)
        else:
            must_tell = state.voter_set != theirs if view is None else state.voter_set.supersedes(theirs)
        if must_tell:
            self._outgoing.send_voters([link])
        return True

    def _is_foreign(
        self, sender: Member | None, header: Header, theirs: VoterSet, *, is_joining: bool
    ) -> bool:
        state = self._ctx.state
        if theirs.origin == state.voter_set.origin:
            return False
        if theirs.named:
            may_be_next = sender is not None and theirs.version >= state.voter_set.version
            return bool(state.voter_set.named or (state.assigned and not may_be_next))
        return bool(state.voter_set.named and sender is None and is_joining and header.slots)

    def _refuse(self, link: Link, header: Header, reason: str) -> None:
        ctx, member = self._ctx, link.member
        if ctx.now_ms - self._logged_ms.get(reason, -RELOG_MS) >= RELOG_MS:
            self._logged_ms[reason] = ctx.now_ms
            ip = header.ip or (link.peer_ip if member is None else member.ip)
            ctx.log(LogLevel.WARNING, f"The node at {ip}:{header.port} is refused: {reason}.")
        if member is not None and member.handshake:
            self._handshake.forget(member)
        else:
            self._links.close(link)

    def _consider(self, theirs: VoterSet, header: Header, view: Sequence[MemberView] | None) -> None:
        state = self._ctx.state
        if theirs.supersedes(state.voter_set) and (view is not None or not theirs.needs_view):
            state.current_epoch = max(state.current_epoch, header.current_epoch)
            self.merge(view or (), theirs)
            self.adopt(theirs)

    def adopt(self, voter_set: VoterSet) -> None:
        """Enter a later stage; it is on disk before any message names it."""
        ctx, state = self._ctx, self._ctx.state
        self._health.keep_lease()
        # Published messages have no header, so the primaries that count on us need a heartbeat first.
        peers = list(state.slot_owners()) if ctx.me.votes else []
        state.voter_set = voter_set
        ctx.save(fsync=True)
        ctx.recheck()
        sets = " to ".join(map(format_voters, voter_set.sets))
        verb = "are now" if voter_set.next is None else "are changing from"
        ctx.log(LogLevel.NOTICE, f"The voters {verb} {sets} (version {voter_set.version}).")
        if ctx.me.owns_slots:
            peers += state.voters()
        self._outgoing.ping_all(list(dict.fromkeys(peers)), brief=True)
        self._on_adopted()

    def merge(self, view: Sequence[MemberView], stage: VoterSet) -> None:
        """Add another node's view to ours, except for members that have described themselves in `stage`."""
        state = self._ctx.state
        self._handshake.heard_of([each.entry for each in view])
        for entry, config_epoch, slots in view:
            member = state.members.get(entry.node)
            if member is None or member.myself or member.handshake or member.heartbeat_tag == stage.tag:
                continue
            if slots:
                self._claims.merge(member, config_epoch, slots)
