"""Notes: the messages by which Shoal nodes share state over the bus. Any of them may be lost.

Each service has its own topic and format. There are two ways to be sure that a note has arrived:

    a round      asks some nodes until each has answered or become unreachable, or the time is up
    a greeting   goes to each peer on every new link, since it may have missed notes, until it answers
"""

import secrets
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial

import trio

from gossip.member import Member
from node.base.timers import Timer, Timers
from node.cluster.service import Cluster

RESEND_MS = 250
ROUND_TIMEOUT_MS = 2000
GREETINGS_MAX = 30  # on one link


class Notes:
    """Sends and receives the notes of one topic."""

    def __init__(self, timers: Timers, cluster: Cluster, topic: int) -> None:
        self.on_note: list[Callable[[Member, bytes], None]] = []
        self._timers = timers
        self._cluster = cluster
        self._topic = topic
        self._inbox: list[tuple[str, bytes]] = []

    def peers(self) -> list[Member]:
        """Returns the reachable Shoal nodes. Redis and Valkey send no `run`."""
        return [each for each in self._cluster.core.state.others() if each.run and not each.unreachable]

    def send(self, members: Sequence[Member], payload: bytes) -> None:
        if members:
            self._cluster.order(lambda core, now_ms: core.send_note(members, payload, now_ms, self._topic))

    def received(self, sender: str, payload: bytes) -> None:
        """Queues a note, since the bus is also read in the middle of a long script."""
        self._inbox.append((sender, payload))
        if len(self._inbox) == 1:
            self._timers.after(0, self._read_inbox)

    def _read_inbox(self) -> None:
        notes, self._inbox = self._inbox, []
        for sender, payload in notes:
            if (member := self._cluster.core.state.members.get(sender)) is not None:
                for callback in self.on_note:
                    callback(member, payload)

    def round(
        self,
        members: Callable[[], Iterable[Member]],
        ask: Callable[[list[Member]], None],
        on_end: Callable[[Sequence[Member]], None] = lambda _silent: None,
        timeout_ms: int = ROUND_TIMEOUT_MS,
    ) -> Round:
        """Begins a round with the `members`, which are listed again to learn who can still answer.

        `on_end` gets those that have let the time run out. It is not called if there is nobody to ask.
        """
        return Round(self._timers, members, ask, on_end, timeout_ms)


class Round:
    """A request that is repeated until the `awaited` nodes have answered."""

    def __init__(
        self,
        timers: Timers,
        members: Callable[[], Iterable[Member]],
        ask: Callable[[list[Member]], None],
        on_end: Callable[[Sequence[Member]], None],
        timeout_ms: int,
    ) -> None:
        self._timers, self._members, self._ask, self._on_end = timers, members, ask, on_end
        self._timeout_ms = self._left_ms = timeout_ms
        self._ended = trio.Event()
        self._timer: Timer | None = None
        first = list(members())
        self.awaited = {each.node_id for each in first}
        if first:
            self._send(first)

    def answered(self, node_id: str) -> None:
        if self.awaited == {node_id}:
            self.end()
        self.awaited.discard(node_id)

    def extend(self) -> None:
        """Allows the whole time again."""
        self._left_ms = self._timeout_ms

    def end(self, silent: Sequence[Member] = ()) -> None:
        if self.awaited:
            self.cancel()
            self._on_end(silent)

    def cancel(self) -> None:
        """Ends the round without calling `on_end`."""
        self.awaited.clear()
        self._ended.set()
        if self._timer is not None:
            self._timer.cancel()

    async def wait(self) -> None:
        """Waits for the end. Cancelling this cancels the round."""
        try:
            if self.awaited:
                await self._ended.wait()
        finally:
            self.cancel()

    def _send(self, members: list[Member]) -> None:
        self._timer = self._timers.after(RESEND_MS, self._resend)
        self._ask(members)

    def _resend(self) -> None:
        self._timer = None
        self._left_ms -= RESEND_MS
        members = [each for each in self._members() if each.node_id in self.awaited]
        if members and self._left_ms > 0:
            self.awaited = {each.node_id for each in members}
            self._send(members)
        else:
            self.end(members)


@dataclass
class Greeting:
    """An answer that repeats `number` is not one to an earlier greeting."""

    link_id: int
    number: int = field(default_factory=partial(secrets.randbits, 48))
    sent: int = 0
    answered: trio.Event = field(default_factory=trio.Event)

    @property
    def is_open(self) -> bool:
        return not self.answered.is_set() and self.sent < GREETINGS_MAX


class Greetings:
    """Which peers are yet to be greeted. One that has been unreachable counts as new."""

    def __init__(self, notes: Notes) -> None:
        self.by_id: dict[str, Greeting] = {}
        self._notes = notes

    def take_due(self) -> list[Member]:
        """Returns the peers that have not answered on their current link, and counts an attempt for each."""
        before, self.by_id, due = self.by_id, {}, []
        for peer in self._notes.peers():
            assert peer.link is not None
            greeting = before.get(peer.node_id)
            if greeting is None or greeting.link_id != peer.link.id:
                greeting = Greeting(peer.link.id)
            self.by_id[peer.node_id] = greeting
            if greeting.is_open:
                greeting.sent += 1
                due.append(peer)
        return due
