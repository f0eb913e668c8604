"""A simulated process that runs clients' commands, and holds their replies as its `CommitRule` says."""

from __future__ import annotations

from typing import NamedTuple

from gossip.durable.lease import RENEW_BEFORE_MS
from gossip.effects import (
    AdoptMinimum,
    BecomePrimary,
    CommitRuleChanged,
    Effect,
    FlushAll,
    FollowPrimary,
    RequestAcks,
    RoutesChanged,
    SlotsLost,
    StartHistory,
)
from gossip.records import DurableHost
from gossip.slots import SlotSet
from gossip.testing.cluster import Cluster, Life, SimNode
from gossip.testing.durable.ledger import Ledger, Operation
from gossip.testing.durable.replication import Replication
from gossip.testing.durable.storage import Data, DataHost, Machine

REPLY_TIMEOUT_MS = 3_000
HELD_READ_MS = 300


class _HeldReply(NamedTuple):
    operation: Operation
    offset: int
    synced_ms: int


class DurableLife(Life):
    """`closed` has the slots that a handover has paused, each with whether reads wait too."""

    host: DataHost

    def __init__(self, cluster: Cluster, node: SimNode, machines: list[Machine], ledger: Ledger) -> None:
        self._machine = machines[node.number - 1]
        self._ledger = ledger
        super().__init__(cluster, node)
        self.replication = Replication(self, self.host, machines, self._release)
        self._has_news = False
        self._start_over()
        if slots := SlotSet(filter(self.host.count_keys_in_slot, self.host.data.values)):
            self.core.adopt_keys(slots, self.now_ms)

    def _load_data(self) -> DataHost:
        return DataHost(self.cluster.agenda, self.cluster.new_history, self._machine)

    def _durable_host(self) -> DurableHost:
        return self.host

    def _start_over(self) -> None:
        """In a new role, nothing counts as confirmed."""
        self.confirmed_offset, self._start_offset = -1, self.host.offset()
        self.closed: dict[int, bool] = {}
        self._changed: dict[int, int] = {}
        self._held: list[_HeldReply] = []
        self._synced_ms = 0
        self.host.is_pending = False

    # effects

    def carry_out(self) -> None:
        super().carry_out()
        while self._has_news and not self.dead:
            self._has_news = False
            if self.core.state.me.is_primary:
                self.core.keep_whole()
                self._save()
            super().carry_out()
            self.deliver(self.replication.proceed)
            self.deliver(self._release)

    def _perform(self, effect: Effect) -> None:
        super()._perform(effect)
        match effect:
            case RoutesChanged() | CommitRuleChanged():
                self._has_news = True
            case FollowPrimary(_, host, port, _):
                self.replication.follow((host, port))
                self._start_over()
                self._has_news = True
            case BecomePrimary() | StartHistory():
                if isinstance(effect, StartHistory):
                    self.host.lead()
                self.replication.follow(None)
                self._start_over()
                if leaving := self.host.data.leaving:
                    stale = self.core.inherit_exports(SlotSet(leaving))
                    self.change(self.host.without(stale)._replace(leaving=frozenset()))
            case AdoptMinimum(copies):
                self.core.settings = self.core.settings.replace(
                    must_acknowledge=max(copies - 1, 1), may_shrink=copies == 1, may_degrade=False
                )
            case RequestAcks():
                self.replication.propagate()
            case SlotsLost(slots):
                self.change(self.host.without(slots))
            case FlushAll():
                self.host.discard()
                self.host.rewrite(None)
            case _:
                pass

    # commands

    def change(self, data: Data, slot: int | None = None) -> int:
        """Make this our data, as the stream's next change; returns its offset."""
        offset = self.host.offset() + 1
        self.host.data = data._replace(offset=offset)
        if slot is not None:
            self._changed[slot] = offset
        self._save()
        self.replication.propagate()
        return offset

    def is_safe(self, offset: int) -> bool:
        """Whether the change at this offset is confirmed, and in our own files."""
        now_ms = self.cluster.agenda.now_ms
        synced = next(each for each in reversed(self._machine.versions) if each.synced_ms <= now_ms)
        return offset <= self.confirmed_offset and (
            offset <= synced.data.offset or not self._machine.syncs_always
        )

    def _save(self) -> None:
        self._synced_ms = self.host.append(self.core.position_to_save())
        if self._synced_ms > self.cluster.agenda.now_ms:
            self.replication.at(self._synced_ms, self._release)

    def serve(self, slots: list[int], written: int | None) -> None:
        """Read these slots, and then write to one, as far as this node accepts that."""
        core, host, rule = self.core, self.host, self.core.commit_rule
        if not core.ok:
            return
        for slot in slots if rule.in_sync is not None else ():
            if not (self.closed.get(slot) or slot in core.closed_slots):
                self._run(slot, is_write=False)
        needed = core.settings.confirming_replicas if rule.in_sync is None else rule.needed
        if written is not None and not (
            written in self.closed
            or written in core.closed_slots
            or host.holds_writes
            or len(host.acks) < needed
        ):
            self._run(written, is_write=True)
        self._release()
        if rule.in_sync is not None and rule.lease_until_ms < self.now_ms + RENEW_BEFORE_MS:
            core.renew_lease(self.now_ms)
            self.carry_out()

    def _run(self, slot: int, *, is_write: bool) -> None:
        data, now_ms = self.host.data, self.cluster.agenda.now_ms
        operation = self._ledger.run(
            self.node.number, slot, data.values.get(slot, 0), now_ms, is_write=is_write
        )
        if is_write:
            values = {**data.values, slot: operation.value}
            self.change(data._replace(values=values, staged=data.staged - {slot}), slot)
        self._held.append(_HeldReply(operation, self._changed.get(slot, self._start_offset), self._synced_ms))

    def _acknowledged_offset(self) -> int:
        rule, acks = self.core.commit_rule, self.host.acks
        needed = self.core.settings.confirming_replicas if rule.in_sync is None else rule.needed
        counted = [acks.get(node, -1) for node in (acks if rule.in_sync is None else rule.in_sync)]
        if len(counted) < needed:
            return -1
        best = sorted(counted, reverse=True)[:needed]
        return min([self.host.offset(), *best, *(acks.get(node, -1) for node in rule.awaited)])

    def _release(self) -> None:
        """Send the replies that may leave."""
        rule, now_ms = self.core.commit_rule, self.cluster.agenda.now_ms
        if not (self.core.state.me.is_primary and self.core.leads):
            return
        self.confirmed_offset = max(self.confirmed_offset, self._acknowledged_offset())
        held, self._held, is_recorded = self._held, [], rule.in_sync is not None
        for reply in held:
            operation, offset, synced_ms = reply
            if now_ms > operation.ran_ms + REPLY_TIMEOUT_MS or not (is_recorded or operation.is_write):
                continue
            is_safe = offset <= self.confirmed_offset or (
                not operation.is_write and offset <= rule.floor_offset
            )
            is_leased = not is_recorded or operation.ran_ms + self.node.clock_offset_ms < rule.lease_until_ms
            if is_safe and is_leased and synced_ms <= now_ms:
                self.core.decisions["read below the floor"] += offset > self.confirmed_offset
                self._ledger.reply(operation, is_recorded=is_recorded)
            else:
                self._held.append(reply)
                if not (is_safe or operation.is_write):
                    self.host.read_held_until_ms = now_ms + HELD_READ_MS
        self.host.is_pending = any(each.operation.is_write for each in self._held)
