"""Detects two processes with the same node id: a copy must not replace its original.

People start a copy of a running node's files elsewhere to get a staging system, or they clone its machine.
The copy has the original's id, and its nodes.conf leads it to the other members. It looks like a node that
has moved, except that the original is still there. To detect that, every process sends a random number in its
headers, its *run id* (`run`). redis-server and Valkey send none; for them, other ports mean another process.

The members' side. A peer may speak for a member on a new link with a run id other than the known one. We
refuse that newcomer while the member

- is alive: we heard from it within the node timeout, and either it has answered on our link to it, or the
  newcomer has another address and the member's own link to us is open;
- is awaited: we have just started, and it has not yet answered at its address in our nodes.conf. Copies may
  already be running when a cluster starts. An operator's MEET does not wait;
- is being replaced: it died after the newcomer was refused, and its replicas have newer data.

A refused PING gets a PONG with a single gossip entry, which gives the address of the node with the receiver's
id. No other entry has the flag MYSELF. A peer without a run id gets no answer. Messages from a refused peer
are ignored. An accepted newcomer may still be a copy if it was refused before, or arrived while the member
was awaited. So the member is accepted again if it returns to its old address within HOME_MS.

The newcomer's side. While more members refuse us than accept us, we are *disputed*: we do not serve, follow
no primary, acknowledge nothing, and ask again every ASK_AGAIN_MS. This lets a node move while its old process
lingers for a moment, or before anybody has noticed that its old machine lost power. No member considers a
dead node alive for longer than the node timeout. So if enough members to dispute us have refused us for
longer than that, we are a copy. We then close all links and neither send nor receive, so that we cannot
replace the original on the day it dies. A restart or CLUSTER RESET starts over.

A node that first hears of a copy after the original has died assumes that the original moved. So these rules
cannot protect the data; `gossip.elections.succession` does. For the sake of replicas that do not follow it,
such as redis-server, we send replicas nothing while any member says that our id lives elsewhere.
"""

from typing import NamedTuple

from gossip.bus.links import RETRY_MS, BusLinks
from gossip.bus.sender import NO_EXTENSIONS, Sender, gossip_entries
from gossip.context import Context, TimedTask
from gossip.effects import LogLevel
from gossip.errors import ClusterError
from gossip.member import Link, Member
from gossip.messages import GossipEntry, Header, MessageType, NodeFlag, NodeId, Ping

ASK_AGAIN_MS = 500
HOME_MS = 600_000
REPLACED_TIMEOUTS = 2
REPLACED_MS_MIN = 10_000
"""A dead primary is replaced, if at all, within REPLACED_TIMEOUTS node timeouts or this, if longer."""
SEEN_MS = 3_600_000
SEEN_MAX = 32

Endpoint = tuple[str, int]
"""IP address and bus port."""


class RefusedDuplicate(NamedTuple):
    """A refused copy of `node`; `port` is its first client port."""

    node: NodeId
    ip: str
    port: int
    heard_ms: int


class DuplicateIds:
    """Detects two processes with the same node ID.

    `disputed`: we may not act as a member. `is_copy`: we never will. `original` is the address of the node
    with our id, while it is alive. `may_feed`: replicas may receive our data.
    """

    def __init__(self, ctx: Context, outgoing: Sender, links: BusLinks) -> None:
        self._ctx = ctx
        self._outgoing = outgoing
        self._links = links
        self._begun_ms = ctx.now_ms
        self._rivals: dict[NodeId, int] = {}  # the last refused run id, by the node id it claimed
        self._homes: dict[NodeId, tuple[Endpoint, int]] = {}  # where members may come back to, and until when
        self.sightings: dict[tuple[NodeId, str, int], RefusedDuplicate] = {}
        self._since_ms: dict[NodeId, int] = {}  # when each member first reported the original alive
        self._asked_ms: dict[NodeId, int] = {}  # a member's next answer is at least this recent
        self._witnesses: set[NodeId] = set()  # have reported it for longer than a dead node can seem alive
        self.refusals: dict[NodeId, GossipEntry] = {}  # by refusing member: its gossip entry for our id
        self.admitted = False  # some member has accepted us under our id
        self.disputed = False
        self.may_feed = True
        self.is_copy = False
        self.original = ""

    # the members' side

    def refuse(self, link: Link, member: Member, header: Header, kind: MessageType | None) -> bool:
        """Whether to refuse a peer that claims to be `member` on a new inbound link; notifies the peer.

        `kind` is the type of a heartbeat, or None for any other message.
        """
        ctx = self._ctx
        endpoint = (header.ip or link.peer_ip, header.bus_port)
        is_at_home = endpoint == (member.ip, member.bus_port) and link.peer_ip == member.ip
        is_stuck = 0 < member.ping_sent_ms < ctx.now_ms - RETRY_MS
        if is_at_home and is_stuck and member.link is not None and member.link.run not in (None, header.run):
            self._links.close(member.link)  # its machine has rebooted, which TCP may take seconds to find
        lives = self.lives_elsewhere(member, endpoint, header)
        never_came = kind is not MessageType.MEET and self._has_never_come(member, endpoint)
        since_ms = member.ping_sent_ms or ctx.now_ms
        awaited = never_came and header.run and ctx.now_ms - since_ms < ctx.settings.rejoin_delay_ms
        if lives or awaited:
            if header.run and kind in (MessageType.PING, MessageType.MEET):
                # A rebooted machine waits for its successor, but must not conclude that it is a copy.
                has_rebooted = endpoint == (member.ip, member.bus_port) and not self._is_heard(member)
                self._answer(link, member, lives=lives and not has_rebooted)
            return True
        if never_came:
            self._keep_home(member)
        self._rivals.pop(member.node_id, None)
        link.run = header.run
        return False

    def lives_elsewhere(self, member: Member, endpoint: Endpoint, header: Header) -> bool:
        """Whether the member is a different process from the one that uses its id at address `endpoint`."""
        has_moved = endpoint != (member.ip, member.bus_port)
        links = (member.link, member.inbound_link if has_moved else None)
        runs = [link.run for link in links if link is not None and link.run is not None]
        if any(_is_same(member, run, header) for run in runs) or self._comes_home(member, endpoint):
            return False
        if not (runs and self._is_heard(member)):
            return self._is_being_replaced(member, header)
        if self._rivals.get(member.node_id) == header.run:  # seen twice: not just an overlapping restart
            self.note(member, endpoint[0], header.port)
        self._rivals[member.node_id] = header.run
        if header.run:
            self._keep_home(member)  # now, because gossip may move the member before we accept the newcomer
        if member.ping_sent_ms == 0:
            self._outgoing.ping(member.link)  # detects a silent death sooner
        return True

    def _is_heard(self, member: Member) -> bool:
        return self._ctx.now_ms - member.data_received_ms < self._ctx.settings.node_timeout_ms

    def _has_never_come(self, member: Member, endpoint: Endpoint) -> bool:
        """Whether our nodes.conf has the member elsewhere, and it has not answered there."""
        has_moved = endpoint != (member.ip, member.bus_port)
        is_from_file = member.created_ms <= self._begun_ms
        return has_moved and is_from_file and not (member.reached or member.no_address)

    def _keep_home(self, member: Member) -> None:
        self._homes[member.node_id] = (member.ip, member.bus_port), self._ctx.now_ms + HOME_MS

    def _comes_home(self, member: Member, endpoint: Endpoint) -> bool:
        home, until_ms = self._homes.get(member.node_id, (None, 0))
        if endpoint != home or home == (member.ip, member.bus_port):
            return False
        del self._homes[member.node_id]
        return self._ctx.now_ms < until_ms

    def _is_being_replaced(self, member: Member, header: Header) -> bool:
        if not header.run or self._rivals.get(member.node_id) != header.run:
            return False
        ctx = self._ctx
        silent_ms = ctx.now_ms - member.data_received_ms
        # Our own suspicion is not enough: on a busy machine we may suspect the replica that is taking over.
        able = bool(member.slots) and any(not replica.failed for replica in member.replicas)
        return able and silent_ms < max(REPLACED_TIMEOUTS * ctx.settings.node_timeout_ms, REPLACED_MS_MIN)

    def _answer(self, link: Link, member: Member, *, lives: bool) -> None:
        """Send the peer the address at which the node with its id is alive or (not `lives`) awaited."""
        (entry,) = gossip_entries([member])
        heard_s = self._ctx.now_ms // 1000 if lives else 0
        entry = entry._replace(flags=entry.flags | NodeFlag.MYSELF, pong_received_s=heard_s)
        self._outgoing.send(link, Ping(self._outgoing.header(), MessageType.PONG, (entry,), NO_EXTENSIONS))

    def note(self, member: Member, ip: str, port: int) -> None:
        """Record and log a copy for the operator."""
        ctx = self._ctx
        key = (member.node_id, ip, port)
        if self.disputed:
            return
        if key not in self.sightings:
            text = (
                f"The node at {ip}:{port} is refused: it is a copy of node {member.label}, which runs at"
                f" {member.ip}:{member.port}."
            )
            ctx.log(LogLevel.WARNING, text)
            while len(self.sightings) >= SEEN_MAX:
                del self.sightings[next(iter(self.sightings))]
        self.sightings[key] = RefusedDuplicate(*key, ctx.now_ms)

    def seen(self, now_ms: int) -> list[RefusedDuplicate]:
        """Copies that were refused in the last hour."""
        return [each for each in self.sightings.values() if now_ms - each.heard_ms < SEEN_MS]

    # the newcomer's side

    def refused(self, member: NodeId, entry: GossipEntry) -> None:
        """Handle a member's reply that our id belongs to another node."""
        now_ms, asked_ms = self._ctx.now_ms, self._asked_ms.get(member, 0)
        self.refusals[member] = entry
        if not entry.pong_received_s:
            self._since_ms.pop(member, None)
        elif asked_ms - self._since_ms.setdefault(member, now_ms) >= self._ctx.settings.handshake_timeout_ms:
            self._witnesses.add(member)
        self._judge()

    def admit(self, member: NodeId) -> None:
        """A member accepts us under our id."""
        if member in self._rivals and self._rivals[member] == self._ctx.state.members[member].run:
            del self._rivals[member]  # it answers at the member's address, so it was a restart
        if not self.admitted:
            self.admitted = True
            self._ctx.recheck()
        if self.refusals.pop(member, None) is not None:
            self._since_ms.pop(member, None)
            self._witnesses.discard(member)
            self._judge()

    def _judge(self) -> None:
        ctx = self._ctx
        others = [member for member in ctx.state.others() if member.node_id not in self.refusals]
        admitting = sum(member.run is not None for member in others)
        was_disputed, self.disputed = self.disputed, len(self.refusals) > admitting
        living = [entry for entry in self.refusals.values() if entry.pong_received_s]
        if self.may_feed == bool(living):
            self.may_feed = not living
            ctx.recheck()
        self.original = f"{living[0].ip}:{living[0].port}" if self.disputed and living else ""
        if self.disputed != was_disputed:
            ctx.log(LogLevel.NOTICE, self._describe())
            ctx.recheck()
        if self.original and len(self._witnesses) > admitting:
            self._stand_aside()
        elif self.refusals:
            ctx.timers.by(TimedTask.DISPUTE, ctx.now_ms + ASK_AGAIN_MS)

    def _describe(self) -> str:
        if not self.disputed:
            return "The other nodes accept this node's identity."
        if self.original:
            return f"The other nodes know this node's ID at another address, {self.original}."
        return "The other nodes still expect this node at its old address."

    @property
    def may_follow(self) -> bool:
        """Whether this replica may receive and acknowledge its primary's stream: it is accepted as itself."""
        return self.admitted and not self.disputed

    def proceed(self) -> None:
        """Ping again the members that refuse us."""
        ctx = self._ctx
        if self.is_copy or not self.refusals:
            return
        for node_id in self.refusals:
            member = ctx.state.members.get(node_id)
            if member is not None and member.link is not None and not member.link.unanswered:
                self._asked_ms[node_id] = ctx.now_ms
                self._outgoing.ping(member.link)
        ctx.timers.at(TimedTask.DISPUTE, ctx.now_ms + ASK_AGAIN_MS)

    def _stand_aside(self) -> None:
        ctx = self._ctx
        self.is_copy = True
        for member in ctx.state.members.values():
            member.queued = False
        for link in list(ctx.links.values()):
            self._links.close(link)
        text = (
            f"This node is a copy of the one at {self.original}, which is still running. It serves no"
            " clients and does not contact that cluster. `ctl cluster adopt-copy` turns copied nodes into a"
            " separate cluster. To replace the original node, stop it and restart this one."
        )
        ctx.log(LogLevel.WARNING, text)
        ctx.recheck()

    @property
    def text(self) -> str:
        """The error message with which a copy refuses requests."""
        return f"This node is a copy of the one at {self.original} and serves no clients, see its log"

    def check_is_none(self) -> None:
        """Raises ClusterError for a copy, which can do nothing in a cluster."""
        if self.is_copy:
            raise ClusterError(self.text)

    def reset(self) -> None:
        """Forget all disputes, after this node has left the cluster."""
        self.refusals.clear()
        self._since_ms.clear()
        self._witnesses.clear()
        self.disputed = self.is_copy = self.admitted = False
        self.may_feed = True
        self.original = ""


def is_refusal(ping: Ping) -> bool:
    """Whether a PONG says that its receiver's id belongs to another node."""
    return bool(ping.gossip) and bool(ping.gossip[0].flags & NodeFlag.MYSELF)


def _is_same(member: Member, run: int, header: Header) -> bool:
    """Whether a header comes from the process with run id `run`; compares ports if a run id is missing."""
    if run and header.run:
        return run == header.run
    return (header.port, header.bus_port) == (member.port, member.bus_port)
