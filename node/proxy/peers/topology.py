"""Where the proxy finds the other nodes: the cluster's state, reduced to addresses."""

from collections.abc import Iterable

import trio

from gossip.core import Core
from gossip.member import Member
from gossip.slots import SlotSet
from node.base.faults import Faults
from node.proxy.commit.entries import shard_of
from node.proxy.forwarding.native_links import SELF as SELF  # re-exported
from node.proxy.forwarding.owners import Owners

Address = tuple[str, int]


class Topology(Owners):
    """The addresses of the nodes, and of each slot's owner.

    `changed` is set at the next change of the cluster, and then replaced.
    """

    def __init__(self, core: Core, faults: Faults) -> None:
        self._core = core
        self._faults = faults
        self.changed = trio.Event()
        self._shards: dict[Address | None, bytes] = {}

    def note_change(self) -> None:
        self.version += 1
        self._shards = {}
        self.changed.set()
        self.changed = trio.Event()

    def list_owners(self) -> list[tuple[Address | None, Iterable[tuple[int, int]]]]:
        return [(self._address_of(each), each.slots.ranges()) for each in self._core.state.slot_owners()]

    def list_ids(self) -> dict[Address | None, str]:
        return {self._address_of(each): each.node_id for each in self._core.state.members.values()}

    def shards_at(self, nodes: list[Address]) -> bytes:
        """The nodes' shards, as a prepared part names them. An owner refuses those that are unknown."""
        if not self._shards:
            self._shards = {
                self._address_of(each): shard_of(each) for each in self._core.state.members.values()
            }
        return b",".join([self._shards.get(node, b"?") for node in nodes])

    def _address_of(self, member: Member) -> Address | None:
        """The port that replicas use."""
        if member.myself:
            return SELF
        is_away = member.unreachable or member.is_silent or member.node_id in self._faults.cut
        if is_away or member.handshake or not member.ip:
            return None
        return member.ip, member.port_of(second=self._core.settings.replicates_by_second_port)

    @property
    def has_owners(self) -> bool:
        return bool(self._core.state.slot_owners())

    def assigned_slots(self) -> SlotSet:
        return SlotSet.joined(member.slots for member in self._core.state.slot_owners())

    def shard_slots(self) -> list[int]:
        """One slot of each shard. Requests for it find the shard's primary, also after a failover."""
        return [member.slots.last() for member in self._core.state.slot_owners()]

    def shard_slots_among(self, slots: SlotSet) -> list[int]:
        """One of these slots for each shard that has any, and one of those that have no owner."""
        parts = [slots & member.slots for member in self._core.state.slot_owners()]
        return [part.last() for part in (*parts, slots - SlotSet.joined(parts)) if part]

    def primaries(self) -> list[Address]:
        """Returns the reachable primaries that have slots."""
        return self._addresses_of(list(self._core.state.slot_owners()))

    def others(self, *, with_replicas: bool) -> list[Address]:
        """The nodes without slots that can be reached."""
        members = self._core.state.members.values()
        return self._addresses_of([m for m in members if not m.slots and (with_replicas or m.is_primary)])

    def everyone(self) -> list[Address]:
        return self._addresses_of(list(self._core.state.members.values()))

    def _addresses_of(self, members: list[Member]) -> list[Address]:
        return [address for address in map(self._address_of, members) if address is not None]

    def address_of_node(self, node_id: str) -> Address | None:
        """Returns a node's address; None if it is unreachable."""
        member = self._core.state.members.get(node_id)
        return None if member is None else self._address_of(member)

    def member_at(self, node: Address) -> Member | None:
        return next((m for m in self._core.state.members.values() if self._address_of(m) == node), None)

    def named(self, host: str, port: int) -> Address | None:
        """The node that a redirect means, perhaps by its outside name; None if that is unclear."""
        found = [
            m
            for m in self._core.state.members.values()
            if port in (m.port, m.plain_port, m.client_port, m.client_tls_port)
            and host in (m.ip, m.hostname, m.client_ipv4, m.client_ipv6, "", "?")
        ]
        return self._address_of(found[0]) if len(found) == 1 else None
