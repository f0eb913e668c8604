"""The state that the cluster has as one server: its run ID and its counters.

Every node has a copy in memory, so it lasts for as long as any node runs. Copies are merged by notes on the
bus. A node *greets* each peer once on every new bus link: it sends all it has, and gets all in return. After
that it sends only changes. The oldest run ID wins; for counters see `node.proxy.shared_counters`.
"""

import json
import secrets
import time
from collections.abc import Collection, Sequence
from typing import Any

import trio

from gossip.member import Member
from node.base.eager import in_trio
from node.cluster.notes import Greetings, Notes
from node.cluster.service import Cluster
from node.context import NodeContext
from node.proxy.shared_counters import Counts, SharedCounters

WAIT_S = 1.0


class SharedState:
    """Keeps the state that all nodes share. A node without a proxy port creates it at the first note."""

    def __init__(self, context: NodeContext, *, cluster: Cluster, notes: Notes) -> None:
        self._cluster = cluster
        self._notes = notes
        self._log = context.log
        self._forget()
        cluster.on_routes_changed.append(self._follow)
        notes.on_note.append(self._take)

    def _forget(self) -> None:
        self.ledger = SharedCounters()
        self._run: tuple[int, str] | None = None
        self._has_heard = trio.Event()
        self._greetings = Greetings(self._notes)

    def _follow(self) -> None:
        state = self._cluster.core.state
        if len(state.members) == 1 and not state.me.slots:  # it has left its cluster
            self._forget()

    @property
    def run(self) -> tuple[int, str]:
        """The start as Unix time in nanoseconds, and the run ID."""
        self._run = self._run or (time.time_ns(), secrets.token_hex(20))
        return self._run

    # Changes

    def count(self, sources: dict[str, Counts], *, are_all: bool) -> None:
        """Records the current counters of some nodes, or of all."""
        news = self.ledger.merge(sources)
        if are_all and (compacted := self.ledger.compacted(sources)) is not None:
            self.replace_ledger(compacted)
        elif news:
            self._send(self._notes.peers(), {"generation": self.ledger.generation, "counts": news})

    def replace_ledger(self, sources: dict[str, Counts]) -> None:
        self.ledger = SharedCounters(_after(self.ledger.generation))
        self.ledger.merge(sources)
        self._greetings.by_id.clear()
        self.greet()

    # Notes

    def greet(self) -> None:
        """Greets the peers that have not answered on their current link. Called every second."""
        if not self._cluster.core.state.slot_owners():
            return
        for member in self._greetings.take_due():
            number = self._greetings.by_id[member.node_id].number
            self._send([member], self._whole() | {"greeting": number})

    async def catch_up(self, node_ids: Collection[str]) -> None:
        """Waits briefly until these peers have our state, and we have theirs."""
        if any(each not in self._greetings.by_id for each in node_ids):
            self.greet()
        if waiting := [each for each in map(self._greetings.by_id.get, node_ids) if each and each.is_open]:
            await in_trio()
            with trio.move_on_after(WAIT_S):
                for greeting in waiting:
                    await greeting.answered.wait()

    async def wait_for_any(self) -> None:
        """After a start, waits briefly for the state of any peer."""
        if not self._has_heard.is_set() and len(self._cluster.core.state.members) > 1:
            await in_trio()
            with trio.move_on_after(WAIT_S):
                while not self._has_heard.is_set():
                    self.greet()
                    with trio.move_on_after(WAIT_S / 4):
                        await self._has_heard.wait()
            self._has_heard.set()

    def _whole(self) -> dict[str, Any]:
        return {"run": self.run, "generation": self.ledger.generation, "counts": self.ledger.sources}

    def _send(self, members: Sequence[Member], note: dict[str, Any]) -> None:
        self._notes.send(members, json.dumps(note).encode())

    def received(self, sender: str, payload: bytes) -> None:
        if not payload.startswith(b'{"generation"'):
            self._notes.received(sender, payload)
        elif (member := self._cluster.core.state.members.get(sender)) is not None:
            self._take(member, payload)  # counters may change even in the middle of a script

    def _take(self, member: Member, payload: bytes) -> None:
        sender = member.node_id
        try:
            note = json.loads(payload)
            self._merge(note)
        except (ValueError, TypeError, LookupError, AttributeError) as error:
            self._log.warning(f"Ignoring a malformed message of node {sender}: {error!r}")
            return
        if "greeting" in note:
            self._send([member], self._whole() | {"answer": note["greeting"]})
        elif (greeting := self._greetings.by_id.get(sender)) and greeting.number == note.get("answer"):
            greeting.answered.set()

    def _merge(self, note: dict[str, Any]) -> None:
        is_whole = "run" in note
        if is_whole and note["generation"] > self.ledger.generation:
            self.ledger = SharedCounters(note["generation"])
        if note["generation"] == self.ledger.generation:
            self.ledger.merge(note["counts"])
        if not is_whole:
            return
        self._has_heard.set()
        self._run = min(self.run, (int(note["run"][0]), bytes.fromhex(note["run"][1]).hex()))


def _after(earlier_ns: int) -> int:
    return max(time.time_ns(), earlier_ns + 1)
