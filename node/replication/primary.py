"""The primary side of a node: sends each replica a snapshot and then the stream, and monitors the replicas.

A primary sends the stream that it produces, a replica the stream that it relays. `node.replication.stream`
handles that difference. Everything that a turn fed to the stream is sent in one piece at its end (`flush`),
before the replies to the clients that caused it.

A replica whose offset is still in the backlog continues from there (+CONTINUE). Any other gets +FULLRESYNC
with the snapshot's offset, and a snapshot (`node.replication.transfer`). Unless the data set is small,
repl-diskless-sync-delay delays the snapshot, so that more replicas can join.

Source: https://redis.io/docs/management/replication/; texts of errors and log lines are Redis 7.2's.
"""

from collections.abc import Awaitable, Callable

from node.base.state import StateFlag
from node.client.client import Client
from node.config import table as directives
from node.context import NodeContext
from node.formats.rdb.primitives import RdbDialect
from node.persistence.snapshot import Snapshots, StreamPosition
from node.replication.confirmation import WriteConfirmation
from node.replication.grace import GracePeriod
from node.replication.replicas import Replica, Replicas, ReplicaState
from node.replication.sender import Sender
from node.replication.spill import StreamSpill
from node.replication.stream import Stream
from node.replication.transfer import SnapshotTransfer

_PING = [b"PING"]
# A snapshot of no more than this takes milliseconds, so it is not worth waiting for replicas to share it.
SMALL_KEYS = 10_000
SMALL_BYTES = 32 << 20

Spawn = Callable[[Callable[[], Awaitable[None]]], bool]
"""Starts a task; False while none can be started (the node does not run yet)."""


class Primary(Sender):
    """Sends each replica a snapshot and then the stream.

    `makes_stream` returns whether the stream is produced here (a primary) or relayed (a replica).

    `expected` returns how many replicas this node should have, or None if unknown (outside a cluster).
    `hides_keys` returns whether a snapshot taken now would lack keys of moving slots. `selected_db`
    returns the database of a relayed stream. `on_backlog` is called when the backlog is created or freed.
    `used_bytes` returns the memory in use. `hold_writes` makes writes wait, or resumes them.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        stream: Stream,
        snapshots: Snapshots,
        spawn: Spawn,
        makes_stream: Callable[[], bool],
        expected: Callable[[], int | None],
        hides_keys: Callable[[], bool],
        selected_db: Callable[[], int],
        on_backlog: Callable[[], None],
        used_bytes: Callable[[], int],
        hold_writes: Callable[[bool], None],
    ) -> None:
        super().__init__(Replicas(), stream, context.clock, context.stats)
        self._context = context
        self._config = context.config
        self._log = context.log
        self._clock = context.clock
        self._stats = context.stats
        self._server_state = context.server_state
        self._stream = stream
        self._snapshots = snapshots
        self._used_bytes = used_bytes
        self._spawn = spawn
        self._makes_stream = makes_stream
        self._expected = expected
        self._transfers: list[SnapshotTransfer] = []
        self._pinged_ms = context.clock.steady_ms
        self._alone_since_ms = context.clock.steady_ms
        self.spill = StreamSpill(context, sender=self, stream=stream, spawn=spawn, hold_writes=hold_writes)
        self.grace = GracePeriod(context, on_change=self.update_state)
        self.confirmation = WriteConfirmation(
            context,
            sender=self,
            stream=stream,
            replicas=self.replicas,
            grace=self.grace,
            makes_stream=makes_stream,
            recheck=self.update_state,
        )
        self.keeps_backlog = False  # freeing it would end the history that a record names
        self.shard_position: Callable[[], bytes] = bytes  # for snapshots
        self._selected_db = selected_db
        self._on_backlog = on_backlog
        self._hides_keys = hides_keys
        self.on_urgent_sync: list[Callable[[], None]] = []  # an import holds up a sync that writes need
        self.on_online: list[Callable[[], None]] = []  # a replica has resumed, or has been sent its snapshot
        state_inputs = (
            directives.MIN_REPLICAS_TO_WRITE,
            directives.MIN_REPLICAS_MAX_LAG,
            directives.MIN_REPLICAS_TO_ACKNOWLEDGE,
            directives.MIN_REPLICAS_ACKNOWLEDGE_TIMEOUT,
            directives.MIN_REPLICAS_POLICY,
        )
        context.config.on_change_of(state_inputs, self.update_state)
        context.config.on_change(directives.REPL_BACKLOG_SIZE, self._resize_backlog)

    # The stream

    def send_now(self) -> None:
        """Sends the data that `with_next` has delayed."""
        for replica in self.replicas:
            replica.client.send_now()

    def drop_replicas(self) -> None:
        """Closes every replica's connection, because the replication id has changed or the history ended."""
        for replica in self.replicas:
            replica.client.close()

    # A replica asks

    def partial(self, client: Client, replid: bytes, offset: int) -> bool:
        """PSYNC with a history: True if the replica continues from `offset`, the first byte it lacks."""
        self.flush()
        replica = self.replicas.of(client)
        if not self._may_continue(replica, replid, offset):
            if replid != b"?":
                self._stats.sync_partial_err += 1
            return False
        self._stats.sync_partial_ok += 1
        self._attach(replica, ReplicaState.ONLINE)
        named = b" " + self._stream.replid if replica.understands_psync2 else b""
        client.send(b"+CONTINUE%b\r\n" % named)
        self.continue_stream(replica, offset)
        self._log.notice(
            f"Partial resynchronization request from {replica.name} accepted. "
            f"Sending {self._stream.offset + 1 - offset} bytes of backlog starting from offset {offset}."
        )
        self._came_online()
        return True

    def _may_continue(self, replica: Replica, replid: bytes, offset: int) -> bool:
        stream, log = self._stream, self._log
        if replid == b"?":
            log.notice(f"Full resync requested by replica {replica.name}")
            return False
        if not stream.names(replid, offset):
            asked = replid.decode("ascii", "backslashreplace")
            if replid == stream.replid2:
                reason = (
                    f"Requested offset for second ID was {offset}, but I can reply "
                    f"up to {stream.second_offset}"
                )
            else:
                reason = (
                    f"Replication ID mismatch (Replica asked for '{asked}', my replication IDs are "
                    f"'{stream.replid.decode()}' and '{stream.replid2.decode()}')"
                )
            log.notice(f"Partial resynchronization not accepted: {reason}")
            return False
        if stream.backlog is None or not stream.backlog.first <= offset <= stream.offset + 1:
            log.notice(
                f"Unable to partial resync with replica {replica.name} for lack of backlog "
                f"(Replica request was: {offset})."
            )
            return False
        return True

    def full(self, client: Client, acknowledges: bool) -> None:
        """Starts a full sync, now or when the replica's turn comes."""
        self._stats.sync_full += 1
        replica = self.replicas.of(client)
        replica.acknowledges = acknowledges
        self._attach(replica, ReplicaState.WAITING)
        self.open_backlog()
        self.update_state()
        if replica.wants_keys:
            self.start_waiting()
        else:
            self._send_without_keys(replica)

    def _attach(self, replica: Replica, state: ReplicaState) -> None:
        replica.state = state
        replica.ack_ms = replica.asked_ms = self._clock.steady_ms
        if not replica.snapshot_only:
            self._stream.is_for_older |= replica.dialect is not RdbDialect.REDIS
        replica.client.is_replica = True

    def open_backlog(self) -> None:
        """Creates the backlog, with a new replication id, unless there is one."""
        if self._stream.backlog is None:
            self._stream.begin_history()
            self._stream.open_backlog(self._config[directives.REPL_BACKLOG_SIZE])
            self._on_backlog()
            self._log.notice(
                f"Replication backlog created, my new replication IDs are '{self._stream.replid.decode()}' "
                f"and '{self._stream.replid2.decode()}'"
            )

    # Snapshots

    def start_waiting(self) -> None:
        """Serves the replicas that wait for a snapshot, if it is time."""
        waiting = self.replicas.waiting()
        if self._hides_keys():
            if any(replica in waiting for replica in self.needed_for_writes()):
                for callback in self.on_urgent_sync:
                    callback()
            return
        is_free = not any(transfer.needs_snapshot for transfer in self._transfers)
        if is_free and waiting and self._is_time(self.next_to_sync()):
            transfer = SnapshotTransfer(self._context, self, self._snapshots)
            if self._spawn(transfer.run):
                self._transfers.append(transfer)

    def needed_for_writes(self) -> list[Replica]:
        """The replicas that are still syncing while writes are refused for lack of replicas."""
        if not self.has_too_few:
            return []
        return [
            r
            for r in self.replicas
            if r.acknowledges and not (r.snapshot_only or r.is_observer or r.has_loaded)
        ]

    def next_to_sync(self) -> list[Replica]:
        """The waiting replicas that read the same format as the first one; none while keys are hidden."""
        waiting = [] if self._hides_keys() else self.replicas.waiting()
        return [replica for replica in waiting if replica.dialect is waiting[0].dialect]

    def is_diskless(self, replicas: list[Replica]) -> bool:
        return self._config[directives.REPL_DISKLESS_SYNC] and all(r.understands_eof for r in replicas)

    def _send_without_keys(self, replica: Replica) -> None:
        position = self.cut([replica])
        content = self._snapshots.rdb(position, with_keys=False, with_functions=replica.wants_functions)
        whole = b"".join(self._snapshots.at_once(content))
        replica.client.send(b"$%d\r\n%b" % (len(whole), whole))
        self.finish(replica, starts_on_ack=False)

    def _is_small(self) -> bool:
        data_bytes = self._used_bytes() - len(self._stream.backlog or ())
        return self._snapshots.key_count <= SMALL_KEYS and data_bytes <= SMALL_BYTES

    def _is_time(self, waiting: list[Replica]) -> bool:
        """Whether to start now, or to let more replicas arrive that one snapshot can serve."""
        config = self._config
        if not self.is_diskless(waiting) or self._is_small():
            return True
        enough = config[directives.REPL_DISKLESS_SYNC_MAX_REPLICAS]
        expected = self._expected()
        if (enough and len(waiting) >= enough) or (expected is not None and len(self.replicas) >= expected):
            return True
        waited_ms = self._clock.steady_ms - min(r.asked_ms for r in waiting)
        return waited_ms >= config[directives.REPL_DISKLESS_SYNC_DELAY] * 1000

    def cut(self, replicas: list[Replica]) -> StreamPosition:
        """Marks the snapshot point: later changes are buffered for these replicas."""
        self.flush()
        for replica in replicas:
            self._begin(replica)
        return StreamPosition(
            self._selected_db(), self._stream.replid, self._stream.offset, self.shard_position()
        )

    def _begin(self, replica: Replica) -> None:
        stream = self._stream
        stream.select_again()
        replica.state = ReplicaState.LOADING
        if not replica.snapshot_only:
            self.start_stream(replica)
            self.spill.retry()
        if replica.acknowledges:
            replica.client.send(b"+FULLRESYNC %b %d\r\n" % (stream.replid, stream.offset))

    def finish(self, replica: Replica, starts_on_ack: bool) -> None:
        """Completes a full sync, once all of the snapshot has been sent."""
        if replica.snapshot_only:
            replica.state = ReplicaState.SNAPSHOT_ONLY
            self._log.notice(
                f"RDB transfer completed, rdb only replica ({replica.name}) should be disconnected asap"
            )
            return
        replica.state = ReplicaState.ONLINE
        replica.ack_ms = self._clock.steady_ms
        replica.starts_on_ack = starts_on_ack
        self.spill.start_soon()
        self._log.notice(f"Synchronization with replica {replica.name} succeeded")
        self._came_online()

    def _came_online(self) -> None:
        self.update_state()
        for callback in self.on_online:
            callback()

    def transfer_ended(self, transfer: SnapshotTransfer) -> None:
        self._transfers.remove(transfer)
        self.start_waiting()

    # What replicas say

    def heard_from(self, replica: Replica) -> None:
        """Called after an acknowledgement that may change more than which replies are held."""
        if replica.state is ReplicaState.ONLINE:
            replica.has_loaded = True
            if replica.starts_on_ack:
                replica.starts_on_ack = False
                self.spill.start_soon()
            if not self._stream.offset and self._config[directives.CLUSTER_ENABLED]:
                self._ping(self._clock.steady_ms)
        self.replicas.notify()
        self.update_state()

    def closed(self, client: Client) -> None:
        """Removes the replica of a closed connection, if it had one."""
        replica = self.replicas.remove(client)
        if replica is None:
            return
        self._log.notice(f"Connection with replica {replica.name} lost.")
        for transfer in self._transfers:
            transfer.remove(replica)
        self.spill.start_soon()
        self._alone_since_ms = self._clock.steady_ms
        self.update_state()

    def good_replicas(self) -> int:
        """How many are online and not slower than min-replicas-max-lag."""
        now_ms = self._clock.steady_ms
        most_s = self._config[directives.MIN_REPLICAS_MAX_LAG]
        return sum(replica.lag_s(now_ms) <= most_s for replica in self.replicas.online())

    def in_step(self) -> int:
        """The number of online replicas that have acknowledged having our data."""
        return sum(replica.has_loaded for replica in self.replicas.online())

    def update_state(self) -> None:
        """Refuses or pauses writes while replicas are too few for min-replicas-to-write, or to confirm."""
        least = self._config[directives.MIN_REPLICAS_TO_WRITE]
        wanted = self._makes_stream() and least > 0 and self._config[directives.MIN_REPLICAS_MAX_LAG] > 0
        self.confirmation.update()
        few = wanted and self.good_replicas() < least
        self.has_too_few = few or self.confirmation.refuses
        self._server_state.set(StateFlag.FEW_REPLICAS, self.has_too_few and not self.grace.is_active)
        self.grace.update(has_too_few=self.has_too_few)

    # Time

    def every_second(self) -> None:
        """Sends pings, checks timeouts, expires the backlog, and starts snapshots that are due."""
        now_ms = self._clock.steady_ms
        self._drop_silent(now_ms)
        self._ping(now_ms)
        for replica in self.replicas.waiting() + [r for each in self._transfers for r in each.waiting()]:
            replica.client.send(b"\n")  # a keep-alive while the replica waits
        self._age_backlog(now_ms)
        self.spill.start_soon()
        self.start_waiting()
        self.update_state()

    def _ping(self, now_ms: int) -> None:
        period_ms = self._config[directives.REPL_PING_REPLICA_PERIOD] * 1000
        if (
            StateFlag.PAUSED in self._server_state
        ):  # keep the offset still, but without letting the links time out
            period_ms = max(period_ms, self._config[directives.REPL_TIMEOUT] * 500)
        # A replica at offset 0 may lack all data and is hidden from clients, so send the first PING at once.
        if now_ms - self._pinged_ms < period_ms and self._stream.offset:
            return
        if self._makes_stream() and len(self.replicas) and not self.offset_held:
            self._pinged_ms = now_ms
            self._stream.feed_bare(_PING)

    def _drop_silent(self, now_ms: int) -> None:
        limit_ms = self._config[directives.REPL_TIMEOUT] * 1000
        for replica in self.replicas:
            heard_ms = max(replica.ack_ms, replica.client.last_seen_ms)  # it sends newlines while loading
            if replica.is_online and replica.acknowledges and now_ms - heard_ms > limit_ms:
                self._log.warning(f"Disconnecting timedout replica (streaming sync): {replica.name}")
                replica.client.close()

    def _age_backlog(self, now_ms: int) -> None:
        ttl_s = self._config[directives.REPL_BACKLOG_TTL]
        if self._stream.backlog is None or not ttl_s or len(self.replicas) or not self._makes_stream():
            return
        if now_ms - self._alone_since_ms > ttl_s * 1000 and not self.keeps_backlog:
            self.flush()
            self._stream.close_backlog()
            self._on_backlog()
            self._log.notice(f"Replication backlog freed after {ttl_s} seconds without connected replicas.")

    def alone_from_now(self) -> None:
        """On promotion: restarts the time without replicas after which the backlog is freed."""
        self._alone_since_ms = self._clock.steady_ms

    def _resize_backlog(self, size_bytes: int) -> None:
        if self._stream.backlog is not None:
            self.flush()
            self._stream.backlog.resize(size_bytes)
