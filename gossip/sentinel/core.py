"""The sentinel's core: what one sentinel knows, and what it does when something happens.

A state machine without I/O, like `gossip.core`. An adapter reports what happened and when, fetches the
effects with `drain`, and carries them out in order (`gossip.sentinel.effects`).

    core.opened(link, now_ms) / failed(…) / closed(…)    a connection's state changed
    core.answered(link, reply, now_ms)                   PING was answered
    core.informed(link, report, now_ms)                  INFO, parsed
    core.hello(hello, now_ms)                            heard on a channel, or published to us
    core.asked(question, now_ms)                         another sentinel's question; returns the reply
    core.heard_answer(link, master, question, answer, …) another sentinel's reply to our question
    core.tick(now_ms)                                    at `next_deadline_ms()` at the latest
    core.monitor(…), core.failover(…), …                 an operator's command

Times are milliseconds on a clock that does not jump. Call `drain` after each input. Send the reply to a
question only after its effects have been carried out, Persist first.

The parts each open with their theory: links (connections, and what a refused one means), detector (SDOWN,
ODOWN, TILT), discovery (replicas, sentinels and the current primary), election, choice, failover,
reconfigurer (misconfigured replicas), operator.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from random import Random

from gossip.sentinel.context import SentinelContext
from gossip.sentinel.detector import DownDetector
from gossip.sentinel.discovery import Discovery
from gossip.sentinel.effects import Effect
from gossip.sentinel.election import Election, majority
from gossip.sentinel.failover import Failovers
from gossip.sentinel.info import InfoReport
from gossip.sentinel.links import InstanceLinks
from gossip.sentinel.messages import Hello, IsDownReply, IsDownRequest
from gossip.sentinel.model import Address, Instance, InstanceLink, LinkId, Master, SentinelState
from gossip.sentinel.operator import SentinelAdmin
from gossip.sentinel.reconfiguration import ReplicaReconfigurer
from gossip.sentinel.settings import GlobalSettings, MasterSettings


class Sentinel:
    """One sentinel. `state` is for reading; only the core changes it."""

    def __init__(self, settings: GlobalSettings, state: SentinelState, rng: Random, now_ms: int) -> None:
        """Start up with the `state` loaded from the file."""
        ctx = self._ctx = SentinelContext(state, settings, rng, now_ms)
        self.state = state
        self.settings = settings
        self._links = InstanceLinks(ctx)
        self._detector = DownDetector(ctx)
        self._discovery = Discovery(ctx, self._links)
        self._election = Election(ctx)
        self._failovers = Failovers(ctx, self._links, self._discovery, self._election)
        self._reconfigurer = ReplicaReconfigurer(ctx, self._links)
        self._operator = SentinelAdmin(ctx, self._links, self._discovery, self._failovers)
        self._operator.begin()

    # the wrapper around every input; frequent inputs inline it, since it costs as much as they do

    @contextmanager
    def _input(self, now_ms: int) -> Iterator[SentinelContext]:
        self._detector.pass_time(now_ms)
        yield self._ctx
        self._run_due()

    def _run_due(self) -> None:
        """Do whatever is due, until nothing is."""
        ctx = self._ctx
        while (what := ctx.timers.pop(ctx.now_ms)) is not None:
            if isinstance(what, InstanceLink):
                self._links.look(what)
                if what.id in ctx.state.links:
                    self._detector.judge(what)
            elif ctx.state.masters.get(what.name) is what:
                self._detector.ask_others(what)
                self._detector.weigh(what)
                self._failovers.look(what)
                self._reconfigurer.look(what)

    # inputs

    def tick(self, now_ms: int) -> None:
        """Run the timers that are due."""
        self._detector.pass_time(now_ms)
        self._detector.leave_tilt()
        self._run_due()

    def next_deadline_ms(self) -> int:
        """When `tick` is due at the latest."""
        ctx = self._ctx
        alive_ms = ctx.now_ms + ctx.state.periods.tilt_trigger // 2
        due_ms = ctx.timers.next_ms()
        return alive_ms if due_ms is None else min(due_ms, alive_ms)

    def opened(self, link_id: LinkId, now_ms: int) -> None:
        """Report that a connection is open and authenticated."""
        with self._input(now_ms) as ctx:
            if (link := ctx.state.links.get(link_id)) is not None:
                self._links.opened(link)
                for user in link.users:
                    ctx.look_at(ctx.master_of(user))

    def failed(self, link_id: LinkId, now_ms: int, *, refused: bool) -> None:
        """The connection attempt failed; `refused`: the host answered that nothing listens there."""
        with self._input(now_ms) as ctx:
            if (link := ctx.state.links.get(link_id)) is not None:
                self._links.failed(link, refused=refused)
                self._detector.judge(link)

    def closed(self, link_id: LinkId, now_ms: int) -> None:
        """Report that a connection has ended."""
        with self._input(now_ms) as ctx:
            if (link := ctx.state.links.get(link_id)) is not None:
                self._links.closed(link)

    def answered(self, link_id: LinkId, reply: str, now_ms: int) -> None:
        """The reply to PING: PONG, or the text of an error."""
        self._detector.pass_time(now_ms)
        link = self.state.links.get(link_id)
        if link is not None:
            self._links.answered(link, reply)
            self._detector.judge(link)
        self._run_due()

    def informed(self, link_id: LinkId, report: InfoReport | None, now_ms: int) -> None:
        """The reply to INFO; None if it was not a valid one."""
        with self._input(now_ms) as ctx:
            link = ctx.state.links.get(link_id)
            if link is None:
                return
            link.info_pending = False
            if report is not None:
                for user in list(link.users):
                    self._discovery.informed(user, report)
                    ctx.look_at(ctx.master_of(user))
            ctx.look_at(link)

    def hello(self, hello: Hello, now_ms: int) -> None:
        """Handle a hello message from another sentinel or from this one."""
        self._detector.pass_time(now_ms)
        self._election.heard_from(hello.run_id, hello.current_epoch)
        self._discovery.hello(hello)
        self._run_due()

    def asked(self, question: IsDownRequest, now_ms: int) -> IsDownReply:
        """Another sentinel asks about a primary, and perhaps for our vote."""
        with self._input(now_ms):
            return self._election.asked(question)

    def heard_answer(
        self, link_id: LinkId, master_name: str, question: IsDownRequest, answer: IsDownReply, now_ms: int
    ) -> None:
        """Another sentinel's reply to `question`."""
        with self._input(now_ms) as ctx:
            master = ctx.state.masters.get(master_name)
            link = ctx.state.links.get(link_id)
            if master is None or link is None:
                return
            for peer in master.peers.values():
                if peer.link is link and question.master == master.address:
                    self._election.heard(peer, question, answer)
                    ctx.look_at(master)

    def handed_over(self, link_id: LinkId, refusal: str, now_ms: int) -> None:
        """The reply to FAILOVER; "" for OK."""
        with self._input(now_ms) as ctx:
            link = ctx.state.links.get(link_id)
            for user in link.users if link is not None else ():
                if isinstance(user, Master):
                    self._failovers.handed_over(user, refusal)

    # the operator

    def monitor(self, name: str, address: Address, settings: MasterSettings, now_ms: int) -> None:
        """SENTINEL MONITOR. Raises SentinelError, like all commands."""
        with self._input(now_ms):
            self._operator.monitor(name, address, settings)

    def remove(self, name: str, now_ms: int) -> None:
        """SENTINEL REMOVE."""
        with self._input(now_ms):
            self._operator.remove(name)

    def reset(self, names: list[str], now_ms: int) -> None:
        """SENTINEL RESET: forget the replicas and sentinels of these primaries, and any failover."""
        with self._input(now_ms):
            for name in names:
                self._operator.reset(name)

    def failover(self, name: str, now_ms: int) -> None:
        """SENTINEL FAILOVER."""
        with self._input(now_ms):
            self._operator.failover(name)

    def set_options(self, name: str, settings: MasterSettings, told: list[str], now_ms: int) -> None:
        """SENTINEL SET; `told` holds the event text for each option."""
        with self._input(now_ms):
            self._operator.set_options(name, settings, told)

    def settings_changed(self, now_ms: int, *, log_in_anew: bool = False) -> None:
        """SENTINEL CONFIG SET or DEBUG changed settings, perhaps our credentials for other sentinels."""
        with self._input(now_ms):
            self._operator.settings_changed(log_in_anew=log_in_anew)

    def check_quorum(self, name: str) -> tuple[int, bool, bool]:
        """SENTINEL CKQUORUM: the number of usable sentinels, whether they are enough to declare the primary
        down, and whether they are enough to elect a failover leader.
        """
        master = self._operator.master(name)
        usable = 1 + sum(not (peer.is_down or peer.link.dead) for peer in master.peers.values())
        return usable, usable >= master.settings.quorum, usable >= majority(len(master.peers) + 1)

    def flush_config(self, now_ms: int) -> None:
        """SENTINEL FLUSHCONFIG."""
        with self._input(now_ms) as ctx:
            ctx.save()

    # reading

    def drain(self) -> list[Effect]:
        """The pending effects, in order."""
        return self._ctx.take()

    @property
    def tilt_since_ms(self) -> int:
        """When TILT mode began; 0 outside it."""
        return self._ctx.tilt_ms

    @property
    def now_ms(self) -> int:
        return self._ctx.now_ms

    def shown(self, address: Address) -> str:
        """The host as we announce it."""
        return self._ctx.shown(address)

    def describe(self, instance: Instance) -> str:
        """The instance's description, as used in events."""
        return self._ctx.describe(instance, self._ctx.master_of(instance))
