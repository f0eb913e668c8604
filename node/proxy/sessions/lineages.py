"""Finds out when slots may have lost writes, so that WAIT does not confirm them.

A primary's *lineage* (`gossip.elections.failover`) lasts for as long as its shard has certainly kept every
write. So a slot may have lost writes when its lineage changes, unless it has moved from a healthy shard to
another.
"""

from collections.abc import Callable
from typing import NamedTuple

from gossip.member import Member, same_shard
from gossip.slots import SlotSet
from gossip.state import ClusterState


class SlotTransfer(NamedTuple):
    """A move of slots to `lineage`. Their `bitmap` is made once for all listeners.

    `has_new_owner` is False if only the lineage of their owner has become known.
    """

    slots: SlotSet
    bitmap: bytes
    lineage: int | str
    is_lossless: bool
    has_new_owner: bool


class _Holding(NamedTuple):
    primary: Member
    shard_id: str
    slots: SlotSet

    def is_in_shard_of(self, member: Member) -> bool:
        """A primary that has given away its last slot may have become a replica in the target's shard."""
        return self.shard_id == member.shard_id or (
            self.primary.is_primary and same_shard(self.primary, member)
        )


def lineage_of(member: Member) -> int | None:
    """Returns a member's lineage; None unless we have heard from it as a primary.

    Redis and Valkey get one for each bus link.
    """
    if not member.is_primary or member.lineage is None:
        return None
    return member.lineage or (None if member.link is None else -member.link.id)


def _is_current(member: Member) -> bool:
    return lineage_of(member) is not None and (member.myself or member.run is not None)


class Lineages:
    """The last known lineage of each slot. `refresh` tells the `listeners` what has changed.

    Until a shard's first lineage is known, its primary's node id stands in for it.
    """

    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self._holdings: dict[int | str, _Holding] = {}
        self.listeners: set[Callable[[SlotTransfer], None]] = set()

    def listen(self, listener: Callable[[SlotTransfer], None]) -> None:
        if not self.listeners:
            self._compare()
        self.listeners.add(listener)

    def refresh(self) -> None:
        if self.listeners:
            self._compare()

    def _compare(self) -> None:
        for primary in self._state.slot_owners():
            if (lineage := lineage_of(primary)) is not None:
                self._assign(primary.slots, primary, lineage)
            else:
                known = [held.slots for held in self._holdings.values() if held.is_in_shard_of(primary)]
                self._assign(primary.slots - SlotSet.joined(known), primary, primary.node_id)

    def _assign(self, slots: SlotSet, primary: Member, lineage: int | str) -> None:
        held = self._holdings.get(lineage)
        if slots and held != (primary, primary.shard_id, slots):
            before = SlotSet() if held is None else held.slots
            self._transfer(slots - before, primary, lineage)
            self._holdings[lineage] = _Holding(primary, primary.shard_id, before | slots)

    def _transfer(self, slots: SlotSet, to: Member, lineage: int | str) -> None:
        for earlier, held in list(self._holdings.items()):
            if not (part := slots & held.slots):
                continue
            if part == held.slots:
                del self._holdings[earlier]
            else:
                self._holdings[earlier] = held._replace(slots=held.slots - part)
            has_new_owner = earlier != to.node_id
            is_lossless = not (has_new_owner and (held.is_in_shard_of(to) or held.primary.failed))
            transfer = SlotTransfer(part, part.bitmap(), lineage, is_lossless, has_new_owner)
            for listener in self.listeners:
                listener(transfer)

    def are_current(self, slots: SlotSet) -> bool:
        """Whether the lineages of these slots are those of the processes that own them now."""
        return not slots - SlotSet.joined(m.slots for m in self._state.slot_owners() if _is_current(m))

    def primary_with(self, lineage: int) -> Member | None:
        """Returns the primary with this lineage; None if it has been replaced or does not answer."""
        members = self._state.members.values()
        return next((m for m in members if lineage_of(m) == lineage and _is_current(m)), None)
