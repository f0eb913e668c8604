"""The source's side of a migration: a snapshot, the changes after it, and the hand-over.

    CONNECTING → AUTHENTICATING → ESTABLISHING → WAITING_TO_SNAPSHOT → SNAPSHOTTING → STREAMING
    → WAITING_TO_PAUSE ⇄ PAUSED → GRANTED → SUCCESS            GRANTED → WAITING_TO_PAUSE (declined)
    any of them → FAILED, CANCELLED

*Snapshot.* A node takes one snapshot at a time, so the export may have to wait, and sends keep-alives
meanwhile. Then the slots' keys of one instant are sent as commands, as fast as the target reads. From that
instant, changes to the slots are queued, on disk beyond SPILL_BYTES; they follow the snapshot.

*Convergence.* Writers that outrun the target are slowed down (`node.slot_migration.throttle`). The source
puts probes between the changes, and the target echoes each once it has applied everything before it. When the
backlog is small, writes to the slots are paused and PAUSED is sent. If the target does not ask for the slots
in time, writes resume, RESUMED is sent, and another pause follows, after a shorter interval each time.

*Hand-over.* The grant is the point of no return: once the target has it, only one of the two nodes may accept
a write. It is valid for `good_ms` after the target's request, which preceded it. So `good_ms` after the grant
was sent, by our clock, the target has either taken the slots or never will on this grant. From the grant on,
reads wait too. The possible outcomes:

- We learn of the target's claim (usually within 5 ms): success, and clients get MOVED.
- The target sends DECLINED: it has not taken the slots and will not. Writes resume; another pause follows.
- The link breaks, or the target is silent. The slots stay closed, since it may have taken them. Once the
  grant has expired, we ask the target on a new connection who owns the slots. Its answer is final, because it
  can no longer use the grant. If the slots are ours, the migration has failed and writes resume.
- The target does not answer: it died, or there is a partition. If it took the slots, it announces that to
  every node it reaches, and we learn of it from its claim or an UPDATE. Otherwise we wait for three things.
  The cluster's majority must have marked it as failed. Twice the node timeout must have passed: its replica
  got FINISH before the target took the slots, and may be elected and claim them. And a majority must have
  answered us, none knowing of a newer owner. Then no node acknowledges writes in the target's place, and a
  target alone behind a partition never started to (`node.slot_migration.importing`). We resume, with a claim
  higher than any it may have made alone. If we are the ones cut off, the cluster is down for us, and we never
  get this far.
- We die. Our replicas have all the data. If the target took the slots, the voters know its higher claim and
  our replica learns it; if not, the import fails when the link breaks. After a restart we learn of the claim
  before we serve (`gossip.fencing.confirmation`).

Between shards with records, those decide the outcome (`gossip.durable.moves`). We withdraw the grant when the
link breaks, or after the node timeout. If that is too late, we wait for the claim.

A Valkey target has no probes, rounds or DECLINED, and its grant does not expire. Changes count as applied
once they are sent. The pause starts when at most slot-migration-max-failover-repl-bytes are unsent. It cannot
be repeated, so it may last as long as with a Valkey source: twice cluster-manual-failover-timeout. After that
the migration fails. We wait two seconds before we ask such a target who owns the slots.

Source: src/cluster_migrateslots.c of Valkey 9, for the protocol and the texts of failures.
"""

import math
import random
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from typing import Protocol

import trio

from gossip.records import Grant
from gossip.slots import SlotSet
from node.base.folder import AnyPath
from node.base.garbage_collection import weakly
from node.base.integers import parse_integer
from node.config.special_kinds import BufferLimit
from node.observe.python_heap import exempted
from node.observe.stats import Stats
from node.persistence.spool import Spool
from node.resp.client import ReplyError
from node.resp.encode import command
from node.resp.request import RequestParser
from node.resp.stream import BufferedStream, LinkError, connect
from node.slot_migration import protocol
from node.slot_migration.job import MigrationJob, MigrationState
from node.slot_migration.peers import Peers
from node.slot_migration.throttle import Throttle

CONNECT_TIMEOUT_S = 5.0
SEND_BYTES = 256 * 1024
BATCH_BYTES = 64 * 1024  # the spool's overhead for each piece exceeds a small change
SPILL_BYTES = 1 << 20
PROBE_BYTES = 64 * 1024  # of changes between two probes; a pause may start with such a backlog
PREVENTED_S = 0.05
RETRY_S = 0.05  # between two pauses, halved each time
RETRY_MIN_S = 0.005
TURNS_BETWEEN = 3  # turns that clients get between two pauses, however busy the machine is
PAUSES_MAX = 500
ASK_SHARE = 0.6  # of the maximum pause, for the target to ask; the rest is for it to take over
GOOD_MS_MIN = 20
FOREIGN_GRANT_MS = 2000
ASK_S = 0.2
NOT_TAKEN = "The target did not take over the slots that it was granted"


class TargetLink(Protocol):
    """The connection to the target. All three methods raise LinkError, or cause it to be raised."""

    async def send(self, data: bytes, /) -> None: ...
    async def aclose(self) -> None: ...
    def cut(self) -> None: ...


Task = Callable[[TargetLink], Awaitable[None]]


class MigrationFailed(Exception):  # noqa: N818  the name says what happened
    """The migration cannot continue; the message is for the operator."""


async def send_in_time(link: TargetLink, data: bytes, timeout_s: float) -> None:
    """Sends data with a timeout.

    Raises MigrationFailed if the other end stops reading but keeps the connection open. Raises LinkError.
    """
    with trio.move_on_after(timeout_s):
        return await link.send(data)
    raise MigrationFailed("Timed out writing to the other node")


class Snapshot(Protocol):
    """The result of `ExportDeps.snapshot`: the commands in pieces, with an empty piece at the end."""

    key_count: int

    async def read(self) -> bytes: ...


class ExportDeps(Protocol):
    """What an export needs of the node (`node.slot_migration.source`)."""

    prevent_pause: bool
    peers: Peers
    stats: Stats

    def now_ms(self) -> float: ...
    def max_pause_ms(self) -> int: ...
    def single_pause_ms(self) -> int: ...
    def unsent_max_bytes(self) -> int: ...
    def lag_max_bytes(self) -> int: ...
    def catch_up_ms(self) -> int: ...
    def buffer_limit(self) -> BufferLimit: ...
    def directory(self) -> AnyPath: ...
    def timeout_s(self) -> float: ...
    def snapshot(self, export: Export) -> AbstractAsyncContextManager[Snapshot]: ...
    def stop_feeding(self, export: Export) -> None: ...
    def export_ended(self, export: Export) -> None: ...
    async def wait_for_turn(self, slots: SlotSet) -> None: ...
    def hold(self, slots: SlotSet, *, reads: bool) -> None: ...
    def release(self, slots: SlotSet) -> None: ...
    def throttle(self, slots: SlotSet) -> None: ...
    def unthrottle(self, slots: SlotSet) -> None: ...
    def config_epoch(self) -> int: ...
    def when_may_grant(self, grant: Callable[[], None]) -> None: ...
    def grants_changed(self) -> None: ...
    def recorded_grant(self, slots: SlotSet) -> Grant | None: ...
    def withdraw_grant(self, grant: Grant) -> bool: ...
    def node_timeout_ms(self) -> int: ...
    async def is_alone_owner(self, export: Export) -> bool: ...
    async def owned_by_target(self, export: Export) -> bool | None: ...


class Export:
    """One export on the node that gives the slots away."""

    def __init__(self, job: MigrationJob, node: ExportDeps) -> None:
        self.job = job
        self._node = node
        self._spool = Spool(node.directory(), SPILL_BYTES)  # what follows the snapshot
        self._batch = bytearray()  # follows the spool
        self._queued_bytes = 0  # in both, or being sent
        self._started_ms = self._contact_ms = 0.0
        self._soft_since_ms = 0.0
        self._something = trio.Event()
        self._moved = trio.Event()
        self._scope = trio.CancelScope()
        self._sending = trio.Lock()  # held for the snapshot, or for a keep-alive before it
        self._link: TargetLink | None = None
        self._hear: Callable[[], Awaitable[list[list[bytes]]]]
        self._peer_is_ours = self._peer_has_record = False
        self._recorded_grant: Grant | None = None
        self._round = 0
        self._throttle = Throttle(
            weakly(self._hold_writers), lambda: node.unthrottle(job.slots), node.buffer_limit
        )
        self._probed_bytes = 0  # the offset in the last probe
        self._closed_ms = 0.0  # when the current pause started
        self._granted_ms = 0.0
        self._good_ms = 0.0
        self._failure: MigrationFailed | LinkError | None = None

    @property
    def granted_for_ms(self) -> float:
        return self._node.now_ms() - self._granted_ms

    @property
    def memory_bytes(self) -> int:
        """The size of the unsent changes that the spool has yet to take."""
        return len(self._batch)

    # Calls from the node

    def feed(self, data: bytes) -> None:
        """Queues an encoded change to the migrating slots."""
        self._queue_up(data)
        self._throttle.fed(len(data))
        if self._throttle.fed_bytes - self._probed_bytes >= PROBE_BYTES:
            self._probe()

    def _probe(self) -> None:
        """Asks the target to report when it has applied the changes so far."""
        if self._peer_is_ours:
            self._probed_bytes = self._throttle.fed_bytes
            self._queue_up(protocol.message(b"ACK", b"%d" % self._probed_bytes))

    def _hold_writers(self) -> None:
        if not self.job.ended:
            self._node.throttle(self.job.slots)
            self._probe()

    def lacks(self, name: bytes) -> None:
        """Fails the export, because the target lacks the command of a change."""
        self.end(
            MigrationState.FAILED, f"The target does not have the command {name.decode('utf-8', 'replace')}"
        )

    def _queue_up(self, data: bytes) -> None:
        if len(self._batch) + len(data) < BATCH_BYTES:
            self._batch += data
        else:
            self._spool_batch()
            self._spool.append(data)
        self._queued_bytes += len(data)
        self._something.set()
        if self._queued_bytes > SEND_BYTES:
            self._check_limit(self._queued_bytes)

    def _spool_batch(self) -> None:
        self._spool.append(bytes(self._batch))
        self._batch.clear()

    def _check_limit(self, size: int) -> None:
        """Enforces client-output-buffer-limit, as for a replica. Changes on disk count too."""
        limit = self._node.buffer_limit()
        if limit.soft_bytes and size > limit.soft_bytes:
            self._soft_since_ms = self._soft_since_ms or self._node.now_ms()
            over = self._node.now_ms() - self._soft_since_ms > limit.soft_seconds * 1000
        else:
            self._soft_since_ms, over = 0.0, False
        if over or (limit.hard_bytes and size > limit.hard_bytes):
            self.end(MigrationState.FAILED, "The client output buffer limit for replicas was exceeded")

    def taken_over(self) -> None:
        """Called when the cluster shows the target as the slots' owner."""
        if self.job.ended:
            return
        if self._closed_ms:
            self.job.pause_ms = self._node.now_ms() - self._closed_ms
        self.end(MigrationState.SUCCESS)

    def cut_off(self) -> None:
        """Breaks the link to the target."""
        if self._link is not None:
            self._link.cut()

    def end(self, state: MigrationState, message: str = "") -> None:
        """Enters a final state. Paused clients resume, and are redirected if the slots have moved."""
        if self.job.ended:
            return
        self._closed_ms = 0.0
        self._withdraw()
        self.job.finish(state, message)
        self._node.export_ended(self)
        self._something.set()
        self._move_on()
        if state is not MigrationState.SUCCESS:
            self._scope.cancel()

    def _to(self, state: MigrationState) -> None:
        """Moves to `state`.

        Raises MigrationFailed, with the job's message, if the migration has ended meanwhile.
        """
        if self.job.ended:
            raise MigrationFailed(self.job.message)
        self.job.move(state)

    # The task

    async def run(self) -> None:
        """Runs until the end."""
        self._started_ms = self._contact_ms = self._node.now_ms()
        with self._scope:
            try:
                await self._run()
            except MigrationFailed as error:
                self.end(MigrationState.FAILED, str(error))
            except LinkError as lost:
                await self._link_lost(lost)

    async def _run(self) -> None:
        try:
            link = await self._open()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._throttle.run)
                nursery.start_soon(self._spill)
                for task in (self._read, self._watch_target, self._send):
                    nursery.start_soon(self._until_failure, task, link, nursery.cancel_scope)
        finally:
            self._node.stop_feeding(self)
            self._spool.close()
            self._queued_bytes = 0
            if self._link is not None:
                await self._link.aclose()
        if self._failure is not None:
            raise self._failure

    async def _spill(self) -> None:
        try:
            await self._spool.spill()
        except OSError as error:
            await self._disk_failed(error)

    async def _disk_failed(self, failed: OSError) -> None:
        """Fails the export, but not while the target may have taken the slots."""
        await self._until(lambda: self.job.state is not MigrationState.GRANTED)
        self.end(
            MigrationState.FAILED, f"Failed to buffer changes in {self._node.directory()}: {failed.strerror}"
        )

    async def _open(self) -> TargetLink:
        """Returns the link, once the target is ready for the snapshot."""
        stream = self._link = await self._connect()
        await self._authenticate(stream)
        await self._establish(stream)
        parser = RequestParser()

        async def hear() -> list[list[bytes]]:
            heard = parser.feed(await stream.read_some())
            if parser.error is not None:
                raise MigrationFailed("Protocol error from the target")
            return [*heard]

        self._hear = hear
        return stream

    async def _until_failure(self, task: Task, link: TargetLink, scope: trio.CancelScope) -> None:
        """Runs one of several tasks. The first to fail records its error and cancels the others. The sending
        task also cancels the others when it has sent everything.
        """
        try:
            await task(link)
        except (MigrationFailed, LinkError) as error:
            self._failure = self._failure or error
        if self._failure is not None or task in (self._send, self._write):
            scope.cancel()

    async def _send(self, link: TargetLink) -> None:
        await self._send_snapshot(link)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._until_failure, self._hand_over, link, nursery.cancel_scope)
            await self._until_failure(self._write, link, nursery.cancel_scope)

    async def _connect(self) -> BufferedStream:
        peers = self._node.peers
        member = peers.member(self.job.target)
        if member is None:
            raise MigrationFailed("Unable to connect to target node: target node not found")
        if not peers.may_reach(member):
            raise MigrationFailed("Unable to connect to target node: cut off by DEBUG FAULT")
        port, tls = peers.way_to(member)
        local_host = peers.local_address()
        try:
            return await connect(member.ip, port, timeout_s=CONNECT_TIMEOUT_S, local_host=local_host, tls=tls)
        except LinkError as error:
            raise MigrationFailed(f"Unable to connect to target node: {error.reason}") from None

    async def _reply(self, stream: BufferedStream) -> str:
        with trio.move_on_after(self._node.timeout_s()):
            return (await stream.read_line()).decode("utf-8", "backslashreplace")
        raise MigrationFailed("Timed out after too long with no interaction")

    async def _authenticate(self, stream: BufferedStream) -> None:
        if (member := self._node.peers.member(self.job.target)) is None:
            raise MigrationFailed("Unable to connect to target node: target node not found")
        self._to(MigrationState.AUTHENTICATING)
        with trio.move_on_after(self._node.timeout_s()):
            try:
                return await self._node.peers.log_in(stream, member, fetches=False)
            except ReplyError as refused:
                raise MigrationFailed(f"Failed to AUTH to target node: {refused}") from None
        raise MigrationFailed("Timed out after too long with no interaction")

    async def _establish(self, stream: BufferedStream) -> None:
        self._to(MigrationState.ESTABLISHING)
        await stream.send(command(protocol.establish_args(self.job)))
        reply = await self._reply(stream)
        if not reply.startswith("+"):
            raise MigrationFailed(f"Received error during handshake to target: {reply}")
        self._record_contact()
        self._to(MigrationState.WAITING_TO_SNAPSHOT)
        await stream.send(protocol.message(b"ACK") + protocol.message(b"CAPA", protocol.CAPABILITY))

    async def _send_snapshot(self, link: TargetLink) -> None:
        async with self._node.snapshot(self) as snapshot:
            self._to(MigrationState.SNAPSHOTTING)
            self.job.keys = snapshot.key_count
            async with self._sending:
                while piece := await snapshot.read():
                    await send_in_time(link, piece, self._node.timeout_s())
                    self._count_sent(len(piece))
        await send_in_time(link, protocol.message(b"SNAPSHOT-EOF"), self._node.timeout_s())
        if self.job.state is MigrationState.SNAPSHOTTING:
            self._to(MigrationState.STREAMING)

    async def _write(self, link: TargetLink) -> None:
        """Sends what is queued, until the end."""
        while True:
            while not self._queued_bytes:
                if self.job.ended:
                    return
                self._something = trio.Event()
                await self._something.wait()
            self._spool_batch()
            try:
                data = await self._spool.read()
            except OSError as error:
                await self._disk_failed(error)
                return
            for at in range(0, len(data), SEND_BYTES):
                await link.send(exempted(data[at : at + SEND_BYTES]))
                self._queued_bytes -= min(SEND_BYTES, len(data) - at)
                self._record_sent()
                self._move_on()
            self._count_sent(len(data))

    def _record_sent(self) -> None:
        """Counts sent changes as applied if the target is not Shoal.

        A Valkey target does not report what it has applied, so a full socket is the only sign of lag.
        """
        if not self._peer_is_ours:
            self._throttle.applied(self._throttle.fed_bytes - self._queued_bytes)

    def _count_sent(self, size: int) -> None:
        self.job.sent_bytes += size
        self._node.stats.slot_export_bytes += size

    async def _read(self, _link: TargetLink) -> None:
        """Reads and handles the target's messages."""
        while True:
            for args in await self._hear():
                if len(args) < 3 or args[0].upper() != b"CLUSTER" or args[1].upper() != b"SYNCSLOTS":
                    shown = b" ".join(args)[:64].decode("utf-8", "backslashreplace")
                    raise MigrationFailed(f"Protocol error from the target: {shown}")
                self._peer_has_record |= args[2:] == [b"CAPA", protocol.HAS_RECORD]
                self._heard(args[2].upper(), args[3:])

    async def _watch_target(self, link: TargetLink) -> None:
        """Every second: sends our keep-alive, and checks the target for a timeout."""
        while not self.job.ended:
            await trio.sleep(1)
            if self.job.state is MigrationState.GRANTED or self.job.ended:
                continue
            if self._node.now_ms() - self._contact_ms > self._node.timeout_s() * 1000:
                raise MigrationFailed("Timed out after too long with no interaction")
            if self.job.state is MigrationState.WAITING_TO_SNAPSHOT:
                await self._send_before_snapshot(link, protocol.message(b"ACK"))
            elif self.job.state is not MigrationState.SNAPSHOTTING:
                self._give_sign()

    async def _send_before_snapshot(self, link: TargetLink, data: bytes) -> None:
        self._sending.acquire_nowait()
        try:
            await send_in_time(link, data, self._node.timeout_s())
        finally:
            self._sending.release()

    def _record_contact(self) -> None:
        """Restarts the target's timeout. The job's own time is Unix time, which is only shown."""
        self._contact_ms, self.job.acked_ms = self._node.now_ms(), self.job.clock()

    def _give_sign(self) -> None:
        self._queue_up(protocol.message(b"ACK"))

    # The target's messages

    def _heard(self, arg: bytes, rest: list[bytes]) -> None:
        self._record_contact()
        state = self.job.state
        if self.job.ended or arg == b"ACK":
            self._throttle.applied((parse_integer(rest[0]) or 0) if rest else 0)
        elif arg == b"CAPA":
            self._peer_is_ours |= protocol.CAPABILITY in rest
            return
        elif arg == b"REQUEST-PAUSE" and state in (MigrationState.STREAMING, MigrationState.SNAPSHOTTING):
            self._to(MigrationState.WAITING_TO_PAUSE)
        elif arg == b"REQUEST-FAILOVER" and self._peer_is_ours:
            self._node.when_may_grant(lambda: self._failover_requested(rest))
        elif arg == b"REQUEST-FAILOVER":
            self._failover_requested(rest)
        elif arg == b"DECLINED" and state is MigrationState.GRANTED:
            if rest and rest[0] == b"%d" % self._round:
                self._resume()
        elif arg != b"DECLINED":
            shown = arg.decode("ascii", "backslashreplace")[:64]
            raise MigrationFailed(f"Unexpected state machine transition: {shown} in state {state.value}")
        self._move_on()

    def _failover_requested(self, rest: list[bytes]) -> None:
        if rest and rest[0] != b"%d" % self._round:
            return  # a request for a pause that was abandoned
        if self.job.state is not MigrationState.PAUSED:
            if not self._peer_is_ours:
                raise MigrationFailed("Unpaused before failover completed")
            return
        left_ms = self._closed_ms + self._node.max_pause_ms() - self._node.now_ms()
        if self._closed_ms + self._ask_within_ms() < self._node.now_ms():
            return  # the hand-over task is about to abandon this pause
        if self._peer_is_ours:
            good_ms = max(left_ms, GOOD_MS_MIN)
            limits = [b"%d" % self._round, b"%d" % good_ms, b"%d" % self._node.config_epoch()]
            self._grant(good_ms, b"FAILOVER-GRANTED", *limits)
        else:
            self._grant(FOREIGN_GRANT_MS, b"FAILOVER-GRANTED")

    def _grant(self, good_ms: float, *args: bytes) -> None:
        """Allows the target to take over the slots. From here on the target may have taken the slots."""
        self._node.hold(self.job.slots, reads=True)
        self._granted_ms = self._node.now_ms()
        self._good_ms = good_ms
        if self._peer_has_record and (grant := self._node.recorded_grant(self.job.slots)):
            self._recorded_grant, self._good_ms = grant, max(self._node.node_timeout_ms(), FOREIGN_GRANT_MS)
            self._queue_up(protocol.message(b"RECORDED-GRANT", b"%d" % grant.number, b"%d" % grant.epoch))
        self._queue_up(protocol.message(*args))
        self._to(MigrationState.GRANTED)
        self._node.grants_changed()
        self._move_on()

    def _withdraw(self) -> bool:
        """Withdraws a recorded grant. Returns False if that is too late; the record then closes the slots."""
        if self._recorded_grant is not None and self._node.withdraw_grant(self._recorded_grant):
            self._recorded_grant = None
        return self._recorded_grant is None

    def _move_on(self) -> None:
        """Wakes the hand-over's task."""
        self._moved.set()
        self._moved = trio.Event()

    # The hand-over

    async def _hand_over(self, _link: TargetLink) -> None:
        allowed_ms = await self._snapshot_loaded()
        interval_s = RETRY_S
        for _ in range(PAUSES_MAX):
            await self._catch_up(allowed_ms)
            self._pause()
            await self._until(
                lambda: self.job.state is not MigrationState.PAUSED, self._ask_within_ms() / 1000
            )
            if self.job.state is MigrationState.PAUSED:
                if not self._peer_is_ours:
                    raise MigrationFailed("Timed out before streaming completed")
                self._resume()
            elif self.job.state is MigrationState.GRANTED:
                await self._granted()
            if self.job.ended:
                return
            await trio.sleep(interval_s * random.uniform(1, 2))
            for _ in range(TURNS_BETWEEN):
                await trio.lowlevel.checkpoint()
            interval_s = max(interval_s / 2, RETRY_MIN_S)
        raise MigrationFailed(f"The target did not take over the slots within {PAUSES_MAX} write pauses")

    async def _until(self, condition: Callable[[], bool], timeout_s: float = math.inf) -> None:
        with trio.move_on_after(timeout_s):
            while not condition() and not self.job.ended:
                await self._moved.wait()

    async def _snapshot_loaded(self) -> float:
        """Waits until the target has loaded the snapshot; returns the milliseconds it has to catch up."""
        await self._until(lambda: self.job.state is MigrationState.WAITING_TO_PAUSE)
        self._throttle.has_snapshot = True
        allowed_ms = max(self._node.catch_up_ms(), 2 * (self._node.now_ms() - self._started_ms))
        while self._node.prevent_pause:
            await trio.sleep(PREVENTED_S)
        return allowed_ms

    async def _catch_up(self, allowed_ms: float) -> None:
        """Waits until a pause can drain the backlog, or the migration has ended. Raises MigrationFailed.

        The pause must begin at once, before a transaction across shards or a failover gets in between.
        """
        self._probe()
        await self._until(self._has_caught_up, allowed_ms / 1000)
        if not self.job.ended and not self._has_caught_up():
            raise MigrationFailed("The target did not catch up with the changes in time")
        await self._node.wait_for_turn(self.job.slots)

    def _has_caught_up(self) -> bool:
        if self._peer_is_ours and self._throttle.backlog_bytes > PROBE_BYTES:
            return False
        return self._queued_bytes <= self._node.unsent_max_bytes()

    def _pause(self) -> None:
        if self.job.ended:
            return
        self._round += 1
        self.job.pauses += 1
        self._closed_ms = self._node.now_ms()
        self._node.hold(self.job.slots, reads=False)
        self._queue_up(protocol.message(b"PAUSED", *([b"%d" % self._round] if self._peer_is_ours else [])))
        self._to(MigrationState.PAUSED)

    def _ask_within_ms(self) -> float:
        """How long into a pause the target may ask for the slots."""
        return self._node.max_pause_ms() * ASK_SHARE if self._peer_is_ours else self._node.single_pause_ms()

    def _resume(self) -> None:
        """Abandons the pause."""
        self._withdraw()
        self.job.longest_pause_ms = max(self.job.longest_pause_ms, self._node.now_ms() - self._closed_ms)
        self._queue_up(protocol.message(b"RESUMED", b"%d" % self._round))
        self._to(MigrationState.WAITING_TO_PAUSE)
        self._closed_ms = 0.0
        self._node.grants_changed()
        self._node.release(self.job.slots)

    async def _granted(self) -> None:
        """After the grant: waits for the target's claim, its refusal, or a timeout."""
        wait_s = (self._good_ms + self._node.max_pause_ms()) / 1000
        await self._until(lambda: self.job.state is not MigrationState.GRANTED, wait_s)
        if self.job.state is MigrationState.GRANTED:
            await self._find_out()

    async def _link_lost(self, lost: LinkError) -> None:
        if self.job.ended:
            return
        if self.job.state is MigrationState.GRANTED:
            await self._find_out()
        else:
            self.end(
                MigrationState.FAILED,
                f"Connection lost to target ({lost.reason}). Check CLUSTER GETSLOTMIGRATIONS on the target "
                "node for more information.",
            )

    async def _find_out(self) -> None:
        """Finds out who owns the slots, when the target got the grant and has not responded.

        A late DECLINED ends the inquiry, and another pause follows.
        """
        if self._recorded_grant is not None:
            while not (self.job.ended or self._withdraw()):
                await self._until(lambda: False, ASK_S)
            self.end(MigrationState.FAILED, NOT_TAKEN)
            return
        left_ms = self._granted_ms + self._good_ms - self._node.now_ms()
        await self._until(lambda: False, max(0.0, left_ms) / 1000)
        while not self.job.ended:
            theirs = await self._owned_by_target()
            if self.job.state is not MigrationState.GRANTED:
                return
            if theirs is False:
                self.end(MigrationState.FAILED, NOT_TAKEN)
            elif theirs is None and await self._node.is_alone_owner(self):
                self.end(
                    MigrationState.FAILED, "The target failed before any node saw it take over the slots"
                )
            await self._until(lambda: False, ASK_S)

    async def _owned_by_target(self) -> bool | None:
        """Whether the target owns the slots, now that the grant has expired; None if it does not answer."""
        return await self._node.owned_by_target(self)
