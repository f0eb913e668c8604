"""One sentinel's core, with its surroundings played by the test."""

from collections.abc import Callable
from random import Random

import pytest

from gossip.sentinel import effects
from gossip.sentinel.conf import Environment, read
from gossip.sentinel.core import Sentinel
from gossip.sentinel.info import InfoReport
from gossip.sentinel.messages import Hello, IsDownReply, IsDownRequest
from gossip.sentinel.model import Address, InstanceLink, Master, Role

NAME = "main"
PRIMARY = Address("10.0.0.1", 6379)
REPLICAS = (Address("10.0.0.2", 6379), Address("10.0.0.3", 6379))
OUTSIDE = Environment(lambda host, _may_ask: Address(host, 0), lambda path: path == "/bin/true")


class Watch:
    """`me` sorts behind the run ids of `others`, so that these go first, unless `me_first`."""

    def __init__(self, lines: str = "", others: int = 2, *, me_first: bool = True) -> None:
        self.now_ms = 1_000_000
        text = f"myid {'0' if me_first else 'f':0<40}\nmonitor {NAME} {PRIMARY.ip} {PRIMARY.port} 2\n{lines}"
        directives = [line.split() for line in text.splitlines() if line.strip()]
        state, settings = read(directives, OUTSIDE, Random(1), self.now_ms)
        self.core = Sentinel(settings, state, Random(1), self.now_ms)
        self.done: list[effects.Effect] = []
        self.silent: set[Address] = set()  # they take what is sent, and say nothing
        self.dead: set[Address] = set()
        self.replies: dict[Address, str] = {}  # to PING, where it is not PONG
        self.reports: dict[Address, InfoReport] = {
            PRIMARY: InfoReport("a" * 40, Role.MASTER, REPLICAS),
            **{
                at: InfoReport(f"{number:b>40}", Role.REPLICA, (), PRIMARY, link_up=True, offset=100)
                for number, at in enumerate(REPLICAS)
            },
        }
        self.others = [f"{number:a>40}" for number in range(1, others + 1)]
        self.answer: Callable[[str, IsDownRequest], IsDownReply] = lambda _peer, _question: IsDownReply(False)
        self.carry_out()
        self.advance(100)
        for number, run_id in enumerate(self.others):
            self.hear(run_id, number)
        self.advance(3_000)

    @property
    def master(self) -> Master:
        return self.core.state.masters[NAME]

    def hear(self, run_id: str, number: int, epoch: int = 0, master: Address = PRIMARY) -> None:
        """A hello of another sentinel."""
        at = Address(f"10.0.1.{number}", 26379)
        self.core.hello(Hello(at, run_id, epoch, NAME, master, epoch), self.now_ms)
        self.carry_out()

    def advance(self, ms: int) -> None:
        """Time passes, and whoever is asked answers at once."""
        end_ms = self.now_ms + ms
        while (due_ms := self.core.next_deadline_ms()) <= end_ms:
            self.now_ms = max(self.now_ms, due_ms)
            self.core.tick(self.now_ms)
            self.carry_out()
        self.now_ms = end_ms

    def carry_out(self) -> None:
        while batch := self.core.drain():
            assert not any(isinstance(effect, effects.Persist) for effect in batch[1:])
            for effect in batch:
                self.done.append(effect)
                self._answer(effect)

    def _answer(self, effect: effects.Effect) -> None:
        core, now_ms = self.core, self.now_ms
        link = core.state.links.get(getattr(effect, "link", 0))
        if link is None or isinstance(effect, effects.Close):
            return
        if isinstance(effect, effects.Open):
            if link.address in self.dead:
                core.failed(link.id, now_ms, refused=True)
            else:
                core.opened(link.id, now_ms)
        elif link.address in self.silent | self.dead:
            return
        elif isinstance(effect, effects.SendPing):
            core.answered(link.id, self.replies.get(link.address, "PONG"), now_ms)
        elif isinstance(effect, effects.AskInfo):
            core.informed(link.id, self.reports[link.address], now_ms)
        elif isinstance(effect, effects.AskOther):
            run_id = next(peer.run_id for peer in self.master.peers.values() if peer.link is link)
            answer = self.answer(run_id, effect.question)
            core.heard_answer(link.id, NAME, effect.question, answer, now_ms)
        elif isinstance(effect, effects.Follow):
            self._follow(link, effect.address)

    def _follow(self, link: InstanceLink, address: Address | None) -> None:
        run_id = self.reports[link.address].run_id
        role = Role.MASTER if address is None else Role.REPLICA
        self.reports[link.address] = InfoReport(run_id, role, (), address, link_up=True, offset=100)

    def kill(self, address: Address) -> None:
        self.dead.add(address)
        for link in list(self.core.state.links.values()):
            if link.address == address:
                self.core.closed(link.id, self.now_ms)
        self.carry_out()

    def agree(self) -> None:
        """The others find the primary down, too, and vote for whoever asks."""
        self.answer = lambda _peer, question: IsDownReply(True, question.candidate, question.epoch)

    def events(self) -> list[str]:
        """Types of events since the last call."""
        types = [effect.type for effect in self.done if isinstance(effect, effects.Event)]
        self.done.clear()
        return types

    def effects_of(self, kind: type[effects.Effect]) -> list[effects.Effect]:
        """What was wanted of this kind since the last call of `events`."""
        return [effect for effect in self.done if isinstance(effect, kind)]


@pytest.fixture
def watch() -> Watch:
    """Down after a second; knows two replicas and two sentinels."""
    return Watch(f"down-after-milliseconds {NAME} 1000\nfailover-timeout {NAME} 20000")


@pytest.fixture
def new_watch() -> type[Watch]:
    return Watch
