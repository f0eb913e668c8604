"""Which requests are served here, and where the others are sent.

The dispatcher checks `served` (`served_readonly` for READONLY clients): one `SlotMark` per slot, rebuilt
whenever the core reports that routes changed. Unless the mark admits a request, `route` decides: the slot
belongs to another node (MOVED) or is migrating (ASK, TRYAGAIN), or the cluster is down. A MOVED that holds
for any request is cached in `moved` until the cluster changes, and the dispatcher repeats it from there.

A replica routes the reads of a READONLY client as its primary would. It learns of a migrating slot from the
replication stream, ahead of the deletions of the keys that move.

Source: the Redis cluster specification, "MOVED redirection", "ASK redirection", "Multi-keys operations" and
"Scaling reads using replica nodes".
"""

import math
from collections.abc import Callable, Collection

from gossip.core import Core
from gossip.member import Member
from gossip.slots import SLOT_COUNT, SlotSet
from gossip.state import slots_of
from node.base.state import StateFlag
from node.client.client import Client
from node.client.transaction import key_databases, reads_by_pattern, spans_databases
from node.cluster.endpoints import audience
from node.config import table as directives
from node.context import NodeContext
from node.dataset.database import Database
from node.dispatch.checks import SlotMark, moved_index
from node.dispatch.reservations import Reservations
from node.registry.command import Command
from node.registry.spec import Flag

UNBOUND = b"-CLUSTERDOWN Hash slot not served\r\n"
DOWN = b"-CLUSTERDOWN The cluster is down\r\n"
DOWN_READS_ONLY = b"-CLUSTERDOWN The cluster is down and only accepts read commands\r\n"
TRYAGAIN = b"-TRYAGAIN Multiple keys request during rehashing of slot\r\n"

_ENDPOINT_DIRECTIVES = (
    directives.CLUSTER_INSIDE_NETWORKS,
    directives.CLUSTER_PREFERRED_ENDPOINT_TYPE,
    directives.TLS_CLUSTER,
)

CountKeys = Callable[[Client, Command, list[bytes], int], int]
"""How many of the keys of a request exist here, at the given Unix time in milliseconds."""
LinkedKeys = Callable[[Client, Command, list[bytes]], list[tuple[Database, bytes]]]
"""The keys that a request may use because its own keys refer to them."""


def copy_error(core: Core) -> bytes:
    """Returns the error with which a copy of a live node replies, instead of redirecting to its cluster."""
    return f"CLUSTERDOWN {core.copies.text}".encode()


class Router:
    """A key gets ASK only if it cannot turn up again, here or at the target.

    MIGRATE may still deliver those `in_flight`, and those of slots `in_doubt`. A busy script, or a
    transaction with a reservation, may read or create a key that was here when it was admitted.
    """

    def __init__(
        self,
        core: Core,
        context: NodeContext,
        reservations: Reservations,
        count_keys: CountKeys,
        linked_keys: LinkedKeys,
    ) -> None:
        self._core = core
        self._config = context.config
        self._server_state = context.server_state
        self._reservations = reservations
        self._count_keys = count_keys
        self._linked_keys = linked_keys
        self.moved: list[bytes | None] = []
        self.on_change: list[Callable[[], None]] = []  # called in the middle of a change, and often
        self._moved_version = core.version
        self._config.on_change_of(_ENDPOINT_DIRECTIVES, self._changed)
        self.served = bytearray(SLOT_COUNT)
        self.served_readonly = bytearray(SLOT_COUNT)
        self._own = self._readable = self._migrating_slots = SlotSet()
        self._suspended = reservations.suspended_slots
        self.in_flight: Collection[tuple[int, bytes]] = ()
        self.in_doubt: set[int] = set()

    def rebuild(self) -> None:
        """Rebuilds the arrays from the core's state, in place, since clients hold references to them."""
        state = self._core.state
        self._changed()
        own = readable = migrating = SlotSet()
        if self._core.ok:
            if state.me.is_primary:
                own = readable = state.me.slots - self._core.closed_slots
            elif state.my_primary is not None:
                readable = state.my_primary.slots
            migrating = slots_of(state.migrating) & readable
        _change(self.served, self._own, own)
        _change(self.served_readonly, self._readable, readable)
        changed = [*self._migrating_slots, *migrating]
        self._own, self._readable, self._migrating_slots = own, readable, migrating
        for slot in (*changed, *self._suspended):
            self._mark(slot)

    def _changed(self) -> None:
        self.moved.clear()
        for callback in self.on_change:
            callback()

    def _mark(self, slot: int) -> None:
        mark = SlotMark.MIGRATING if slot in self._migrating_slots else SlotMark.SERVED
        is_open = slot not in self._suspended
        self.served[slot] = mark if is_open and slot in self._own else 0
        self.served_readonly[slot] = mark if is_open and slot in self._readable else 0

    def suspend(self, slot: int) -> None:
        """Has `route` decide for a slot whose state is ahead of the arrays, until `resume`."""
        self._suspended.add(slot)
        self._mark(slot)
        self._changed()

    def resume(self) -> None:
        if self._suspended:
            self._changed()
        while self._suspended:
            self._mark(self._suspended.pop())

    def check_version(self) -> None:
        """Call whenever the core may have changed."""
        if self._moved_version != self._core.version:
            self._moved_version = self._core.version
            self._changed()

    def route(
        self,
        client: Client,
        command: Command,
        argv: list[bytes],
        slot: int,
        keys: list[bytes],
        asking: bool,
    ) -> bytes | None:
        """Returns the request's error or redirect, or None if it is served here."""
        state = self._core.state
        if self._core.copies.original:
            return b"-%b\r\n" % copy_error(self._core)
        owner = state.owner(slot)
        if owner is None:
            return UNBOUND
        if command.flags & Flag.PUBSUB:
            return self._route_channel(client, slot, owner, asking)
        if not (self._core.ok or self._will_be_paused(client, command)):
            if not self._config[directives.CLUSTER_ALLOW_READS_WHEN_DOWN]:
                return DOWN
            if not command.flags & Flag.READONLY:
                return DOWN_READS_ONLY
        if command.name == b"MIGRATE" and (slot in state.migrating or slot in state.importing):
            return None  # keys of an open slot may be moved from wherever they are
        if owner.myself or (client.readonly and owner is state.me.primary and not command.flags & Flag.WRITE):
            if client.in_unit and slot in self._core.closed_slots:
                return TRYAGAIN  # another shard may serve it by now, and a running script cannot wait
            target = state.migrating.get(slot)
            # A script's declared keys were here when it began, though it may have deleted them since.
            if target is None or (client.has_admitted_keys and not _spans(client, command, argv, keys)):
                return None
            return self._migrating(client, command, argv, slot, keys, target)
        may_import = state.me.is_primary or client.readonly  # ASK may have named a primary that is replaced
        if slot in state.importing and may_import and (asking or command.flags & Flag.ASKING):
            missing = not client.has_admitted_keys and (
                (len(set(keys)) > 1 and self._count_unexpired(client, command, slot, keys) < len(keys))
                or self._lacks_linked_key(client, command, slot, keys)
            )
            return TRYAGAIN if missing or _spans(client, command, argv, keys) else None
        reply = self._redirect(b"MOVED", client, slot, owner)
        is_open = slot in state.importing or slot in state.migrating
        if self._core.ok and not is_open and not self._config[directives.CLUSTER_INSIDE_NETWORKS]:
            at = moved_index(client, slot)
            self.moved += [None] * (at + 1 - len(self.moved))
            self.moved[at] = reply
        return reply

    def _will_be_paused(self, client: Client, command: Command) -> bool:
        """NOREPLICAS would come before the pause, and clients retry only CLUSTERDOWN."""
        is_refused = StateFlag.FEW_REPLICAS in self._server_state and not command.flags & Flag.READONLY
        return self._core.holds_requests and not (client.in_unit or is_refused)

    def _count_unexpired(self, client: Client, command: Command, slot: int, keys: list[bytes]) -> int:
        """Counting deletes expired keys, and a transaction needs them as of its reservation."""
        return self._count_keys(client, command, keys, self._reservations.expiry_time_ms(client.now_ms, slot))

    def _lacks_linked_key(self, client: Client, command: Command, slot: int, keys: list[bytes]) -> bool:
        """Whether a key that the request's keys refer to may be on the other side, or on its way there."""
        return any(
            db.peek(key, slot, 0) is None or (db.index, key) in self.in_flight
            for db, key in self._linked_keys(client, command, keys)
        )

    def _route_channel(self, client: Client, slot: int, owner: Member, asking: bool) -> bytes | None:
        """Every node of the shard that owns the slot serves its shard channels, wherever its keys are.

        A proxy link is sent to the primary, which alone counts the subscribers of proxy ports.
        """
        if not (self._core.ok or self._config[directives.CLUSTER_ALLOW_PUBSUBSHARD_WHEN_DOWN]):
            return DOWN
        state = self._core.state
        if owner is (state.me if client.origin_id else state.my_primary) or (
            asking and slot in state.importing
        ):
            return None
        return self._redirect(b"MOVED", client, slot, owner)

    def may_get_keys(self, slot: int) -> bool:
        """Whether a transaction with a reservation may yet use this migrating slot."""
        return slot in self._core.state.migrating and self._reservations.holds(slot)

    def keeps_channels(self, slot: int) -> bool:
        """Whether shard channels of `slot` may have subscribers here."""
        state = self._core.state
        return state.owner(slot) is state.my_primary or slot in state.importing

    def route_waiting(self, client: Client, slot: int, reads: bool) -> bytes | None:
        """The reply that unblocks a client waiting for keys of `slot` that will never be here; else None.

        Clients stay blocked on a migrating slot until it has another owner. `reads`: the client only reads.
        """
        state = self._core.state
        if not (self._core.ok or self._core.holds_requests):
            return DOWN
        owner = state.owner(slot)
        if owner is None:
            return UNBOUND
        if owner.myself or slot in state.importing:
            return None
        if client.readonly and reads and owner is state.me.primary:
            return None
        return self._redirect(b"MOVED", client, slot, owner)

    def _migrating(
        self,
        client: Client,
        command: Command,
        argv: list[bytes],
        slot: int,
        keys: list[bytes],
        target: Member,
    ) -> bytes | None:
        if _spans(client, command, argv, keys) or self._lacks_linked_key(client, command, slot, keys):
            return TRYAGAIN
        # With a record, an expired key gets no ASK before it is deleted: a successor would still have it.
        if self._core.record is None:
            here = self._count_unexpired(client, command, slot, keys)
        else:
            here = self._count_keys(client, command, keys, 0)
        named = list(zip(key_databases(client, command, len(keys)), keys, strict=True))
        sent = [(db, key) for db, key in named if slot in self.in_doubt or (db.index, key) in self.in_flight]
        # A script has not waited for its undeclared keys. Even a read changes one if a field is due.
        for db, key in sent if client.in_unit else ():
            is_due = db.field_expiries.at.get(key, math.inf) <= client.now_ms
            if (db.index, key) in self.in_flight and (command.flags & Flag.WRITE or is_due):
                return TRYAGAIN
        if here == len(keys):
            # The copy of an expired key may outlive it, and a watch on one would not see it leave.
            due = named if command.name == b"WATCH" else sent
            return TRYAGAIN if any(0 < (db.expiry(key) or 0) <= client.now_ms for db, key in due) else None
        is_needed = StateFlag.BUSY in self._server_state or self._reservations.may_need(slot, keys)
        if here or sent or (is_needed and not client.in_unit):
            return TRYAGAIN
        if client.origin_id and client.in_transaction and command.is_queued and not client.in_unit:
            return None  # a proxy would take the whole transaction along, so EXEC or _RESERVE decides
        return self._redirect(b"ASK", client, slot, target)

    def _redirect(self, kind: bytes, client: Client, slot: int, owner: Member) -> bytes:
        """Encodes a redirect. An empty host means the one that the client already used."""
        values = audience(self._config, client.address, over_tls=client.over_tls)
        return b"-%b %d %b:%d\r\n" % (kind, slot, (values.host(owner) or "").encode(), values.port(owner))


def _spans(client: Client, command: Command, argv: list[bytes], keys: list[bytes]) -> bool:
    """Whether a request may need keys on both ends of a migration, whichever of its `keys` exist here.

    One that has a slot without naming a key is for a whole unsharded database.
    """
    in_two_databases = len(client.databases) > 1 and spans_databases(command, argv)
    return not keys or in_two_databases or reads_by_pattern(command, argv)


def _change(served: bytearray, old: SlotSet, new: SlotSet) -> None:
    if old == new:
        return
    for mark, slots in ((b"\x00", old - new), (b"\x01", new - old)):
        for first, last in slots.ranges():
            served[first : last + 1] = mark * (last + 1 - first)
