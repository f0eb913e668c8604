"""Keeps this node's entries equal to those of the other members.

A node that starts asks the members in its nodes.conf before it opens its ports. That needs no bus, and two
nodes never wait for each other. Later it greets each peer with its digest on every new bus link, and after
every change. It repeats an exchange with those whose digest differs, until that succeeds.
"""

from __future__ import annotations

import random
import secrets
import time
from collections.abc import Callable, Sequence
from contextlib import aclosing, suppress
from functools import partial
from typing import NamedTuple

import trio

from gossip.member import Member
from node.acl.service import Acl
from node.cluster.notes import Greetings, Notes, Round
from node.cluster.service import Cluster
from node.context import NodeContext
from node.shared_settings.credentials import is_open, keys_in
from node.shared_settings.entries import KEY, changed, name_of
from node.shared_settings.exchange import Connection, Exchange, ExchangeError, NoAnswerError, StrangerError
from node.shared_settings.local import LocalSettings

START_TIMEOUT_S = 1.0
START_ASKS = 8  # at a time
FRESH_S = 1.0
REFUSED_S = 5.0
BUS_TIMEOUT_MS = 500
JOIN_TIMEOUT_MS, JOIN_PAUSE_MS = 1000, 25
_GREETING, _ANSWER = b"?", b"!"


class _Heard(NamedTuple):
    """A peer's last note."""

    run: int | None
    digest: str
    token: bytes


class Peers:
    """`lacking` has the members that have been up without answering: Redis and Valkey.

    A new node `is_joining` until it has the entries of a primary, or has waited too long. Then it calls
    `on_joined`.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        local: LocalSettings,
        exchange: Exchange,
        acl: Acl,
        cluster: Cluster,
        notes: Notes,
    ) -> None:
        self._log = context.log
        self._timers = context.timers
        self._local = local
        self._exchange = exchange
        self._acl = acl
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
        self.is_joining = not cluster.core.state.slot_owners()
        self.on_joined: list[Callable[[], None]] = []
        self._asks_primary = False
        notes.on_note.append(self._take)
        local.on_change.append(lambda: self._greetings.by_id.clear())
        cluster.on_routes_changed.extend((self._greet_soon, self._follow_owners))

    # Before the node serves

    async def catch_up(self) -> None:
        """Merges with the first member that answers, unless that has just been tried."""
        if time.monotonic() < self._caught_up_s + FRESH_S:
            return
        members = self._cluster.core.state.others()
        random.shuffle(members)

        async def ask() -> None:
            while members:
                with suppress(ExchangeError):
                    await self._equalize(members.pop())
                    asking.cancel_scope.cancel()

        with trio.move_on_after(START_TIMEOUT_S):
            async with trio.open_nursery() as asking:
                for _ in members[:START_ASKS]:
                    asking.start_soon(ask)
        self._caught_up_s = time.monotonic()

    def _follow_owners(self) -> None:
        if not self._cluster.core.state.slot_owners():
            self.is_joining = True
        elif self.is_joining and not self._asks_primary:
            self._asks_primary = True
            self._timers.after(0, partial(self._ask_primary, JOIN_TIMEOUT_MS))

    def _ask_primary(self, left_ms: int) -> None:
        """It may not know this node yet, and then drops the greeting."""
        owners = self._cluster.core.state.slot_owners()
        able = [each for each in owners if each.run != 0]
        digests = {self._heard[each.node_id].digest for each in able if each.node_id in self._heard}
        if left_ms > 0 and able and self._local.digest not in digests and not any(m.myself for m in able):
            self._send([each for each in able if each.run][:1], _GREETING)
            self._due.set()
            self._timers.after(JOIN_PAUSE_MS, partial(self._ask_primary, left_ms - JOIN_PAUSE_MS))
        else:
            self._asks_primary, self.is_joining = False, not owners
            for callback in self.on_joined:
                callback()

    # The bus

    def _greet_soon(self) -> None:
        """A node that has started should not wait for the next second."""
        if not (self._greets_soon or self._heard):
            self._greets_soon = True
            self._timers.after(0, self._greet)

    def _greet(self) -> None:
        self._greets_soon = False
        if due := self._greetings.take_due():
            self._send(due, _GREETING)

    def _send(self, members: Sequence[Member], kind: bytes) -> None:
        self._notes.send(members, b" ".join((kind, self._local.digest.encode(), self._exchange.token)))

    def _take(self, member: Member, payload: bytes) -> None:
        kind, digest, token, *_ = *payload.split(b" ", 3), b"", b""
        node_id = member.node_id
        heard = self._heard[node_id] = _Heard(member.run, digest.decode("latin-1"), token)
        self.lacking.discard(node_id)
        if kind == _GREETING:
            self._send([member], _ANSWER)
        elif (greeting := self._greetings.by_id.get(node_id)) is not None:
            greeting.answered.set()
        for each in self._rounds:
            each.answered(node_id)
        if heard.digest != self._local.digest and node_id not in self._differing:
            self._differing.add(node_id)
            self._due.set()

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
        return not silent

    def _has_answered(self, member: Member) -> bool:
        return member.node_id in self._heard and self._heard[member.node_id].run == member.run

    def every_second(self) -> None:
        state = self._cluster.core.state
        self._follow_owners()
        self._greet()
        for member in state.others():
            greeting = self._greetings.by_id.get(member.node_id)
            if member.run == 0 or (greeting and greeting.sent > 1 and not self._has_answered(member)):
                self.lacking.add(member.node_id)
        for node_id in (self._heard.keys() | self.lacking) - state.members.keys():
            self._heard.pop(node_id, None)
            self._refusals.pop(node_id, None)
            self.lacking.discard(node_id)
        if self._differing:
            self._due.set()
        elif self._heard and 0 in state.me.slots and not keys_in(self._local.entries):
            self._create_key()

    def _create_key(self) -> None:
        """A cluster with passwords gets its key from the owner of slot 0, before any of them changes."""
        if not is_open(self._acl.users.values()):
            me = self._cluster.core.state.me.node_id
            local = self._local
            local.merge(changed(local.entries, new_key(), now_ns=time.time_ns(), node_id=me, author=""))
            self._greet()

    # Exchanges

    async def connect(self, member: Member) -> Connection:
        """Raises ExchangeError."""
        if not self._has_answered(member) and member.node_id not in self.lacking:
            await self.answers_on_bus(member)
        heard = self._heard.get(member.node_id)
        return await self._exchange.connect(member, b"" if heard is None else heard.token)

    async def _equalize(self, member: Member) -> None:
        async with aclosing(await self.connect(member)) as connection:
            await connection.equalize()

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
        member, heard = self._cluster.core.state.members.get(node_id), self._heard.get(node_id)
        if member is None or member.unreachable or heard is None or heard.digest == self._local.digest:
            return True
        reason, retry_s = self._refusals.get(node_id, ("", 0))
        if time.monotonic() < retry_s:
            return False
        try:
            await self._equalize(member)
        except (NoAnswerError, StrangerError):
            return False
        except ExchangeError as error:
            if reason != str(error):
                self._log.warning(f"Can't share users and settings with node {node_id}: {error}")
            self._refusals[node_id] = str(error), time.monotonic() + REFUSED_S
            return False
        self._refusals.pop(node_id, None)
        return True


def new_key() -> dict[str, str]:
    """Each key has a name of its own, so that no node loses the only one that another has."""
    return {name_of(KEY, secrets.token_hex(8).encode()): secrets.token_hex(32)}
