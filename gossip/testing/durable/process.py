"""A simulated process that runs clients' commands, and holds their replies as its `CommitRule` says."""

from collections.abc import Callable
from typing import NamedTuple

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
from gossip.testing.checkers import InvariantError
from gossip.testing.cluster import Cluster, Life, SimNode
from gossip.testing.durable.ledger import Ledger, Operation
from gossip.testing.durable.replication import Replication
from gossip.testing.durable.storage import Data, DataHost, Machine, Part

REPLY_TIMEOUT_MS = 3_000
HELD_READ_MS = 300


class _HeldReply(NamedTuple):
    operation: Operation
    offset: int
    synced_ms: int


class _Waiter(NamedTuple):
    action: Callable[[], None]
    offset: int
    synced_ms: int
    wants_floor: bool


class DurableLife(Life):
    """`closed` has the slots that a handover has paused, each with whether reads wait too.

    `reserved` has the slot of each transaction that may still prepare here.
    """

    host: DataHost

    def __init__(self, cluster: Cluster, node: SimNode, machines: list[Machine], ledger: Ledger) -> None:
        self._machine = machines[node.number - 1]
        self.ledger = ledger
        super().__init__(cluster, node)
        self.replication = Replication(self, self.host, machines, self._acknowledged)
        self._has_news = False
        self.reserved: dict[int, int] = {}
        self.on_role_change = [self.reserved.clear, self.host.linked.clear, self.host.awaited.clear]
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
        self._waiters: list[_Waiter] = []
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
        if isinstance(effect, FollowPrimary | BecomePrimary):
            for callback in self.on_role_change:
                callback()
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

    def when_lasting(self, action: Callable[[], None], *, wants_floor: bool = False) -> None:
        """Run the action once all changes so far are confirmed or, with `wants_floor`, below the floor."""
        self._waiters.append(_Waiter(action, self.host.offset(), self._synced_ms, wants_floor))
        self._release()

    @property
    def _needed(self) -> int:
        rule = self.core.commit_rule
        return self.core.settings.confirming_replicas if rule.in_sync is None else rule.needed

    @property
    def has_replicas(self) -> bool:
        """Whether it has as many as a write needs."""
        return len(self.host.acks) >= self._needed

    def accepts_write(self, slot: int) -> bool:
        core = self.core
        is_closed = slot in self.closed or slot in core.closed_slots or self.host.holds_writes
        return core.ok and slot in core.state.me.slots and not is_closed and self.has_replicas

    def is_reserved(self, slot: int) -> bool:
        parts = self.host.data.parts
        return slot in self.reserved.values() or bool(parts and any(slot == at.slot for at in parts.values()))

    def run_part(self, part: Part, data: Data) -> None:
        """Add the part's write to `data`, which has its mark, and make that one change."""
        slot, value = part.slot, data.values.get(part.slot, 0)
        if slot not in self.core.state.me.slots:
            self.change(data)
        elif value & part.bit and self.ledger.is_committed(slot, part.bit):
            raise InvariantError(f"{self.node.number} runs a part in slot {slot} twice")
        else:
            self.change(data._replace(values={**data.values, slot: value | part.bit}), slot)

    def serve(self, slots: list[int], written: int | None) -> None:
        """Read these slots, and then write to one, as far as this node accepts that."""
        core, rule = self.core, self.core.commit_rule
        if not core.ok:
            return
        for slot in slots if rule.in_sync is not None else ():
            if not (self.closed.get(slot) or slot in core.closed_slots or self.is_reserved(slot)):
                self._run(slot, is_write=False)
        if written is not None and self.accepts_write(written) and not self.is_reserved(written):
            self._run(written, is_write=True)
        self._release()
        if rule.in_sync is not None and rule.renew_from_ms < self.now_ms:
            core.renew_lease(self.now_ms)
            self.carry_out()

    def _acknowledged(self) -> None:
        if self.core.commit_rule.awaits_acks:
            self.core.count_acks(self.now_ms)
            self.carry_out()
        self._release()

    def _run(self, slot: int, *, is_write: bool) -> None:
        data, now_ms = self.host.data, self.cluster.agenda.now_ms
        operation = self.ledger.run(
            self.node.number, slot, data.values.get(slot, 0), now_ms, is_write=is_write
        )
        if is_write:
            values = {**data.values, slot: operation.value}
            self.change(data._replace(values=values, staged=data.staged - {slot}), slot)
        self._held.append(_HeldReply(operation, self._changed.get(slot, self._start_offset), self._synced_ms))

    def _acknowledged_offset(self) -> int:
        rule, acks, needed = self.core.commit_rule, self.host.acks, self._needed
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
                self.ledger.reply(operation, is_recorded=is_recorded)
            else:
                self._held.append(reply)
                if not (is_safe or operation.is_write):
                    self.host.read_held_until_ms = now_ms + HELD_READ_MS
        if self._waiters:
            self._release_waiters()
        self.host.is_pending = any(each.operation.is_write for each in self._held)

    def _release_waiters(self) -> None:
        now_ms, floor_offset = self.cluster.agenda.now_ms, self.core.commit_rule.floor_offset
        waiters, self._waiters = self._waiters, []
        for waiter in waiters:
            is_safe = waiter.offset <= max(self.confirmed_offset, floor_offset if waiter.wants_floor else -1)
            if is_safe and waiter.synced_ms <= now_ms:
                waiter.action()
            else:
                self._waiters.append(waiter)
                if waiter.wants_floor and not is_safe:
                    self.host.read_held_until_ms = now_ms + HELD_READ_MS
