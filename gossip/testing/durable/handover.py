"""One slot's atomic migration, with the calls to the cores that `node.slot_migration` makes."""

from collections.abc import Callable, Generator, Iterator
from functools import partial

from gossip.records import Grant
from gossip.slots import SlotSet
from gossip.testing.durable.cluster import DurableCluster
from gossip.testing.durable.process import DurableLife

STEP_MS = 3
PAUSE_MS = 500
GRANT_MS = 100
ASK_MS = 200


class Handover:
    """Each side is a task that yields the time to sleep, and ends with its process or its role."""

    def __init__(
        self, cluster: DurableCluster, slot: int, source: int, target: int, on_grant: Callable[[], None]
    ) -> None:
        self._cluster = cluster
        self._slot, self._slots = slot, SlotSet([slot])
        self._source, self._target = cluster.lives[source], cluster.lives[target]
        self._target_shard = self._target.core.state.me.shard_id
        self._on_grant = on_grant
        self._is_requested = self._has_import_ended = False
        self._grant: Grant | None = None
        self._granted_ms = self._granted_epoch = 0
        cluster.note(f"slot {slot} starts to move from {source} to {target}")
        cluster.moved |= self._slots
        self._run(self._source, self._export())

    def _run(self, life: DurableLife, task: Iterator[int]) -> None:
        sleep_ms = next(task, None) if life.core.state.me.is_primary else None
        if sleep_ms is None:
            self._end(life)
        else:
            life.replication.at(self._cluster.agenda.now_ms + sleep_ms, partial(self._run, life, task))
        life.carry_out()

    def _end(self, life: DurableLife) -> None:
        life.closed.pop(self._slot, None)
        self._has_import_ended |= life is self._target
        if life is self._source:
            life.core.hold_epoch(SlotSet())
            life.core.slots_stay(self._slots)
            if life.core.state.me.is_primary:
                life.change(life.host.data._replace(leaving=frozenset()))

    def _wait(self, condition: Callable[[], bool], within_ms: int = PAUSE_MS) -> Generator[int, None, bool]:
        for _ in range(within_ms // STEP_MS):
            yield STEP_MS
            if condition():
                return True
        return False

    def _are_connected(self) -> bool:
        source, target = self._source, self._target
        is_stopped = target.dead or target.paused or source.dead
        return not is_stopped and self._cluster.network.connected(source.machine, target.machine)

    def _export(self) -> Iterator[int]:
        source, core = self._source, self._source.core
        if core.record is not None and (core.moves is None or self._slot in core.moves.moving):
            return
        core.slots_begin_to_leave(self._slots, self._target.core.state.me.node_id, source.now_ms)
        offset = source.change(source.host.data._replace(leaving=frozenset(self._slots)))
        if not (yield from self._wait(lambda: source.confirmed_offset >= offset and self._are_connected())):
            return
        if source.is_reserved(self._slot) and not (
            yield from self._wait(lambda: not source.is_reserved(self._slot))
        ):
            return
        source.closed[self._slot] = False
        offset = source.host.offset()  # or a successor may inherit a part that has run
        if not (yield from self._wait(lambda: source.confirmed_offset >= offset)):
            return
        self._run(self._target, self._import(source.host.data.values.get(self._slot, 0)))
        if (yield from self._wait(lambda: self._is_requested and self._are_connected())):
            source.closed[self._slot] = True
            core.hold_epoch(self._slots)
            self._granted_ms, self._granted_epoch = self._cluster.agenda.now_ms, core.state.me.config_epoch
            self._cluster.note(f"{source.node.number} grants slot {self._slot}")
            self._cluster.agenda.after(0, self._on_grant)
            yield from (
                self._grant_by_record() if core.record and self._target.core.record else self._find_out()
            )

    def _grant_by_record(self) -> Iterator[int]:
        core, moves = self._source.core, self._source.core.moves
        grant = self._grant = Grant(self._granted_ms, 0) if moves is None else moves.grant(self._slots)
        while self._slot in core.state.me.slots and moves is not None and core.moves is moves:
            is_late = (
                self._target.dead or self._has_import_ended or self._age_ms > core.settings.node_timeout_ms
            )
            if is_late and moves.withdraw(grant.number):
                return
            yield STEP_MS

    def _take_by_record(self, grant: Grant) -> Iterator[int]:
        target, core, moves = self._target, self._target.core, self._target.core.moves
        source = core.state.members[self._source.core.state.me.node_id]
        if moves is None or not moves.expect(grant, self._slots, source):
            return
        offset, is_ready = None, False
        while core.moves is moves and moves.is_open(grant.number) and self._slot not in core.state.me.slots:
            if offset is None and moves.is_recorded(grant.number):
                offset = self._publish()
            if offset is not None and target.is_safe(offset) and not is_ready:
                moves.set_ready(grant.number)
                is_ready = True
            yield STEP_MS
        self._cluster.counts["slots handed over"] += self._slot in core.state.me.slots

    def _publish(self) -> int:
        target, data = self._target, self._target.host.data
        target.closed[self._slot] = True
        return target.change(data._replace(staged=data.staged - {self._slot}), self._slot)

    def _find_out(self) -> Iterator[int]:
        source, core, target = self._source, self._source.core, self._target
        seen, timeout_ms = core.state.members[target.core.state.me.node_id], core.settings.node_timeout_ms
        while not (yield from self._wait(lambda: self._slot not in core.state.me.slots, ASK_MS)):
            self._recover_takeover()
            asked = self._cluster.lives.get(target.node.number)
            if asked and not asked.paused and self._cluster.network.connected(source.machine, asked.machine):
                if self._slot not in asked.core.state.me.slots:
                    return
            elif (seen.failed or seen.is_replica) and self._age_ms >= 2 * timeout_ms:
                is_settled = yield from self._ask_majority(source, timeout_ms)
                if is_settled and self._slot in core.state.me.slots:
                    self._cluster.counts["slots kept"] += 1
                    core.keep_slots(source.now_ms)
                    return

    def _recover_takeover(self) -> None:
        """A successor that has seen the import end claims the slot, because the source still waits."""
        for life in self._cluster.running():
            state = life.core.state
            is_successor = life.node is not self._target.node and state.me.shard_id == self._target_shard
            is_due = (
                state.me.is_primary
                and self._slot not in state.me.slots
                and life.host.count_keys_in_slot(self._slot)
            )
            if (
                is_successor
                and is_due
                and self._cluster.network.connected(life.machine, self._source.machine)
            ):
                life.core.take_slots(self._slots, state.greatest_epoch(), life.now_ms)
                life.carry_out()

    @property
    def _age_ms(self) -> int:
        return self._cluster.agenda.now_ms - self._granted_ms

    def _ask_majority(self, life: DurableLife, within_ms: int) -> Generator[int, None, bool]:
        query = life.core.ask_majority(lambda: None, life.now_ms)
        yield from self._wait(lambda: query.settled, within_ms)
        life.core.forget_question(query, life.now_ms)
        return query.settled

    def _import(self, value: int) -> Iterator[int]:
        target, core, slot, data = self._target, self._target.core, self._slot, self._target.host.data
        if target.host.count_keys_in_slot(slot) or slot in core.state.me.slots:
            return
        offset = target.change(
            data._replace(values={**data.values, slot: value}, staged=data.staged | {slot})
        )
        self._is_requested = yield from self._wait(lambda: target.confirmed_offset >= offset)
        if not (yield from self._wait(lambda: self._age_ms < GRANT_MS)):
            return
        source = core.state.members[self._source.core.state.me.node_id]
        if not core.may_use_grant or slot not in source.slots:
            return
        if self._grant is not None:
            yield from self._take_by_record(self._grant)
            return
        if core.record is not None and not (core.moves and core.moves.admit(self._slots)):
            return
        self._publish()
        core.take_slots(self._slots, self._granted_epoch, target.now_ms)
        while not (yield from self._ask_majority(target, 10 * PAUSE_MS)):
            continue
        self._cluster.counts["slots handed over"] += 1
        core.insist_on(self._slots, source.node_id, target.now_ms)
