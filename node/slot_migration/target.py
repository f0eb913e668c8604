"""All imports of a node: slots that come from other nodes. `node.slot_migration.importing` handles one."""

import math
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Protocol
from weakref import WeakSet

import trio

from gossip.durable.moves import SlotMoves
from gossip.member import Member
from gossip.slots import SlotSet
from node.base.errors import CommandError
from node.base.state import StateFlag
from node.client.blocks import Block
from node.client.client import Client
from node.cluster.service import Cluster
from node.config import table as directives
from node.context import NodeContext
from node.dataset.database import Database, count_in_slots
from node.observe.info import If, Of
from node.persistence.aof.service import Aof
from node.registry.registry import CommandTable
from node.replication.service import Replication
from node.scripting.service import Scripting
from node.slot_migration import protocol
from node.slot_migration.admission import ImportAdmission
from node.slot_migration.cleanup import SlotCleanup
from node.slot_migration.flushes import FlushWatch, Watcher
from node.slot_migration.importing import CANNOT_TAKE_OVER, OUT_OF_MEMORY, Import, deletions
from node.slot_migration.job import MigrationJob, MigrationState
from node.slot_migration.jobs import MigrationJobs
from node.slot_migration.ownership import check_can_start, owned
from node.slot_migration.peers import Peers
from node.slot_migration.recorded_moves import RecordedMoves
from node.slot_migration.redis_import import RedisImport
from node.slot_migration.slot_pause import SlotPause
from node.slot_migration.staging import Propagate, Staging

FINISH_AT_ONCE_KEYS = 20_000


class MemoryLimit(Protocol):
    """See `node.memory.eviction`."""

    def refuses_import(self) -> bool: ...
    def expect_entries(self) -> None: ...
    def is_making_room(self) -> bool: ...
    def postpone(self, client: Client, argv: list[bytes]) -> Block: ...


class MigrationTarget:
    """Manages the node's imports. It also publishes and deletes what a replica has staged.

    `start` starts a task, `table` returns the command table, and `new_client` makes a client without a
    connection.
    """

    memory: MemoryLimit  # set by eviction

    def __init__(
        self,
        context: NodeContext,
        *,
        cluster: Cluster,
        jobs: MigrationJobs,
        slot_pause: SlotPause,
        recorded: RecordedMoves,
        slot_cleanup: SlotCleanup,
        peers: Peers,
        watchers: list[Watcher],
        propagate: Propagate,
        aof: Aof,
        scripting: Scripting,
        replication: Replication,
        admission: ImportAdmission,
        start: Callable[[Callable[[], Awaitable[None]]], None],
        table: Callable[[], CommandTable],
        new_client: Callable[[int], Client],
    ) -> None:
        self._config = context.config
        self._log = context.log
        self._databases = context.databases
        self._changes = context.changes
        self._clients = context.clients
        self._cluster = cluster
        self._jobs = jobs
        self._slot_pause = slot_pause
        self._slot_cleanup = slot_cleanup
        self._recorded = recorded
        self._loop = context.loop
        self._timers = context.timers
        self._server_state = context.server_state
        self._propagate = propagate
        self._aof = aof
        self._scripting = scripting
        self._replication = replication
        self._admission = admission
        self._start_task = start
        self._table = table
        self._new_client = new_client
        self._imports: dict[bytes, Import] = {}  # by name, until clients are served
        self._postponed: set[Import] = set()  # pulls that wait for admission, unknown to our replicas
        self._stagings = WeakSet[Staging]()  # on a replica too
        self.longest_changes_bytes = 0  # peak size of the changes buffered during a snapshot
        self._deleting: list[Staging] = []  # of imports that have failed
        self._flushes = FlushWatch(watchers, self._flushed)
        self.peers = peers
        self.stats = context.stats
        self.prevent_failover = False  # DEBUG: imports do nothing with a grant

    @property
    def ongoing(self) -> int:
        return len(self._imports)

    @property
    def is_staging(self) -> bool:
        """Whether anything is staged, or still being deleted."""
        return bool(self._deleting) or bool(self._running())

    def _running(self) -> list[Import]:
        staging = (each for each in self._imports.values() if not (each.job.ended or each.is_published))
        return [each for each in staging if each not in self._postponed]

    @property
    def is_cleaning_up(self) -> bool:
        """Whether the keys of a failed import are still being deleted."""
        return bool(self._deleting)

    @property
    def holds_keys(self) -> bool:
        """Whether memory is used by imported keys that are not published, or are still being deleted."""
        return bool(self._deleting) or any(each.has_data for each in self._imports.values())

    def importing_databases(self) -> set[int]:
        """The numbers of the databases for which running imports hold keys."""
        return {db.index for each in self._running() for db in each.staging.databases if db.count}

    def release_memory(self) -> None:
        """Fails the imports that use memory, because the node is above maxmemory."""
        for incoming in list(self._imports.values()):
            if incoming.has_data:
                incoming.fail(OUT_OF_MEMORY)

    def yield_to_sync(self) -> None:
        """Fails the running imports, because writes are refused until a replica has had its snapshot."""
        for incoming in self._running():
            incoming.fail("A replica of the target needs a full sync before the target can accept writes")

    def info_memory(self) -> If:
        return If(Of(self, "_imports"), self.changes_bytes, 0)

    def changes_bytes(self) -> int:
        """The size of the changes that are buffered until their snapshot has been applied."""
        if not self._imports:
            return 0
        return sum(each.changes_bytes for each in self._imports.values() if isinstance(each, RedisImport))

    # Starting

    def moves(self, slot: int) -> bool:
        return any(slot in each.job.slots for each in self._imports.values() if not each.job.ended)

    def deletes(self, slot: int) -> bool:
        return any(slot in each for each in self._deleting)

    def cleans_up(self, slots: SlotSet) -> bool:
        jobs = [each.job for each in self._imports.values()]
        return any(job.state is MigrationState.CLEANING_UP and job.slots & slots for job in jobs)

    def establish(self, client: Client, args: list[bytes]) -> None:
        """Handles a source's ESTABLISH. Raises CommandError."""
        check_can_start(self._cluster)
        state = self._cluster.core.state
        order = protocol.read_establish(args, self._check_importable)
        source = state.members.get(order.source)
        if source is None:
            raise CommandError(b"ERR Target node does not know the source node")
        if source.myself:
            raise CommandError(b"ERR Source node is target node itself")
        if not owned(order.slots, source.slots):
            raise CommandError(b"ERR Target node does not agree about current slot ownership")
        if order.name in self._imports:
            raise CommandError(b"ERR A migration with this name is already in progress")
        self._make_room(order.slots)
        job = self._add(order.name, order.slots, MigrationState.WAIT_ACK, source)
        self._imports[job.name] = Import(job, self.new_staging(order.slots), client, self)
        self._propagate(0, args)

    def pull(self, name: bytes, slots: SlotSet, source: Member) -> MigrationJob:
        """IMPORT: starts fetching the slots from `source`. Raises CommandError."""
        self._make_room(slots)
        job = self._add(name, slots, MigrationState.CONNECTING, source)
        incoming = self._imports[name] = RedisImport(job, self.new_staging(slots), self._new_client(0), self)
        self._postponed.add(incoming)
        self._start_task(partial(self._pull_when_admitted, incoming))
        return job

    async def _pull_when_admitted(self, incoming: RedisImport) -> None:
        await self._admission.wait()
        self._postponed.remove(incoming)
        if not incoming.job.ended:
            self._propagate(0, protocol.establish_args(incoming.job))
            await incoming.run()

    def cancel(self, job: MigrationJob, why: str) -> int:
        """Cancels an import that this node started; returns 1 if there was one to cancel, else 0."""
        incoming = self._imports.get(job.name)
        if job.state is MigrationState.FAILED:
            job.withdraw(why)
        elif incoming is None or job.ended or incoming.is_published:
            return 0
        else:
            job.cancelled = True
            incoming.fail(why)
            job.message = why
        return 1

    def _add(self, name: bytes, slots: SlotSet, state: MigrationState, source: Member) -> MigrationJob:
        me = self._cluster.core.state.me.node_id
        job = self._jobs.add(name, slots, state, imports=True, source=source.node_id, target=me)
        self._flushes.begin()
        self._log.notice(f"New slot import job created: {job.label}.")
        return job

    def _check_importable(self, slot: int) -> None:
        if self._cluster.core.state.owner(slot) is None:
            raise CommandError(b"ERR Slot %d has no node served." % slot)
        if self._imports and self.moves(slot):
            raise CommandError(b"ERR Slot is already being imported on the target by a different migration")

    def _make_room(self, slots: SlotSet) -> None:
        """Finishes deleting old keys of these slots. Raises CommandError if too many are left, or if there
        are keys that are not known to be stale: they may exist nowhere else.
        """
        filled = [database for database in self._databases if database.count]
        is_unsettled = count_in_slots(filled, slots & self._recorded.moving)
        if not is_unsettled and count_in_slots(filled, slots):
            stranded = next(slot for slot in slots if count_in_slots(filled, (slot,)))
            raise CommandError(
                b"ERR The target already has keys of slot %d, which the source may lack."
                b" Run 'ctl cluster fix' to merge them" % stranded
            )
        if is_unsettled or self._slot_cleanup.pending(slots) > FINISH_AT_ONCE_KEYS:
            raise CommandError(
                b"ERR Keys of these slots are still being deleted on the target, try again later"
            )
        self._slot_cleanup.finish(slots)

    # What is staged

    def new_staging(self, slots: SlotSet) -> Staging:
        staging = Staging(self._databases, self._changes, self._table(), self._propagate, slots)
        self._stagings.add(staging)
        return staging

    def staged_databases(self) -> list[Database]:
        return [database for staging in self._stagings for database in staging.databases]

    def publish(self, staging: Staging) -> int:
        """Makes the staged keys visible; returns their number."""
        self._slot_cleanup.take(staging.slots)
        self._slot_cleanup.finish(staging.slots)
        count = staging.publish()
        self.memory.expect_entries()
        return count

    def delete(self, job: MigrationJob, staging: Staging) -> None:
        """Starts deleting the staged keys, on our replicas too; afterwards the job is marked as failed."""
        self._deleting.append(staging)
        self._start_task(lambda: self._delete(job, staging))

    async def _delete(self, job: MigrationJob, staging: Staging) -> None:
        for count, (db_index, args) in enumerate(deletions(staging)):
            if self._replication.is_primary:
                self._propagate(db_index, args)
            if count % 8 == 7:
                await trio.sleep(0)
        if self._replication.is_primary:
            self._propagate(0, protocol.finish_args(job, success=False))
        self._deleting.remove(staging)
        self._end_failed(job)

    def _end_failed(self, job: MigrationJob) -> None:
        job.finish(MigrationState.CANCELLED if job.cancelled else MigrationState.FAILED, job.message)
        self._imports.pop(job.name, None)
        self._timers.after(0, self._rest)

    def _rest(self) -> None:
        if not self._imports:
            self._flushes.end()
        self._replication.primary.start_waiting()

    # Events

    def routes_changed(self) -> None:
        """Updates the imports after a change of slot ownership."""
        members = self._cluster.core.state.members
        for incoming in list(self._imports.values()):
            job, source = incoming.job, members.get(incoming.job.source)
            if job.ended or job.state in (MigrationState.GRANTED, MigrationState.CLEANING_UP):
                continue
            if source is None or not owned(job.slots, source.slots):
                incoming.fail("Slots are no longer owned by source node")

    def demoted(self) -> list[Import]:
        """Closes all imports, because this node has become a replica.

        Returns the open imports: the new primary may know them from our stream, and will report how they end.
        """
        pending = []
        for incoming in list(self._imports.values()):
            job = incoming.job
            incoming.close()
            self._slot_pause.open(job.slots, job.name)
            if incoming in self._postponed:
                incoming.fail("A failover occurred during slot import")
            elif not (job.ended or incoming.is_published) and job.state is not MigrationState.CLEANING_UP:
                job.message = "A failover occurred during slot import"
                job.move(MigrationState.ON_PRIMARY)
                pending.append(incoming)
        self._imports.clear()
        self._timers.after(0, self._rest)
        return pending

    def _flushed(self) -> None:
        for incoming in list(self._imports.values()):
            incoming.fail("Data was flushed")

    def cut_off(self, peers: frozenset[str]) -> None:
        """An injected fault: breaks the links from these nodes."""
        for incoming in list(self._imports.values()):
            if incoming.job.source in peers:
                incoming.cut_off()

    def client_closed(self, client: Client) -> None:
        """Fails the import that used a closed connection."""
        if client.intercept_many is not None:
            client.intercept = client.intercept_many = None  # they form a cycle with the import
            for incoming in list(self._imports.values()):
                if incoming.is_of(client):
                    incoming.link_lost()

    def every_second(self) -> None:
        """Sends keep-alives and checks timeouts."""
        silence_max_ms = self._config[directives.REPL_TIMEOUT] * 1000
        for incoming in list(self._imports.values()):
            incoming.tick(silence_max_ms)

    # What an import asks of the node

    def now_ms(self) -> float:
        """The monotonic clock, in milliseconds."""
        return time.monotonic() * 1000

    def max_pause_ms(self) -> int:
        return self._config[directives.SLOT_MIGRATION_MAX_PAUSE]

    def timeout_s(self) -> float:
        return float(self._config[directives.REPL_TIMEOUT])

    def changes_max_bytes(self) -> float:
        """The limit for changes buffered during a snapshot; by default the output limit for replicas."""
        for_replicas = self._config[directives.CLIENT_OUTPUT_BUFFER_LIMIT].replica.hard_bytes
        return self._config[directives.REPLICA_FULL_SYNC_BUFFER_LIMIT] or for_replicas or math.inf

    def my_id(self) -> str:
        return self._cluster.core.state.me.node_id

    def restore_functions(self, payload: bytes) -> None:
        """Loads a source's libraries, replacing ours of the same names."""
        self._scripting.restore(payload, b"REPLACE", True)
        self._propagate(0, [b"FUNCTION", b"RESTORE", payload, b"REPLACE"])

    def define(self, argv: list[bytes]) -> None:
        """Adds a source's search index or dictionary to the whole cluster. Raises CommandError."""
        command, client = self._table().resolve(argv, declared=True), self._new_client(0)
        assert command is not None
        assert command.run is not None
        client.from_primary = client.moves_slots = True
        command.run(client, argv)

    def out_of_memory(self) -> bool:
        return self.memory.refuses_import()

    def after(self, delay_ms: int, then: Callable[[], None]) -> None:
        self._timers.after(delay_ms, then)

    def sync_aof(self) -> Callable[[], bool]:
        """Starts to sync the changes so far, and returns a function that says whether that is done.

        A node has nothing to sync until its first AOF is complete, and that may be waiting for the import.
        """
        aof, fed = self._aof, self._aof.writer.fed
        aof.writer.hurry()
        return lambda: not (aof.holds_all or aof.writer.error) or aof.is_safe(fed)

    def cannot_append(self) -> bool:
        return StateFlag.AOF_FAILED in self._server_state

    def is_making_room(self) -> bool:
        return self.memory.is_making_room()

    def postpone(self, client: Client, argv: list[bytes]) -> None:
        self._clients.block(client, self.memory.postpone(client, argv))

    def when_replicated(self, then: Callable[[], None], within_ms: int) -> None:
        """Calls `then` when all replicas have caught up, and also after `within_ms` as soon as those have
        that a write requires. If they are late, the source abandons this pause and tries again.
        """
        replication, offset = self._replication, self._replication.offset()

        def when_confirmed(count: int) -> None:
            if replication.is_confirmed(offset, count=count):
                then()
            else:
                replication.when_confirmed(offset, then, count=count)

        self._timers.after(within_ms, lambda: when_confirmed(0))
        when_confirmed(sum(each.acknowledges for each in replication.primary.replicas.online()))

    def clean_up(self, incoming: Import) -> None:
        """Cleans up after a failed import."""
        if incoming in self._postponed:
            self._end_failed(incoming.job)
        else:
            self.delete(incoming.job, incoming.staging)

    def offers_record(self, source: str) -> bool:
        member = self.peers.member(source)
        return self._cluster.core.record is not None and member is not None and bool(member.keeps_records)

    def take_over(self, incoming: Import, above_epoch: int) -> bool:
        """Takes over the slots after the grant: see node.slot_migration.importing.

        False when it cannot be used now.
        """
        job = incoming.job
        if self.prevent_failover:
            return True
        if not self._cluster.core.may_use_grant:
            return False
        source = self._cluster.core.state.members.get(job.source)
        if source is None or not owned(job.slots, source.slots) or not self._replication.is_primary:
            incoming.fail("Slots are no longer owned by source node")
            return True
        moves, grant = self._cluster.core.moves, incoming.recorded_grant
        if moves is None:
            if grant is not None or self._cluster.core.record is not None:
                incoming.fail(CANNOT_TAKE_OVER)
                return True
        elif grant is not None:
            if is_expected := self._cluster.order(lambda *_: moves.expect(grant, job.slots, source)):
                self._start_task(partial(self._take_over_by_record, incoming, moves, grant.number))
            return is_expected
        elif not self._cluster.order(lambda *_: moves.admit(job.slots)):
            return False
        self._slot_pause.close(job.slots, reads=True, holder=job.name)
        self._propagate(0, protocol.finish_args(job, success=True))
        self._cluster.order(lambda core, now_ms: core.take_slots(job.slots, above_epoch, now_ms))
        job.keys = self.publish(incoming.staging)
        job.finish(MigrationState.SUCCESS)
        self._cluster.order(
            lambda core, now_ms: core.ask_majority(partial(self._serve_soon, incoming), now_ms)
        )
        return True

    async def _take_over_by_record(self, incoming: Import, moves: SlotMoves, number: int) -> None:
        """Publishes the keys once the move is recorded. The core then claims or discards the slots."""
        job, core = incoming.job, self._cluster.core

        def is_over() -> bool:
            return (
                core.moves is not moves or not moves.is_open(number) or owned(job.slots, core.state.me.slots)
            )

        await self._recorded.until(lambda: is_over() or moves.is_recorded(number))
        if job.state is not MigrationState.GRANTED:
            return
        if is_over() or core.pausing_for_failover:
            incoming.fail(CANNOT_TAKE_OVER)
            return
        incoming.is_published = True
        self._slot_pause.close(job.slots, reads=True, holder=job.name)
        self._propagate(0, protocol.finish_args(job, success=True))
        job.keys = self.publish(incoming.staging)
        set_ready = partial(self._cluster.order, lambda *_: moves.set_ready(number))
        stop_waiting = self._replication.when_confirmed(self._replication.offset(), set_ready)
        self._loop.end_turn()
        await self._recorded.until(is_over)
        stop_waiting()
        if owned(job.slots, core.state.me.slots):
            job.finish(MigrationState.SUCCESS)
        else:
            job.finish(MigrationState.FAILED, "The source withdrew its grant, or a failover occurred")
        incoming.close()
        self._imports.pop(job.name, None)
        self._slot_pause.open(job.slots, job.name)
        self._timers.after(0, self._rest)
        self._loop.end_turn()

    def _serve_soon(self, incoming: Import) -> None:
        self._timers.after(0, partial(self._serve, incoming))

    def _serve(self, incoming: Import) -> None:
        """A majority knows that the slots are ours."""
        job = incoming.job
        if self._imports.pop(job.name, None) is not None:
            self._cluster.order(lambda core, now_ms: core.insist_on(job.slots, job.source, now_ms))
            self._slot_pause.open(job.slots, job.name)
            self._timers.after(0, self._rest)
