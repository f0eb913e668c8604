"""Which requests are served here, and where the others are sent.

The dispatcher's fast path only checks `served` (`served_readonly` for READONLY sessions): one byte per slot,
rebuilt whenever the core reports that routes changed. Zero means that the full path decides, with `route`:
the slot belongs to another node (MOVED) or is migrating (ASK, TRYAGAIN), or the cluster is down.

Source: the Redis cluster specification, "MOVED redirection", "ASK redirection", "Multi-keys operations" and
"Scaling reads using replica nodes".
"""

from __future__ import annotations

from collections.abc import Callable

from gossip.core import Core
from gossip.member import Member
from gossip.slots import SLOT_COUNT, SlotSet
from gossip.state import slots_of
from node.registry.registry import Command
from node.registry.spec import Flag
from node.client.queue import spans_databases
from node.client.session import Session

UNBOUND = b"-CLUSTERDOWN Hash slot not served\r\n"
DOWN = b"-CLUSTERDOWN The cluster is down\r\n"
DOWN_READS_ONLY = b"-CLUSTERDOWN The cluster is down and only accepts read commands\r\n"
TRYAGAIN = b"-TRYAGAIN Multiple keys request during rehashing of slot\r\n"

CountKeys = Callable[[Session, Command, list[bytes]], int]
"""How many of the keys of a request exist here."""


def copy_error(core: Core) -> bytes:
    """The error that a copy of a live node replies (`gossip.copies`), rather than redirect to its cluster."""
    return f"CLUSTERDOWN {core.copies.text}".encode()


class Router:
    """`endpoint` formats the host:port of a redirect for a session; `reads_when_down` and
    `shard_channels_when_down` read the directives.
    """

    def __init__(
        self,
        core: Core,
        endpoint: Callable[[Session, Member], str],
        reads_when_down: Callable[[], bool],
        shard_channels_when_down: Callable[[], bool],
        count_keys: CountKeys,
    ) -> None:
        self._core = core
        self._endpoint = endpoint
        self._reads_when_down = reads_when_down
        self._shard_channels_when_down = shard_channels_when_down
        self._count_keys = count_keys
        self.served = bytearray(SLOT_COUNT)
        self.served_readonly = bytearray(SLOT_COUNT)
        self._own = self._readable = SlotSet()
        self._when_free = bytes(SLOT_COUNT), bytes(SLOT_COUNT)  # both arrays, if no slot were held
        self._held: dict[int, int] = {}

    def rebuild(self) -> None:
        """Rebuilds the arrays from the core's state, in place, since sessions hold references to them."""
        state = self._core.state
        own = readable = SlotSet()
        if self._core.ok:
            if state.me.is_primary:
                own = state.me.slots - slots_of(state.migrating)
                readable = own
            elif state.my_primary is not None:
                readable = state.my_primary.slots
        self.served[:], self.served_readonly[:] = self._when_free
        _change(self.served, self._own, own)
        _change(self.served_readonly, self._readable, readable)
        self._own, self._readable = own, readable
        self._when_free = bytes(self.served), bytes(self.served_readonly)
        for slot in self._held:
            self.served[slot] = self.served_readonly[slot] = 0

    # Held slots: their requests take the full path

    def hold(self, slot: int) -> None:
        self._held[slot] = self._held.get(slot, 0) + 1
        self.served[slot] = self.served_readonly[slot] = 0

    def free(self, slot: int) -> None:
        if holders := self._held.pop(slot) - 1:
            self._held[slot] = holders
            return
        own, readable = self._when_free
        self.served[slot], self.served_readonly[slot] = own[slot], readable[slot]

    def route(
        self,
        session: Session,
        command: Command,
        argv: list[bytes],
        slot: int,
        keys: list[bytes],
        asking: bool,
    ) -> bytes | None:
        """None when the request is served here, else the error or redirect it gets."""
        state = self._core.state
        if self._core.copies.original:
            return b"-%b\r\n" % copy_error(self._core)
        owner = state.owner(slot)
        if owner is None:
            return UNBOUND
        if command.flags & Flag.PUBSUB:
            return self._route_channel(session, slot, owner, asking)
        if not self._core.ok:
            if not self._reads_when_down():
                return DOWN
            if not command.flags & Flag.READONLY:
                return DOWN_READS_ONLY
        if command.name == b"MIGRATE" and (slot in state.migrating or slot in state.importing):
            return None  # keys of an open slot may be moved from wherever they are
        if owner.myself:
            target = state.migrating.get(slot)
            return None if target is None else self._migrating(session, command, argv, slot, keys, target)
        if slot in state.importing and (asking or command.flags & Flag.ASKING):
            several = len(set(keys)) > 1
            missing = several and self._count_keys(session, command, keys) < len(keys)
            return TRYAGAIN if missing or _spans(session, command, argv) else None
        if session.readonly and command.flags & Flag.READONLY and owner is state.me.primary:
            return None
        return self._redirect(b"MOVED", session, slot, owner)

    def _route_channel(self, session: Session, slot: int, owner: Member, asking: bool) -> bytes | None:
        """Every node of the shard that owns the slot serves its shard channels, wherever its keys are."""
        if not (self._core.ok or self._shard_channels_when_down()):
            return DOWN
        state = self._core.state
        if owner is state.my_primary or (asking and slot in state.importing):
            return None
        return self._redirect(b"MOVED", session, slot, owner)

    def keeps_channels(self, slot: int) -> bool:
        """Whether shard channels of `slot` may have subscribers here."""
        state = self._core.state
        return state.owner(slot) is state.my_primary or slot in state.importing

    def route_waiting(self, session: Session, slot: int, reads: bool) -> bytes | None:
        """The reply that unblocks a client waiting for keys of `slot` that will never be here; else None.

        Clients stay blocked on a migrating slot until it has another owner. `reads`: the client only reads.
        """
        state = self._core.state
        if not self._core.ok:
            return DOWN
        owner = state.owner(slot)
        if owner is None:
            return UNBOUND
        if owner.myself or slot in state.importing:
            return None
        if session.readonly and reads and owner is state.me.primary:
            return None
        return self._redirect(b"MOVED", session, slot, owner)

    def _migrating(
        self,
        session: Session,
        command: Command,
        argv: list[bytes],
        slot: int,
        keys: list[bytes],
        target: Member,
    ) -> bytes | None:
        if _spans(session, command, argv):
            return TRYAGAIN
        here = self._count_keys(session, command, keys)
        if here == len(keys):
            return None
        return TRYAGAIN if here else self._redirect(b"ASK", session, slot, target)

    def _redirect(self, kind: bytes, session: Session, slot: int, owner: Member) -> bytes:
        return b"-%b %d %b\r\n" % (kind, slot, self._endpoint(session, owner).encode())


def _spans(session: Session, command: Command, argv: list[bytes]) -> bool:
    return len(session.call.databases) > 1 and spans_databases(command, argv)


def _change(served: bytearray, old: SlotSet, new: SlotSet) -> None:
    if old == new:
        return
    for mark, slots in ((b"\x00", old - new), (b"\x01", new - old)):
        for first, last in slots.ranges():
            served[first : last + 1] = mark * (last + 1 - first)
