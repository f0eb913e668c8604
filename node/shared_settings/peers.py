"""Keeps this node's entries equal to those of the other members.

A node that starts asks the members in its nodes.conf before it opens its ports. That needs no bus, and two
nodes never wait for each other. Later it greets each peer with its digest on every new bus link, and after
every change. It repeats an exchange with those whose digest differs, until that succeeds.
"""

import random
import time
from collections.abc import Callable, Sequence
from contextlib import aclosing
from functools import partial
from typing import NamedTuple

import trio

from gossip.member import Member
from node.cluster.notes import Greetings, Notes, Round
from node.cluster.service import Cluster
from node.context import NodeContext
from node.shared_settings.exchange import (
    Exchange,
    ExchangeError,
    NoAnswerError,
    RefusedError,
    Standing,
    StrangerError,
)
from node.shared_settings.local import LocalSettings

START_TIMEOUT_S = 1.0
START_ASKS = 8  # at a time
FRESH_S = 1.0
REFUSED_S = 5.0
BUS_TIMEOUT_MS = 500
JOIN_TIMEOUT_MS, JOIN_PAUSE_MS = 1000, 25
_GREETING, _ANSWER = b"?", b"!"
_STANDINGS = {b"%d" % each: each for each in Standing}
_OPEN, _CLOSED = b"open", b"closed"


class LockedOutError(Exception):
    """This node cannot learn the cluster's users, and its own may have been revoked."""


class _Heard(NamedTuple):
    """A peer's last note."""

    digest: str
    standing: Standing
    is_closed: bool


class Peers:
    """`hung` has the members that have not answered on the bus.

    `lacking` has those whose client port has shown them to be Redis or Valkey, perhaps before the bus has.

    A new node `is_joining` until it has slots or has been welcomed, or has waited too long. Then it calls
    `on_joined`.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        local: LocalSettings,
        exchange: Exchange,
        cluster: Cluster,
        notes: Notes,
    ) -> None:
        self._log = context.log
        self._timers = context.timers
        self._local = local
        self._exchange = exchange
        self._keyring = cluster.proofs.keyring
        self._greeted_with = local.digest, False
        self._cluster = cluster
        self._notes = notes
        self._greetings = Greetings(notes)
        self._heard: dict[str, _Heard] = {}
        self._rounds: list[Round] = []
        self._differing: set[str] = set()
        self._refusals: dict[str, tuple[str, float]] = {}  # by node: why, and when to try again
        self._due = trio.Event()
        self._caught_up_s = -FRESH_S
        self._greets_soon = False
        self.lacking: set[str] = set()
        self.hung: set[str] = set()
        self.is_joining = not cluster.core.state.slot_owners()
        self.on_joined: list[Callable[[], None]] = []
        self._asks_primary = False
        notes.on_note.append(self._take)
        cluster.on_routes_changed.extend((self._greet_at_start, self._follow_owners))

    # Before the node serves

    async def catch_up(self) -> None:
        """Merges with the first member that answers, unless it has just tried. Raises LockedOutError."""
        if time.monotonic() < self._caught_up_s + FRESH_S:
            return
        members = self._cluster.core.state.others()
        random.shuffle(members)
        # Whoever refuses a node that has a key may itself have old files. Then it takes a majority.
        needed = max(len(members) // 2 + 1, 2) if self._keyring.keys else 1
        has_merged, refusals = False, 0

        async def ask() -> None:
            nonlocal has_merged, refusals
            while members:
                try:
                    await self._equalize(members.pop())
                except ExchangeError as error:
                    refusals += isinstance(error, RefusedError)
                else:
                    has_merged = True
                    asking.cancel_scope.cancel()

        with trio.move_on_after(START_TIMEOUT_S):
            async with trio.open_nursery() as asking:
                for _ in members[:START_ASKS]:
                    asking.start_soon(ask)
        if refusals >= needed and not has_merged:
            raise LockedOutError(
                "This node has neither the present key of its cluster nor an administrator's password, "
                "so it cannot fetch the users. Put such a password into its configuration, and restart it."
            )
        self._caught_up_s = time.monotonic()

    def _follow_owners(self) -> None:
        if not self._cluster.core.state.slot_owners():
            self.is_joining, self._exchange.is_settled = True, False
        elif self.is_joining and not self._asks_primary:
            self._asks_primary = True
            self._timers.after(0, partial(self._ask_primary, JOIN_TIMEOUT_MS))

    def _ask_primary(self, left_ms: int) -> None:
        """It may not know this node yet, and then drops the greeting."""
        owners = self._cluster.core.state.slot_owners()
        able = [each for each in owners if each.run != 0 and each.node_id not in self.lacking]
        if left_ms > 0 and able and self._exchange.standing == Standing.NEW:
            self._send([each for each in able if each.run][:1], _GREETING)
            self._due.set()
            self._timers.after(JOIN_PAUSE_MS, partial(self._ask_primary, left_ms - JOIN_PAUSE_MS))
        else:
            self._asks_primary, self.is_joining = False, not owners
            for callback in self.on_joined:
                callback()

    # The bus

    def _greet_at_start(self) -> None:
        """A node that has started should not wait for the next second."""
        if not self._heard:
            self.greet_soon()

    def greet_soon(self) -> None:
        if not self._greets_soon:
            self._greets_soon = True
            self._timers.after(0, self._greet)

    def _greet(self) -> None:
        self._greets_soon = False
        if self._greeted_with != (now := (self._local.digest, self._keyring.is_open)):
            self._greeted_with = now
            self._greetings.by_id.clear()
        if due := self._greetings.take_due():
            self._send(due, _GREETING)

    def _send(self, members: Sequence[Member], kind: bytes) -> None:
        standing, access = b"%d" % self._exchange.standing, _OPEN if self._keyring.is_open else _CLOSED
        self._notes.send(members, b" ".join((kind, self._local.digest.encode(), standing, access)))

    def _take(self, member: Member, payload: bytes) -> None:
        kind, digest, standing, access, *_ = *payload.split(b" ", 4), b"", b"", b""
        node_id = member.node_id
        if standing not in _STANDINGS:
            return
        self.hung.discard(node_id)
        self.lacking.discard(node_id)
        self._heard[node_id] = _Heard(digest.decode("latin-1"), _STANDINGS[standing], access == _CLOSED)
        if kind == _GREETING:
            self._send([member], _ANSWER)
        elif (greeting := self._greetings.by_id.get(node_id)) is not None:
            greeting.answered.set()
        for each in self._rounds:
            each.answered(node_id)
        if self._differs(node_id) and node_id not in self._differing:
            self._differing.add(node_id)
            self._due.set()

    def _differs(self, node_id: str) -> bool:
        """Whether an exchange is due. A node that is not settled looks for one that has slots."""
        heard = self._heard.get(node_id)
        return heard is not None and (
            heard.digest != self._local.digest or (heard.standing > 0 and not self._exchange.is_settled)
        )

    def all_agree(self, *, are_closed: bool = False) -> bool:
        """Whether all other Shoal nodes have our entries, or else whether all nodes have a password too."""
        for member in self._cluster.core.state.others():
            heard = self._heard.get(member.node_id)
            if heard is None:
                if are_closed or member.run != 0:
                    return False
            elif heard.digest != self._local.digest or (are_closed and not heard.is_closed):
                return False
        return True

    async def answers_on_bus(self, member: Member) -> bool:
        if not member.run:
            return False
        silent: list[Member] = []
        asked = self._notes.round(
            lambda: [member], lambda each: self._send(each, _GREETING), silent.extend, BUS_TIMEOUT_MS
        )
        self._rounds.append(asked)
        try:
            await asked.wait()
        finally:
            self._rounds.remove(asked)
        self.hung.update(each.node_id for each in silent)
        return not silent

    def every_second(self) -> None:
        state = self._cluster.core.state
        self._follow_owners()
        self._greet()
        for node_id in (self._heard.keys() | self.lacking | self.hung) - state.members.keys():
            self._heard.pop(node_id, None)
            self._refusals.pop(node_id, None)
            self.lacking.discard(node_id)
            self.hung.discard(node_id)
        if self._differing:
            self._due.set()

    # Exchanges

    async def _equalize(self, member: Member) -> None:
        async with aclosing(await self._exchange.connect(member)) as connection:
            heard = self._heard.get(member.node_id)
            await connection.equalize(heard and self._local.keys_since(heard.digest))

    async def run(self) -> None:
        """The task; runs until cancelled."""
        while True:
            await self._due.wait()
            self._due = trio.Event()
            for node_id in list(self._differing):
                if await self._settle(node_id):
                    self._differing.discard(node_id)

    async def _settle(self, node_id: str) -> bool:
        """False if the exchange must be repeated. A node that returns is greeted anyway."""
        member = self._cluster.core.state.members.get(node_id)
        if member is None or member.unreachable or node_id in self.hung or not self._differs(node_id):
            return True
        reason, retry_s = self._refusals.get(node_id, ("", 0))
        if time.monotonic() < retry_s:
            return False
        try:
            await self._equalize(member)
        except NoAnswerError, StrangerError:
            return False
        except ExchangeError as error:
            if reason != str(error):
                self._log.warning(f"Can't share users and settings with node {node_id}: {error}")
            self._refusals[node_id] = str(error), time.monotonic() + REFUSED_S
            return False
        self._refusals.pop(node_id, None)
        return True
