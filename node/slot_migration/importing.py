"""The target's side of a migration: applies what the source sends, and takes over the slots.

    WAIT_ACK → RECEIVING → WAITING_FOR_PAUSED ⇄ FAILOVER_REQUESTED → GRANTED → SUCCESS
    any of them → CLEANING_UP → FAILED

The link is a client connection. After ESTABLISH, each request on it comes here (`Client.intercept`). The
source's commands are applied to separate databases (`node.slot_migration.staging`). They are propagated to
replicas and the AOF between ESTABLISH and FINISH, which marks them as not yet visible.

PAUSED means that no more changes will come. We ask for the slots only once our replicas and our AOF have the
keys, since the source then deletes its own. The replicas get half of the maximum pause to acknowledge what
they were sent. The AOF must have synced all that came before the first pause. Later changes are as safe as
any write here; waiting for them too would never end on a disk that is slower than a pause.

The grant is valid for a short time after our request. Then, in one turn, FINISH is sent to the
replicas, the core takes the slots (nodes.conf is synced, all nodes are notified), and the keys become
visible. The slots are served only once a majority of voters knows of the claim, so a target alone behind a
partition acknowledges no write that would later be lost. While this node has granted slots of its own and
does not know the outcome yet, it uses no grant but asks for another pause (`gossip.ownership.handover` says
why). So it does during a manual failover: its successor would not get the slots, and the shard would split.

Between shards with records, the import stays GRANTED until those have decided (`gossip.durable.moves`). Once
its keys are published, nothing else can make it fail. Keys go on expiring at the source meanwhile; published
ones expire here by themselves.

A cache evicts its own keys for an import, but no staged ones; unprotected ones may pass maxmemory by a tenth.
Otherwise an import that takes the node above maxmemory fails, after waiting for what compression can still
free. An import also fails if its keys cannot be written to the AOF, since the source would delete their only
copy on disk.
"""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Protocol

from gossip.records import Grant
from node.base.integers import INT64_MAX, parse_integer
from node.client.client import Client
from node.dataset.database import Partition
from node.engine.keyspace.names import name_batches
from node.observe.stats import Stats
from node.slot_migration import protocol
from node.slot_migration.job import REPLICA_WAIT_S, MigrationJob, MigrationState
from node.slot_migration.runs import encoded_bytes
from node.slot_migration.staging import Staging, StagingError

DELETE_BATCH = 128
MEASURE_EVERY_BYTES = 256 * 1024
MESSAGE_BYTES = 1024  # more than any message of the protocol itself
OUT_OF_MEMORY = "Ran out of memory (OOM) during slot import"
NOT_REPLICATED = "The target's replicas did not acknowledge the migration in time"
AOF_FAILING = "The target cannot write its AOF"
NOT_SYNCED = f"{AOF_FAILING} in time"
SYNC_POLL_MS = 1
CANNOT_TAKE_OVER = "The target is handing over slots itself, or failing over"
_BEFORE_GRANT = (
    MigrationState.RECEIVING,
    MigrationState.WAITING_FOR_PAUSED,
    MigrationState.FAILOVER_REQUESTED,
)


class ImportDeps(Protocol):
    """What an import needs of the node (`node.slot_migration.target`)."""

    stats: Stats

    def now_ms(self) -> float: ...
    def max_pause_ms(self) -> int: ...
    def out_of_memory(self) -> bool: ...
    def cannot_append(self) -> bool: ...
    def sync_aof(self) -> Callable[[], bool]: ...
    def after(self, delay_ms: int, then: Callable[[], None]) -> None: ...
    def is_making_room(self) -> bool: ...
    def postpone(self, client: Client, argv: list[bytes]) -> None: ...
    def when_replicated(self, then: Callable[[], None], within_ms: int) -> None: ...
    def offers_record(self, source: str) -> bool: ...
    def take_over(self, incoming: Import, above_epoch: int) -> bool: ...
    def clean_up(self, incoming: Import) -> None: ...


class Import:
    """One import on the node that gets the slots. `heard_ms` is the time of the source's last message."""

    def __init__(self, job: MigrationJob, staging: Staging, client: Client, node: ImportDeps) -> None:
        self.job = job
        self.staging = staging
        self._client: Client | None = client
        self._node = node
        self._peer_is_ours = False
        self.recorded_grant: Grant | None = None
        self.is_published = False
        self._round = b""
        self._asked_ms = 0.0
        self._waits = 0  # numbers the waits for replicas: only the latest one counts
        self._unacknowledged_since_ms: float | None = None  # spans the pauses that the source abandons
        self._has_synced: Callable[[], bool] | None = None  # likewise
        self._unmeasured_bytes = MEASURE_EVERY_BYTES  # received since memory was last measured
        self.heard_ms = node.now_ms()
        client.intercept, client.intercept_many = self.take, self.take_ordinary
        client.moves_slots = True
        client.trust()
        client.limit_requests(INT64_MAX)

    def is_of(self, client: Client) -> bool:
        return self._client is client

    @property
    def has_data(self) -> bool:
        """Whether keys are staged, or a long command is on its way in."""
        is_staged = not (self.job.ended or self.is_published)
        return is_staged and bool(self.staging.count or self._unapplied_bytes() > MESSAGE_BYTES)

    @property
    def _takes_data(self) -> bool:
        state = self.job.state
        return state in _BEFORE_GRANT or (state is MigrationState.GRANTED and not self.is_published)

    def _unapplied_bytes(self) -> int:
        return 0 if self._client is None else self._client.pending_bytes()

    def _is_out_of_memory(self, request_bytes: int = 0) -> bool:
        if self._unmeasured_bytes + request_bytes < MEASURE_EVERY_BYTES:
            return False
        if self._node.out_of_memory():
            return True
        self._unmeasured_bytes = 0
        return False

    # The link

    def take(self, argv: list[bytes]) -> bool:
        """Handles a request on the link; always returns True."""
        if not self._try_to_take(argv) and self._client is not None:
            self._node.postpone(self._client, argv)
        return True

    def _try_to_take(self, argv: list[bytes]) -> bool:
        """False if the request must wait for memory."""
        self.heard_ms, size = self._node.now_ms(), encoded_bytes([argv])
        is_message = argv[0].upper() == b"CLUSTER" and len(argv) > 2 and argv[1].upper() == b"SYNCSLOTS"
        if is_message:
            is_last = argv[2].upper() == b"SNAPSHOT-EOF" and self.staging.count > 0
            is_full = is_last and self._node.out_of_memory()
        else:
            is_full = self._takes_data and self._is_out_of_memory(size)
        if is_full and self._node.is_making_room():
            return False
        self._count(size)
        if is_full:
            self.fail(OUT_OF_MEMORY)
        elif is_message and protocol.is_template_hint(argv) and self._takes_data:
            self.staging.adopt_template(argv)
        elif is_message:
            self._heard(argv[2].upper(), argv[3:])
        elif not (self.job.ended or self.is_published) and self.job.state is not MigrationState.CLEANING_UP:
            self._apply(argv)
        return True

    def _count(self, size: int) -> None:
        """Counts `size` bytes of requests as received."""
        self._node.stats.slot_import_bytes += size
        self._unmeasured_bytes += size

    def take_ordinary(self, requests: list[list[bytes]]) -> int:
        """Applies the leading requests that are ordinary changes; returns how many."""
        if self._client is None or not self._takes_data or self._is_out_of_memory():
            return 0
        self.heard_ms = self._node.now_ms()
        done = self.staging.apply_ordinary(self._client, requests)
        self._count(encoded_bytes(requests[:done]))
        return done

    def _apply(self, argv: list[bytes]) -> None:
        if not self._takes_data:
            self.fail("The source sent data too early")
            return
        client = self._client
        assert client is not None
        try:
            self.staging.apply(client, argv)
        except StagingError as error:
            self.fail(f"Failed to process a command from the source: {error}")

    def _heard(self, arg: bytes, rest: list[bytes]) -> None:
        state = self.job.state
        if self.job.ended or state is MigrationState.CLEANING_UP:
            pass  # the source will notice that the import has ended
        elif arg == b"ACK":
            self._acknowledged(rest)
        elif arg == b"CAPA":
            self._peer_is_ours |= protocol.CAPABILITY in rest
        elif arg == b"SNAPSHOT-EOF" and state is MigrationState.RECEIVING:
            self._say(b"REQUEST-PAUSE")
            self.job.move(MigrationState.WAITING_FOR_PAUSED)
        elif arg == b"PAUSED" and state is MigrationState.WAITING_FOR_PAUSED:
            self._paused(rest)
        elif arg == b"RESUMED" and state in (
            MigrationState.WAITING_FOR_PAUSED,
            MigrationState.FAILOVER_REQUESTED,
        ):
            self._waits += 1
            if state is MigrationState.FAILOVER_REQUESTED:
                self.job.move(MigrationState.WAITING_FOR_PAUSED)
        elif arg == b"RECORDED-GRANT" and state in _BEFORE_GRANT and (grant := protocol.read_grant(rest)):
            self.recorded_grant = grant
        elif arg == b"FAILOVER-GRANTED" and state is MigrationState.FAILOVER_REQUESTED:
            self._granted(rest)
        elif arg == b"FAILOVER-GRANTED" and state is MigrationState.WAITING_FOR_PAUSED and len(rest) == 2:
            self._say(b"DECLINED", rest[0])
        else:
            shown = arg.decode("ascii", "backslashreplace")[:64]
            self.fail(f"Unexpected state machine transition: {shown} in state {state.value}")

    def _acknowledged(self, rest: list[bytes]) -> None:
        self.job.acked_ms = self.job.clock()
        if self.job.state is MigrationState.WAIT_ACK:
            self.job.move(MigrationState.RECEIVING)
            self._say(b"CAPA", protocol.CAPABILITY)
        if rest:
            self._say(b"ACK", rest[0])

    def _say(self, *args: bytes) -> None:
        if self._client is not None:
            self._client.send(protocol.message(*args))

    def tick(self, silence_max_ms: int) -> None:
        """Called each second."""
        if self.job.ended or self.job.state is MigrationState.CLEANING_UP:
            return
        now_ms, since_ms = self._node.now_ms(), self._unacknowledged_since_ms
        if now_ms - self.heard_ms > silence_max_ms:
            self.fail("Timed out after too long with no interaction")
        elif since_ms is not None and now_ms - since_ms > REPLICA_WAIT_S * 1000:
            self.fail(NOT_SYNCED if self._awaits_sync() else NOT_REPLICATED)
        elif self.job.state is not MigrationState.WAIT_ACK:
            self._say(b"ACK")

    def cut_off(self) -> None:
        """Breaks the link to the source."""
        if self._client is not None:
            self._client.close()

    def link_lost(self) -> None:
        """Fails the import after its connection was lost."""
        self._client = None
        self.fail(
            "Connection lost to source. Check CLUSTER GETSLOTMIGRATIONS on the source node for more"
            " information."
        )

    # The hand-over

    def _has_unwritten_keys(self) -> bool:
        return self.staging.count > 0 and self._node.cannot_append()

    def _start_sync(self) -> None:
        """Starts to sync the staged keys to the AOF, unless an earlier pause has."""
        if self._has_synced is None and self.staging.count:
            self._has_synced = self._node.sync_aof()

    def _awaits_sync(self) -> bool:
        return self._has_synced is not None and not self._has_synced()

    def _paused(self, rest: list[bytes]) -> None:
        if self._has_unwritten_keys():
            self.fail(AOF_FAILING)
            return
        self._start_sync()
        self._round, self.recorded_grant = rest[0] if rest else b"", None
        self._waits += 1
        if self._unacknowledged_since_ms is None:
            self._unacknowledged_since_ms = self._node.now_ms()
        self._node.when_replicated(
            partial(self._request_failover, self._waits), self._node.max_pause_ms() // 2
        )

    def _request_failover(self, wait: int) -> None:
        """Asks for the slots once the AOF has their keys, unless a later pause has begun."""
        is_wanted = wait == self._waits and self.job.state is MigrationState.WAITING_FOR_PAUSED
        if self._awaits_sync():
            if is_wanted:
                self._node.after(SYNC_POLL_MS, partial(self._request_failover, wait))
            return
        self._unacknowledged_since_ms = None
        if is_wanted:
            self._asked_ms = self._node.now_ms()
            self.job.move(MigrationState.FAILOVER_REQUESTED)
            if self._node.offers_record(self.job.source):
                self._say(b"CAPA", protocol.HAS_RECORD)
            self._say(b"REQUEST-FAILOVER", *([self._round] if self._round else []))

    def _granted(self, rest: list[bytes]) -> None:
        if rest and rest[0] != self._round:
            self._say(b"DECLINED", rest[0])
            return
        good_ms = parse_integer(rest[1]) if len(rest) > 1 else None
        if good_ms is not None and self._node.now_ms() - self._asked_ms > good_ms:
            self._decline()
            return
        above_epoch = parse_integer(rest[2]) if len(rest) > 2 else None
        self.job.move(MigrationState.GRANTED)
        if not self._node.take_over(self, above_epoch or 0):
            if self._peer_is_ours:
                self._decline()
            else:
                self.fail(CANNOT_TAKE_OVER)

    def _decline(self) -> None:
        """Tells the source that we have not used the grant, and will not."""
        self.job.move(MigrationState.WAITING_FOR_PAUSED)
        self._say(b"DECLINED", self._round)

    # The end

    def fail(self, why: str) -> None:
        """Fails the import. Once the staged keys are deleted, everything is as it was before."""
        if self.job.ended or self.is_published or self.job.state is MigrationState.CLEANING_UP:
            return
        self.job.message = why
        self.job.move(MigrationState.CLEANING_UP)
        self.close()
        self._node.clean_up(self)

    def close(self) -> None:
        """Ends the link."""
        client, self._client = self._client, None
        if client is not None:
            client.intercept = client.intercept_many = None
            client.close()


def deletions(staging: Staging) -> Iterator[tuple[int, list[bytes]]]:
    """Yields (database index, DEL command) for all staged keys, for servers that hold them as ordinary keys.
    Empties the staging area as it goes.
    """
    for database in staging.databases:
        for slot in staging.slots if database.count else ():
            partition = database.lift_slot(slot)
            if partition is None:
                continue
            for batch in _drained(partition):
                yield database.index, [b"DEL", *batch]


def _drained(partition: Partition) -> Iterator[list[bytes]]:
    for batch in filter(None, name_batches(lambda: partition, DELETE_BATCH)):
        for key in batch:
            partition.pop(key, None)
        yield batch
