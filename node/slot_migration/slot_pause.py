"""Requests for slots whose owner is about to change wait here, and run again once the owner is decided.

At first only writes wait, so that the remaining changes can be sent. Once the target may have taken over,
reads wait too, since it may have changed the data. A keyless request that may write (a script) also waits.
Only requests for these slots are checked (`ServerState.hold_slot`).

Writes to a *throttled* slot wait here too (`node.slot_migration.throttle`). Its data may still change, so
keyless requests and eviction go on.
"""

from collections.abc import Callable
from typing import NamedTuple

from gossip.slots import SlotSet
from node.base.state import ServerState
from node.client.blocks import Block
from node.client.client import Client
from node.client.registry import POSTPONED
from node.registry.command import Command
from node.registry.spec import Flag

_MAY_WRITE = Flag.WRITE | Flag.MAY_REPLICATE
_EXPORT = b""  # a slot has one export at a time


class _Hold(NamedTuple):
    slots: SlotSet = SlotSet()
    for_reads: SlotSet = SlotSet()  # those of them whose reads wait too


class SlotPause:
    """The slots that are held; `end_block` comes from node.client.registry.

    `on_reads_held` gets the slots whose keys may change on another shard from now on.
    """

    def __init__(self, server_state: ServerState, end_block: Callable[[Client], None]) -> None:
        self.on_reads_held: list[Callable[[SlotSet], None]] = []
        self._server_state = server_state
        self._end_block = end_block
        self._held: dict[bytes, _Hold] = {}  # by holder
        self._throttled = SlotSet()
        self._waiting: list[Client] = []

    @property
    def is_on(self) -> bool:
        return bool(self._held)

    def close(self, slots: SlotSet, *, reads: bool, holder: bytes = _EXPORT) -> None:
        """Holds requests for these slots. For slots that are already held, it can add reads.

        An import gives its name as `holder`: its slots may be exported again before it has opened them.
        """
        held, for_reads = self._held.get(holder, _Hold())
        for slot in slots - held:
            self._server_state.hold_slot(slot)
        if slots:
            self._held[holder] = _Hold(held | slots, for_reads | slots if reads else for_reads - slots)
        for hear in self.on_reads_held if reads else ():
            hear(slots)

    def open(self, slots: SlotSet, holder: bytes = _EXPORT) -> None:
        """Releases these slots, and lets all waiting clients retry."""
        held, for_reads = self._held.pop(holder, _Hold())
        if held - slots:
            self._held[holder] = _Hold(held - slots, for_reads - slots)
        for slot in held & slots:
            self._server_state.release_slot(slot)
        if held & slots:
            self._wake()

    def throttle(self, slots: SlotSet) -> None:
        """Holds writes to these slots, independently of `close` and `open`."""
        for slot in slots - self._throttled:
            self._server_state.hold_slot(slot)
        self._throttled |= slots

    def unthrottle(self, slots: SlotSet) -> None:
        """Ends `throttle`, and lets all waiting clients retry."""
        for slot in self._throttled & slots:
            self._server_state.release_slot(slot)
        self._throttled -= slots
        self._wake()

    def _wake(self) -> None:
        waiting, self._waiting = self._waiting, []
        for client in waiting:
            self._end_block(client)
            client.resume()

    def check(self, client: Client, command: Command, slot: int) -> Block | None:
        """A Block if the request has to wait. `slot` is negative if it has none."""
        held = self._held
        if not held and not self._throttled:
            return None
        writes = bool(command.flags & _MAY_WRITE)
        if slot >= 0:
            is_held = any(slot in (each.slots if writes else each.for_reads) for each in held.values())
            if not (is_held or (writes and slot in self._throttled)):
                return None
        elif not (writes and held) or command.flags & Flag.PUBSUB:
            return None
        self._waiting.append(client)
        return Block(
            POSTPONED, None, lambda: b"", lambda: self._forget(client), retry=True, may_time_out=False
        )

    def _forget(self, client: Client) -> None:
        if client in self._waiting:
            self._waiting.remove(client)
