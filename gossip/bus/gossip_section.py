"""Reads a heartbeat's gossip section, about other nodes, and its extensions, about the sender.

We accept gossip only from a known member, and never about ourselves. A voter's flags about a member
add or withdraw a failure report. Reports from a voter that reaches no majority are ignored, since they say
more about it than about others, and so are reports about a member that has already failed. If the sender only
suspects a member that failed a while ago, it has missed the verdict, and gets it from us. If the sender can
reach a member that we cannot, we try the address it gives. An unknown node is added, unless an operator
recently had it forgotten.

A more recent PONG time saves us a PING of our own. In a cluster large enough to gossip about more than three
members, a PING counts as such a time for its sender. Every node pings once a second, so there is always a
recent time to spread, and the members never all ping the same node at once.

The extensions carry the host name, the human node name, the shard id, the sender's client addresses, and the
nodes it was told to forget, which we then forget too. A peer that supports extensions but sends none does not
know yet that we support them; that says nothing about its host name.

Source: the Redis cluster specification, "Heartbeat packet content"; the page of CLUSTER FORGET.
"""

from gossip.bus.detector import FailureDetector
from gossip.bus.handshake import Handshake
from gossip.bus.selection import RANDOM_ENTRIES
from gossip.bus.sender import NO_EXTENSIONS
from gossip.context import Context
from gossip.member import Member
from gossip.messages import Extensions, NodeFlag, Ping
from gossip.state import is_node_id

UNREACHABLE = NodeFlag.PFAIL | NodeFlag.FAIL
CLOCK_TOLERANCE_MS = 500


class GossipSection:
    def __init__(self, ctx: Context, detector: FailureDetector, handshake: Handshake) -> None:
        self._ctx = ctx
        self._detector = detector
        self._handshake = handshake

    def listen(self, sender: Member, ping: Ping) -> None:
        state = self._ctx.state
        members, votes = state.members, sender.votes
        latest_ms = self._ctx.now_ms + CLOCK_TOLERANCE_MS
        missed: dict[Member, int] = {}  # with the flags that the sender has for each
        unknown = []
        for entry in ping.gossip:
            about = members.get(entry.node)
            if about is None:
                if is_node_id(entry.node):
                    unknown.append(entry)
            elif entry.flags & UNREACHABLE:
                missed[about] = entry.flags
            elif not (about.myself or about.handshake):
                if about.failure_reports and votes:
                    self._detector.withdraw(about, sender)
                if not (about.ping_sent_ms or about.failure_reports or about.failed):
                    reported_ms = entry.pong_received_s * 1000
                    if about.pong_received_ms < reported_ms <= latest_ms:
                        about.pong_received_ms = reported_ms
                if (
                    about.pfail
                    or about.failed
                    or about.no_address
                    or about.refused_ms > about.data_received_ms
                ):
                    self._handshake.hear_address(about, entry)
        if unknown:
            self._handshake.heard_of(unknown)
        if len(ping.gossip) > RANDOM_ENTRIES and not (
            sender.ping_sent_ms or sender.failure_reports or sender.failed
        ):
            sender.pong_received_ms = self._ctx.now_ms
        sender.alone = bool(missed) and state.is_alone_without(missed)
        for about, flags in missed.items():
            if about.failed and flags & NodeFlag.PFAIL:
                self._detector.remind(sender, about)
            elif votes and not (sender.alone or about.failed or about.myself or about.handshake):
                self._detector.report(about, sender)

    def read_extensions(self, sender: Member, said: Extensions) -> None:
        if sender.extensions and (said == NO_EXTENSIONS or (said.voters and said.shard_id is None)):
            return
        if said is not sender.said:  # usually the same object: `gossip.wire` caches what it has decoded
            sender.said = said
            sender.secret = said.secret or ""
            self._learn_names(sender, said)
        if said.shard_id is not None:
            sender.silent_pongs = 0
            self._learn_shard(sender, said.shard_id)
        for forgotten in said.forgotten:
            self._forget_too(forgotten.node, forgotten.ttl_s)

    def _learn_names(self, sender: Member, said: Extensions) -> None:
        """Update the sender's names and client addresses."""
        names = (said.hostname or "", said.human_nodename or "", said.availability_zone or "")
        addresses = (said.client_ipv4 or "", said.client_ipv6 or "")
        ports = (said.client_port or 0, said.client_tls_port or 0)
        if (
            names == (sender.hostname, sender.human_nodename, sender.availability_zone)
            and addresses == (sender.client_ipv4, sender.client_ipv6)
            and ports == (sender.client_port, sender.client_tls_port)
        ):
            return
        sender.hostname, sender.human_nodename, sender.availability_zone = names
        sender.client_ipv4, sender.client_ipv6 = addresses
        sender.client_port, sender.client_tls_port = ports
        self._ctx.save_news(sender)
        self._ctx.routes_changed = True

    def _learn_shard(self, sender: Member, shard_id: str) -> None:
        """Update a member's shard id.

        A primary decides its shard's id; a replica decides only if we do not know its primary. A recorded
        shard keeps its id while it has slots: its primary may have been reset, and we need the record.
        """
        if self._ctx.is_recorded and sender is self._ctx.me.primary and self._ctx.has_slots_at_stake:
            return
        if sender.primary is None and self._ctx.state.set_shard(sender, shard_id):
            self._ctx.save_news(sender)

    def _forget_too(self, node_id: str, ttl_s: int) -> None:
        ctx = self._ctx
        member = ctx.state.members.get(node_id)
        if member is None or member.myself or member.handshake or member is ctx.me.primary:
            return
        if member.named_vote:
            return
        ctx.state.forgotten[node_id] = ctx.now_ms + ttl_s * 1000
        self._handshake.forget(member)
