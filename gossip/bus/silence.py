"""Finds a machine that has gone dark: it has lost its power or its network, and refuses nothing.

The kernel of a busy or stopped process still acknowledges TCP segments and accepts connections. So silence at
that level is evidence, as a refusal is (`gossip.bus.detector`), and a node that is merely slow never gives
it. With the default of 1.5 s for the *machine timeout*, counted from the last sign of life:

    1.0 s   the kernel sends a keepalive on the links between a primary and a replica, which are *partners*
    1.1 s   no acknowledgement: the partner begins a *search*, with a connection attempt every PROBE_MS
    1.5 s   it asks the voters to search too. A primary stops serving if they are silent as well.
    2.7 s   the partner and the voters suspect the member, and the usual verdict and election follow

Any sign of life ends a search. Only partners watch each other, so an idle node's cost does not grow with the
cluster. A search uses new connections, because TCP resends a lost segment too rarely to prove anything in a
second. It goes on slowly after a suspicion, so that the link is replaced as soon as the machine is back.

Load cannot block this evidence. The kernel sends no keepalive while data waits for a peer that does not read,
but we only answer on a member's inbound link. Clients cannot fill the bus port's accept queue. And the
kernel goes on while this process is busy, so a primary that may be replaced keeps its voters' links alive.

The adapter may have other members watched, to which it sends requests. Such a search is *local*: it makes the
member `is_silent` for this node alone, and brings no suspicion.

A primary that is cut off stops before a successor can be elected. It stops a machine timeout after the cut at
the latest. Its replica's last sign of life may be a keepalive period older than the cut, so the voters search
for longer than that period. A primary that still reaches all its replicas serves on, because nobody then asks
the voters to search.

Nodes take part only if their headers say so: any other primary would serve on beside its successor.
"""

from dataclasses import dataclass, field

from gossip.bus.detector import FailureDetector
from gossip.bus.links import RETRY_MS_PER_MEMBER, BusLinks
from gossip.bus.sender import Sender, open_links
from gossip.context import Context, TimedTask
from gossip.effects import CloseLink, LogLevel, OpenLink
from gossip.member import Link, LinkId, Member, same_shard
from gossip.messages import SEARCH_REQUESTS, MessageFlag, MessageType, Module
from gossip.settings import KEEPALIVE_MS, Sockets

OVERDUE_MS = KEEPALIVE_MS + 100
PROBE_MS = 200
PROBES_MAX = 6
"""So many attempts of a search are open at a time."""
VOTERS_MS = KEEPALIVE_MS + PROBE_MS
"""How long a search goes on after the machine timeout."""
SLOW_PROBE_MS = 400
LOOK_MS = 250
"""Members that are not partners are looked at in the same instants, so that many wake us no more often."""


@dataclass(slots=True)
class _Search:
    """`silent_ms` does not count our own stalls. It is None if we only wait for the machine's return."""

    began_ms: int
    silent_ms: int | None
    is_local: bool = False
    probed_ms: int = 0
    asked_ms: int = 0
    probes: list[LinkId] = field(default_factory=list)


class Silence:
    """Without `sockets`, the node takes no part."""

    def __init__(
        self,
        ctx: Context,
        sockets: Sockets | None,
        *,
        outgoing: Sender,
        links: BusLinks,
        detector: FailureDetector,
    ) -> None:
        self._ctx = ctx
        self._sockets = sockets
        self._outgoing = outgoing
        self._links = links
        self._detector = detector
        self._searches: dict[Member, _Search] = {}
        self._watched: dict[Member, None] = {}
        self._is_cut_off = False
        self._due_ms = 0
        self.reconfigure()

    def reconfigure(self) -> None:
        """Take part if that finds a failure sooner than the node timeout does."""
        ctx, timeout_ms = self._ctx, self._ctx.settings.machine_timeout_ms
        self.is_on = self._sockets is not None and 0 < timeout_ms < ctx.settings.node_timeout_ms - VOTERS_MS
        ctx.capabilities &= ~MessageFlag.SEARCHES
        ctx.capabilities |= MessageFlag.SEARCHES if self.is_on else 0

    def resume(self) -> None:
        """Look for new partners, unless a look is due anyway."""
        if self.is_on and not self._due_ms:
            self.proceed()

    def proceed(self) -> None:
        """Look at the partners, and advance the searches."""
        ctx = self._ctx
        partners = self._partners()
        due = [self._watch_partner(each) for each in partners]
        due += self._watch_others()
        is_exposed = self._is_cut_off or self._has_lost_replica(ctx.now_ms)
        if is_exposed or (partners and ctx.me.is_primary and not ctx.is_large):
            for voter in ctx.state.voters():
                self._keep_alive([each for each in _open_links_of(voter) if each.inbound])
        if is_exposed:
            due.append(self._keep_in_touch())
        for member, search in list(self._searches.items()):
            if self._is_over(member, search):
                self._end(member, search)
                due.append(ctx.now_ms + PROBE_MS)
            else:
                due.append(self._advance(member, search))
        self._due_ms = min(due, default=0)
        if due:
            ctx.timers.at(TimedTask.SILENCE, self._due_ms)

    # watching

    def _partners(self) -> list[Member]:
        me, primary = self._ctx.me, self._ctx.state.my_primary
        if not (self.is_on and primary is not None and primary.slots):
            return []
        replicas = [each for each in (me.replicas if primary is me else [me]) if not each.no_failover]
        partners = replicas if primary is me or not replicas else [primary]
        return [each for each in partners if each.searches and not (each.failed or each.no_address)]

    def _watch_partner(self, partner: Member) -> int:
        """Returns when to look again."""
        if (search := self._searches.get(partner)) is not None:
            search.is_local = False
            return self._ctx.now_ms + OVERDUE_MS
        if self._keep_alive(_open_links_of(partner)):  # both: a firewall may block one, and mislead one side
            partner.acknowledged_ms = self._ctx.now_ms  # they may have been idle
        return self._search_if_overdue(partner, is_local=False)

    def watch(self, member: Member) -> None:
        """Keep `is_silent` of this member current from now on."""
        self._watched[member] = None
        self._ctx.timers.by(TimedTask.SILENCE, self._ctx.now_ms)

    def _watch_others(self) -> list[int]:
        """Returns when to look again at each."""
        ctx, due = self._ctx, []
        for member in list(self._watched) if self.is_on else ():
            if ctx.state.members.get(member.node_id) is not member:
                del self._watched[member]
            elif not (member.unreachable or member.no_address or member in self._searches):
                due_ms = member.acknowledged_ms + OVERDUE_MS
                if ctx.now_ms >= due_ms - LOOK_MS:
                    self._keep_alive(_open_links_of(member)[-1:])
                    due_ms = self._search_if_overdue(member, is_local=True)
                due.append(due_ms + -due_ms % LOOK_MS)
        return due

    def _keep_alive(self, links: list[Link]) -> bool:
        """Returns whether that is new for any of them."""
        assert self._sockets is not None
        new = [each for each in links if not each.is_kept_alive]
        for link in new:
            self._sockets.keep_alive(link.id)
            link.is_kept_alive = True
        return bool(new)

    def _search_if_overdue(self, member: Member, *, is_local: bool) -> int:
        """Returns when to look again."""
        ctx = self._ctx
        due_ms = self._alive_ms(member) + OVERDUE_MS
        if ctx.now_ms < due_ms:
            return due_ms
        self._searches[member] = _Search(ctx.now_ms, OVERDUE_MS, is_local)
        return ctx.now_ms + PROBE_MS

    def _alive_ms(self, member: Member) -> int:
        """The last sign of life from the member's machine. The kernel dates it, since we may read late."""
        assert self._sockets is not None
        for link in _open_links_of(member):
            heard_ms = self._ctx.now_ms - self._sockets.silence_ms(link.id)
            member.acknowledged_ms = max(member.acknowledged_ms, heard_ms)
        return max(member.refused_ms, member.acknowledged_ms)

    # searching

    def requested(self, member: Member | None) -> None:
        """A partner of the member asks us to search for it."""
        ctx = self._ctx
        if not self.is_on or member is None or member.myself or member.no_address:
            return
        search = self._searches.get(member) or _Search(ctx.now_ms, None)
        if search.silent_ms is None or search.is_local:
            # Its last message may be the one by which it knows that it may serve.
            heard_ms = ctx.now_ms - member.data_received_ms
            search.silent_ms = min(ctx.settings.machine_timeout_ms, KEEPALIVE_MS + heard_ms)
            search.probed_ms, search.is_local = 0, False
            self._searches[member] = search
            ctx.timers.by(TimedTask.SILENCE, ctx.now_ms)

    def _advance(self, member: Member, search: _Search) -> int:
        """Takes the next step if it is due. Returns when the one after that is."""
        ctx, timeout_ms = self._ctx, self._ctx.settings.machine_timeout_ms
        is_found = member.is_silent if search.is_local else member.is_dark and member.failed
        is_decided = search.silent_ms is None or is_found
        slow_ms = max(SLOW_PROBE_MS, len(ctx.state.members) * RETRY_MS_PER_MEMBER)
        period_ms = slow_ms if is_decided else PROBE_MS
        if ctx.now_ms < search.probed_ms + period_ms:
            return search.probed_ms + period_ms
        if search.silent_ms is not None and search.probed_ms:
            search.silent_ms += min(ctx.now_ms - search.probed_ms, 2 * PROBE_MS)
        self._probe(member, search, PROBES_MAX * PROBE_MS // period_ms)
        if search.silent_ms is not None and search.silent_ms >= timeout_ms:
            if ctx.now_ms >= search.asked_ms + KEEPALIVE_MS and member in self._partners():
                search.asked_ms = ctx.now_ms
                voters = [each for each in ctx.state.voters() if each.searches and each is not member]
                request = Module(None, SEARCH_REQUESTS, 0, member.node_id.encode())
                self._outgoing.send_all(open_links(voters), request)
            if search.silent_ms >= timeout_ms + VOTERS_MS:
                self._conclude(member, search)
        return ctx.now_ms + period_ms

    def _conclude(self, member: Member, search: _Search) -> None:
        ctx = self._ctx
        if not member.is_silent:
            member.is_silent = ctx.routes_changed = True
            ctx.log(LogLevel.WARNING, f"The machine of node {member.label} does not answer.")
        if not (search.is_local or member.is_dark):
            member.dark_ms = ctx.now_ms
            self._detector.suspect(member)

    def _probe(self, member: Member, search: _Search, most: int) -> None:
        ctx = self._ctx
        if not (search.silent_ms is None or member.ping_sent_ms):
            self._outgoing.ping(member.link, brief=True)  # an answer comes however slow the network is
        while search.probes and len(search.probes) >= most:
            ctx.network.append(CloseLink(search.probes.pop(0)))
        search.probes.append(self._links.new_id())
        search.probed_ms = ctx.now_ms
        ctx.network.append(OpenLink(search.probes[-1], member.node_id, member.ip, member.bus_port, True))

    def probed(self, probe: LinkId, *, is_open: bool, is_answered: bool) -> None:
        """Take in the result of a connection attempt, if it is one of ours."""
        for member, search in self._searches.items():
            if probe in search.probes:
                if not is_open:
                    search.probes.remove(probe)
                if is_answered:
                    member.acknowledged_ms = self._ctx.now_ms
                    self._end(member, search)
                    self._ctx.timers.by(TimedTask.SILENCE, self._ctx.now_ms + PROBE_MS)
                return

    def _is_over(self, member: Member, search: _Search) -> bool:
        is_member = member.node_id in self._ctx.state.members and not member.no_address
        return not (self.is_on and is_member) or self._alive_ms(member) >= search.began_ms

    def _end(self, member: Member, search: _Search) -> None:
        ctx = self._ctx
        del self._searches[member]
        ctx.network += map(CloseLink, search.probes)
        if (member.is_silent or search.silent_ms is None) and member.ping_sent_ms and member.link is not None:
            self._links.close(member.link)  # by now, TCP may wait for many seconds before it resends
        ctx.routes_changed |= member.is_silent
        member.is_silent, member.dark_ms = False, 0
        ctx.recheck_wanted |= self._is_cut_off

    # a primary's side

    def _has_lost_replica(self, since_ms: int) -> bool:
        """Any failed member of our shard counts too: it may return on the other side of a partition."""
        me = self._ctx.me
        if not (self.is_on and me.owns_slots):
            return False
        if any(each.failed and each.searches and same_shard(each, me) for each in self._ctx.state.others()):
            return True
        sought = [each for each, search in self._searches.items() if not search.is_local]
        return any(each.primary is me and self._alive_ms(each) <= since_ms for each in sought)

    def is_cut_off(self) -> bool:
        """Whether we have lost a replica, and the machines of enough voters to elect it are silent."""
        ctx = self._ctx
        limit_ms = ctx.now_ms - ctx.settings.machine_timeout_ms
        was_cut_off = self._is_cut_off
        is_exposed = was_cut_off or self._has_lost_replica(limit_ms)
        self._is_cut_off = is_exposed and ctx.state.is_majority(
            [each.node_id for each in self._silent_voters(limit_ms)]
        )
        if self._is_cut_off and not was_cut_off:  # in a large cluster, nobody may have asked them yet
            ctx.timers.by(TimedTask.SILENCE, ctx.now_ms)
        return self._is_cut_off

    def _silent_voters(self, since_ms: int) -> list[Member]:
        voters = self._ctx.state.voters() if self.is_on and self._ctx.me.owns_slots else []
        return [each for each in voters if each.searches and self._alive_ms(each) <= since_ms]

    def _keep_in_touch(self) -> int:
        """Sends the voters' kernels something to acknowledge. Returns when we may have lost another one."""
        ctx, was_cut_off = self._ctx, self._is_cut_off
        ctx.recheck_wanted |= self.is_cut_off() != was_cut_off
        if self._is_cut_off:
            self._await_everyone()
            return ctx.now_ms + SLOW_PROBE_MS
        quiet = self._silent_voters(ctx.now_ms - KEEPALIVE_MS)
        self._outgoing.ping_all(quiet, MessageType.PONG, brief=True)
        lapses_ms = (self._alive_ms(each) + ctx.settings.machine_timeout_ms for each in quiet)
        return min((each for each in lapses_ms if each > ctx.now_ms), default=ctx.now_ms + PROBE_MS)

    def _await_everyone(self) -> None:
        """No link may stay stuck, since we serve again once all have answered a roll call."""
        ctx = self._ctx
        for member in ctx.state.others():
            if (
                not (member.no_address or member.handshake)
                and self._alive_ms(member) < ctx.now_ms - OVERDUE_MS
            ):
                self._searches.setdefault(member, _Search(ctx.now_ms, None))
                if not member.ping_sent_ms:
                    self._outgoing.ping(member.link, brief=True)


def _open_links_of(member: Member) -> list[Link]:
    """The inbound one is last."""
    return [each for each in (member.link, member.inbound_link) if each is not None and each.is_open]
