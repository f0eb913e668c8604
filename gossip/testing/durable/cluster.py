"""A simulated cluster whose nodes replicate, keep files and serve clients, with its faults."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from random import Random

from gossip.core import Core
from gossip.effects import Send
from gossip.messages import RecordMessage, RecordStep
from gossip.settings import Settings
from gossip.slots import SLOT_COUNT, SlotSet
from gossip.testing.checkers import InvariantError, unsettled
from gossip.testing.cluster import BUS_PORT, PORT, Cluster, Life, SimNode
from gossip.testing.durable.ledger import Ledger
from gossip.testing.durable.process import DurableLife
from gossip.testing.durable.storage import FileVersion, Machine, Part
from gossip.testing.durable.transactions import PREPARED_MS, Participant, Transaction
from gossip.testing.voter_checkers import CheckedCluster

SLOTS = range(1_000, SLOT_COUNT, SLOT_COUNT // 6)
"""The slots that clients use."""
RECOVERY_MS = 20_000
RESOLVE_MS = 250


class ReplicatingCluster(Cluster):
    """The processes and their files, without clients."""

    def __init__(
        self, seed: int, node_count: int, settings: Settings | None = None, clock_spread_ms: int = 0
    ) -> None:
        self.ledger = Ledger()
        self.machines = [Machine() for _ in range(node_count)]
        self.lives: dict[int, DurableLife] = {}
        self._decisions: list[Counter[str]] = []
        super().__init__(seed, node_count, settings, clock_spread_ms)
        self.safety.epochs_are_elected = False  # a record's epoch is unique only within its shard

    def machine(self, number: int) -> Machine:
        return self.machines[number - 1]

    def running(self) -> list[DurableLife]:
        return [life for life in self.lives.values() if not life.paused]

    def decisions(self) -> Counter[str]:
        """`Core.decisions` of all processes so far."""
        return sum(self._decisions, Counter())

    def _new_life(self, node: SimNode) -> Life:
        life = self.lives[node.number] = DurableLife(self, node, self.machines, self.ledger)
        self._decisions.append(life.core.decisions)
        self.network.place((node.ip, PORT), life.machine)
        self.network.listen((node.ip, PORT), life.replication)
        return life

    def crash(self, number: int) -> None:
        super().crash(number)
        self.network.process_died((self.lives.pop(number).node.ip, PORT))

    def power_off(self, number: int) -> None:
        super().power_off(number)
        self.network.power_off((self.lives.pop(number).node.ip, PORT))
        machine = self.machine(number)
        before = machine.versions[-1].data.values
        machine.lose_power(self.agenda.now_ms)
        if not machine.syncs_always:
            self.ledger.disk_lost(before, machine.versions[-1].data.values)


class DurableCluster(CheckedCluster, ReplicatingCluster):
    """Clients send commands to every node that claims a slot, also across partitions; `ledger` checks them.

    `on_proposal` gets the sender and the receiver of each message that changes a record.
    """

    def __init__(self, seed: int, node_count: int, settings: Settings, clock_spread_ms: int = 0) -> None:
        self.client_pause_ms = 150  # at most
        self.has_readers = True
        self.lost_link_share = 0.2  # of the transactions
        self.is_recovering = False
        self.on_proposal: Callable[[int, int], None] | None = None
        self.participants: dict[int, Participant] = {}
        self._transaction_rng = Random(f"transactions {seed}")
        super().__init__(seed, node_count, settings, clock_spread_ms)

    def _new_life(self, node: SimNode) -> Life:
        life = super()._new_life(node)
        self.participants[node.number] = Participant(self.lives[node.number], self.participants, self.counts)
        return life

    def owner(self, slot: int = SLOTS[0]) -> int:
        """The node with the latest claim to the slot; 0 if no running node claims it."""
        selves = {life.node.number: life.core.state.me for life in self.running()}
        return max(((me.config_epoch, at) for at, me in selves.items() if slot in me.slots), default=(0, 0))[
            1
        ]

    # faults

    def wipe(self, number: int) -> None:
        super().wipe(number)
        self.ledger.disk_lost(self.machine(number).versions[-1].data.values, {})
        self.machine(number).versions = [FileVersion()]

    def truncate(self, number: int) -> None:
        """Cut off the second half of a stopped node's AOF, although it was synced."""
        self.note(f"{number} loses the end of its AOF")
        versions = self.machine(number).versions
        del versions[(len(versions) + 1) // 2 :]

    def cut(
        self,
        one: int,
        others: Iterable[int],
        ports: tuple[int, ...] = (PORT, BUS_PORT),
        *,
        rejects: bool = False,
    ) -> None:
        """Block single links until `heal`. PORT carries the replication stream."""
        for other in others:
            self.note(f"{one} and {other} are cut on ports {ports}{', with resets' if rejects else ''}")
            for port in ports:
                self.network.cut(one - 1, other - 1, port, rejects=rejects)

    def end_faults(self) -> None:
        self.on_proposal = self.on_step = self.on_win = None
        for machine in self.machines:
            machine.lag_ms, machine.fsync_ms, machine.full_sync_ms = 0, 0, Machine.full_sync_ms
        super().end_faults()

    # the operator

    def order(self, number: int, what: str, command: Callable[[Core, int], None]) -> bool:
        """Returns whether the node runs, and accepts the command."""
        if number not in self.lives or self.lives[number].paused:
            return False
        self.note(f"{number} is told to {what}")
        return self._try(number, command)

    def configure(self, numbers: Iterable[int], **changes: int | bool) -> None:
        """CONFIG SET and CONFIG REWRITE."""
        for number in numbers:
            self[number].settings = self[number].settings.replace(**changes)
            if life := self.lives.get(number):  # a paused process reads the command later
                life.deliver(partial(self._configure, number, changes))

    def _configure(self, number: int, changes: dict[str, int | bool]) -> None:
        def apply(core: Core, _now_ms: int) -> None:
            core.settings = core.settings.replace(**changes)

        self.order(number, f"set {changes}", apply)

    def replicate(self, number: int, primary: int) -> bool:
        name = self.name_of(primary)
        return self.order(number, f"replicate {primary}", lambda core, now_ms: core.replicate(name, now_ms))

    def forget(self, number: int) -> None:
        name = self.name_of(number)
        for other in list(self.lives):
            self.order(other, f"forget {number}", lambda core, now_ms: core.forget(name, now_ms))

    # clients and checks

    def _watch(self) -> None:
        self._serve_clients()
        self.agenda.after(self.rng.randint(1, self.client_pause_ms), self._watch)

    def _check_primaries(self) -> None:
        """A primary's routes have changed, which is when a client may see too much."""
        self.agenda.after(0, self._serve_clients)

    def _serve_clients(self) -> None:
        for life in self.running():
            owned = life.core.state.me.slots
            if owned and (slots := [slot for slot in SLOTS if slot in owned]):
                life.serve(slots if self.has_readers else [], self.rng.choice(slots))

    def start_transactions(self) -> None:
        """From now on, clients send transactions across shards, except during `recover`."""
        self.agenda.after(RESOLVE_MS, self.start_transactions)
        self.agenda.after(self._transaction_rng.randrange(RESOLVE_MS), self.transact)
        for life in self.running():
            if life.host.data.parts or life.host.data.marks:
                self.participants[life.node.number].resolve()

    def transact(self, home: DurableLife | None = None) -> list[int]:
        """Begin one at `home` or any node, with the owners that it knows. Returns all nodes involved."""
        rng = self._transaction_rng
        if self.is_recovering or not (running := self.running()):
            return []
        home, slots = home or rng.choice(running), dict[str, tuple[int, int]]()
        for slot in rng.sample(SLOTS, 4):
            for member, _ in home.core.state.owners_of(SlotSet([slot])):
                if life := self.life_of(member.node_id):
                    slots[member.shard_id] = life.node.number, slot
        owners = {self.participants[number]: slot for number, slot in slots.values()}
        if len(slots) < 2 or {owner.shard for owner in owners} != slots.keys():
            return []
        self.counts["transactions"] += 1
        name, numbers = self.counts["transactions"], [number for number, _ in slots.values()]
        self.note(f"{home.node.number} begins transaction {name} in {sorted(slots.values())}")
        is_recorded = all((record := self.core(at).record) and record.is_active for at in numbers)
        bits = self.ledger.begin(owners.values(), is_recorded=is_recorded)
        parts = {owner: Part(name, frozenset(slots), slot, bits[slot]) for owner, slot in owners.items()}
        lease_ms = rng.randint(1, 10) if rng.random() < self.lost_link_share else PREPARED_MS
        Transaction(home, parts, lease_ms, self.counts)
        return [home.node.number, *numbers]

    def _check_winner(self, life: Life) -> None:
        self.counts["elections with a record" if life.core.record else "elections without a record"] += 1

    def observe_send(self, life: Life, effect: Send, frame: bytes) -> None:
        super().observe_send(life, effect, frame)
        message = effect.message
        if (
            not isinstance(message, RecordMessage)
            or not RecordStep.PREPARE <= message.step <= RecordStep.ACCEPT
        ):
            return
        register = life.core.state.registers.get(message.shard)
        if message.agrees and str(register).encode() not in (life.node.disk.durable or b""):
            raise InvariantError(f"{life.node.number} answers {message.step.name} before that is on disk")
        if self.on_proposal is not None:
            self.on_proposal(life.node.number, life.peer(effect.link))

    def writes_within(self, within_ms: int) -> bool:
        """Whether every shard confirms a new write in that time."""
        since_ms, written_ms = self.agenda.now_ms, self.ledger.written_ms

        def have_written() -> bool:
            writers = {self.owner(slot) for slot in SLOTS if written_ms.get(slot, 0) > since_ms}
            return set(map(self.owner, SLOTS)) <= writers - {0}

        return self.advance_until(have_written, within_ms, step_ms=10)

    def recover(self, repair: Callable[[], None] = lambda: None) -> None:
        """End all faults, and wait until all nodes agree and are in sync, and every slot has been checked.

        `repair` does an operator's work meanwhile. Raises InvariantError.
        """
        since_ms, self.is_recovering = self.agenda.now_ms, True
        self.end_faults()
        while problem := next(self._problems(since_ms), None) or unsettled(self.cores()):
            if self.agenda.now_ms > since_ms + RECOVERY_MS:
                waits = {at: why[0] for at, life in self.lives.items() if (why := life.core.election_wait)}
                raise InvariantError(f"stuck after the last fault: {problem}; elections wait for {waits}")
            repair()
            self.advance(100)
        self.is_recovering = False
        self.ledger.check_whole({at: self.lives[self.owner(at)].host.data.values.get(at, 0) for at in SLOTS})

    def _problems(self, since_ms: int) -> Iterator[str]:
        ledger = self.ledger
        written = {slot for slot in SLOTS if ledger.written_ms.get(slot, 0) > since_ms}
        writers = set(map(self.owner, written))
        for slot in SLOTS:
            if slot not in written and not (
                self.owner(slot) in writers and ledger.read_ms.get(slot, 0) > since_ms
            ):
                yield f"slot {slot} is not served"
        for number, life in self.lives.items():
            core, primary = life.core, life.core.state.my_primary
            if core.moves is not None and core.moves.moving:
                yield f"{number} has not finished its move of slots {core.moves.moving}"
            if core.moves is not None and any(
                map(life.host.count_keys_in_slot, self.moved - core.state.me.slots)
            ):
                yield f"{number} has keys of another shard's slot"
            if primary is None or not primary.slots:
                continue
            if life.reserved or life.host.data.parts:
                yield f"{number} has reserved slots"
            if life.host.data.marks:
                yield f"{number} has not forgotten its marks"
            if not (primary.myself or life.host.is_linked):
                yield f"{number} has no stream"
            leader = self.life_of(primary.node_id) or life
            is_due = core.state.has_named_voters and leader.core.settings.minimum_copies > 0
            if core.is_in_sync != is_due:
                yield f"{number} is not in sync" if is_due else f"{number} still has a record"
