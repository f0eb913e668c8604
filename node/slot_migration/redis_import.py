"""The target's side of a Redis 8 style migration: it connects to the source and fetches the slots.

    CONNECTING → AUTHENTICATING → ESTABLISHING → RECEIVING → WAITING_FOR_PAUSED → GRANTED → SUCCESS
    any of them → CLEANING_UP → FAILED, CANCELLED

One connection carries the snapshot. The other carries changes, which are buffered until the snapshot has been
applied; when that buffer is full, the rest stays with the source, which has its own limits. Then we keep
reporting how much we have applied, until the source pauses requests for the slots and ends the stream
(STREAM-EOF). Our replicas and our AOF catch up too, and the slots are taken over as in
`node.slot_migration.importing`.

The source waits a few seconds for our claim (cluster-slot-migration-write-pause-timeout) and then resumes. So
if we are late, we first ask the source whether it is still waiting.

Source: a migration between two nodes of Redis 8.8, as seen on the wire.
"""

import math
from collections import deque
from typing import Protocol

import trio

from node.base.errors import CommandError
from node.client.client import Client
from node.resp.client import ReplyError
from node.resp.request import RequestParser
from node.resp.stream import BufferedStream, LinkError, connect
from node.slot_migration import importing, protocol
from node.slot_migration.export import CONNECT_TIMEOUT_S, MigrationFailed, send_in_time
from node.slot_migration.importing import (
    AOF_FAILING,
    CANNOT_TAKE_OVER,
    NOT_REPLICATED,
    NOT_SYNCED,
    SYNC_POLL_MS,
    Import,
)
from node.slot_migration.job import REPLICA_WAIT_S, MigrationJob, MigrationState
from node.slot_migration.peers import Peers
from node.slot_migration.staging import Staging

ACK_S = 0.1
NOT_READY_S = 1.0
SURE_MS = 1000  # for this long after our first ACK of changes, the source is sure to be waiting
_MEMORY_POLL_S = 0.01
_AT_ONCE = 64  # requests applied before yielding to other tasks


class RedisImportDeps(importing.ImportDeps, Protocol):
    """What a pull needs of the node in addition (`node.slot_migration.target`)."""

    peers: Peers

    longest_changes_bytes: int

    def timeout_s(self) -> float: ...
    def changes_max_bytes(self) -> float: ...
    def my_id(self) -> str: ...
    def restore_functions(self, payload: bytes) -> None: ...
    def define(self, argv: list[bytes]) -> None: ...


class RedisImport(Import):
    """One import that this node starts. `client` represents the source, and has no connection."""

    def __init__(self, job: MigrationJob, staging: Staging, client: Client, node: RedisImportDeps) -> None:
        super().__init__(job, staging, client, node)
        self._host = node
        self._scope = trio.CancelScope()
        self._streams: list[BufferedStream] = []
        self._has_snapshot = self._has_all = False
        self._changes: deque[bytes] = deque()  # received but not parsed; b"" marks the end of the link
        self._changes_bytes = 0
        self._parser = RequestParser()  # of the snapshot, and then of the changes
        self._came = trio.Event()
        self._taken = trio.Event()
        self._lost: LinkError | None = None
        self._applied_bytes = 0
        self._first_ack_ms = math.inf

    async def run(self) -> None:
        """The task."""
        with self._scope:
            try:
                await self._run()
            except MigrationFailed as error:
                self.fail(str(error))
            except LinkError as lost:
                self.fail(f"Connection lost to source: {lost.reason}")
            finally:
                for stream in self._streams:
                    await stream.aclose()

    async def _run(self) -> None:
        changes = await self._open(MigrationState.AUTHENTICATING)
        await self._ask(changes, "+OK", b"CONF", b"NODE-ID", self._host.my_id().encode())
        self.job.move(MigrationState.ESTABLISHING)
        bounds = [b"%d" % bound for pair in self.job.slots.ranges() for bound in pair]
        await self._ask(changes, "+RDBCHANNELSYNCSLOTS", b"SYNC", self.job.name, *bounds)
        snapshot = await self._open(None)
        await self._ask(snapshot, "+SLOTSSNAPSHOT", b"RDBCHANNEL", self.job.name)
        self.job.move(MigrationState.RECEIVING)
        failure: MigrationFailed | LinkError | None = None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._gather, changes)
            try:
                await self._load(snapshot)
                await self._follow(changes)
                await self._take_over()
            except (MigrationFailed, LinkError) as error:
                failure = error.with_traceback(None)  # its frames hold the request, which may be huge
            nursery.cancel_scope.cancel()
        if failure is not None:
            raise failure

    # Beginning

    async def _open(self, next_state: MigrationState | None) -> BufferedStream:
        """Opens an authenticated connection to the source. Raises MigrationFailed, LinkError."""
        peers = self._host.peers
        member = peers.member(self.job.source)
        if member is None or not peers.may_reach(member):
            raise MigrationFailed("Unable to connect to the source")
        port, tls = peers.way_to(member)
        stream = await connect(
            member.ip, port, timeout_s=CONNECT_TIMEOUT_S, local_host=peers.local_address(), tls=tls
        )
        self._streams.append(stream)
        if next_state is not None:
            self.job.move(next_state)
        with trio.move_on_after(self._host.timeout_s()):
            try:
                await peers.log_in(stream, member)
                return stream
            except ReplyError as refused:
                raise MigrationFailed(f"Error reply to AUTH from the source: {refused}") from None
        raise MigrationFailed("The source did not reply in time")

    async def _reply(self, stream: BufferedStream) -> str:
        with trio.move_on_after(self._host.timeout_s()):
            while True:
                line = await stream.read_line()
                if line:  # an empty line is a keep-alive
                    return line.decode("utf-8", "backslashreplace")
        raise MigrationFailed("The source did not reply in time")

    @property
    def changes_bytes(self) -> int:
        return self._changes_bytes

    def _unapplied_bytes(self) -> int:
        return self._changes_bytes + self._parser.pending_bytes()

    async def _ask(self, stream: BufferedStream, wanted: str, *args: bytes) -> None:
        while True:
            await stream.send(protocol.message(*args))
            reply = await self._reply(stream)
            if reply.startswith(wanted):
                return
            if not reply.startswith("-NOTREADY"):
                asked = args[0].decode()
                raise MigrationFailed(f"Error reply to CLUSTER SYNCSLOTS {asked} from the source: {reply}")
            await trio.sleep(NOT_READY_S)

    # Data

    async def _gather(self, stream: BufferedStream) -> None:
        """Buffers changes as they arrive."""
        try:
            while True:
                data = await stream.read_some()
                self._changes.append(data)
                self._changes_bytes += len(data)
                self._host.longest_changes_bytes = max(self._host.longest_changes_bytes, self._changes_bytes)
                self._came.set()
                while self._changes_bytes > self._host.changes_max_bytes():
                    self._taken = trio.Event()
                    await self._taken.wait()
        except LinkError as lost:
            self._lost = lost
            self._changes.append(b"")
            self._came.set()

    async def _load(self, stream: BufferedStream) -> None:
        while not self._has_snapshot:
            data = b""
            with trio.move_on_after(self._host.timeout_s()):
                data = await stream.read_some()
            if not data:
                raise MigrationFailed("Timed out waiting for the source's snapshot")
            await self._apply_all(data)
        self.job.move(MigrationState.WAITING_FOR_PAUSED)

    async def _apply_all(self, data: bytes) -> None:
        if self._client is not None:
            self._client.now_ms = self.job.clock()
        requests = self._parser.feed(data)
        for at, request in enumerate(requests):
            while not self._try_to_take(request):
                await trio.sleep(_MEMORY_POLL_S)
            if self.job.ended or self.job.state is MigrationState.CLEANING_UP:
                raise MigrationFailed(self.job.message)
            if at % _AT_ONCE == _AT_ONCE - 1:
                await trio.lowlevel.checkpoint()
        if self._parser.error is not None:
            raise MigrationFailed("Protocol error from the source")
        await trio.lowlevel.checkpoint()

    async def _follow(self, stream: BufferedStream) -> None:
        """Applies changes until STREAM-EOF, which the source sends as soon as it has no changes left."""
        acked_ms, heard_ms = -math.inf, self._host.now_ms()
        while True:
            if self._changes:
                data = self._changes.popleft()
                self._changes_bytes -= len(data)
                self._taken.set()
                if not data and self._lost is not None:
                    raise self._lost
                await self._apply_all(data)
                heard_ms = self._host.now_ms()
            if self._has_all:
                return
            now_ms = self._host.now_ms()
            if now_ms - heard_ms > self._host.timeout_s() * 1000:
                raise MigrationFailed("Timed out waiting for changes from the source")
            if not self._changes or now_ms - acked_ms > ACK_S * 1000:
                self._first_ack_ms, acked_ms = min(self._first_ack_ms, now_ms), now_ms
                applied = protocol.message(b"ACK", b"wait-stream-eof", b"%d" % self._applied_bytes)
                if self._host.offers_record(self.job.source):
                    applied = protocol.message(b"CAPA", protocol.HAS_RECORD) + applied
                await send_in_time(stream, applied, self._host.timeout_s())
            if not self._changes:
                self._came = trio.Event()
                with trio.move_on_after(ACK_S):
                    await self._came.wait()

    def _count(self, size: int) -> None:
        super()._count(size)
        if self.job.state is MigrationState.WAITING_FOR_PAUSED:
            self._applied_bytes += size

    def _apply(self, argv: list[bytes]) -> None:
        if argv[0].upper().removeprefix(b"_") in (b"FT._RESTOREIFNX", b"FT.DICTADD"):
            try:
                self._host.define(argv)
            except CommandError as refused:
                why = refused.text.decode(errors="backslashreplace")
                self.fail(f"Failed to process a command from the source: {why}")
        elif argv[0].upper() != b"FUNCTION":
            super()._apply(argv)
        elif len(argv) > 2 and argv[1].upper() == b"RESTORE":
            self._host.restore_functions(argv[2])

    def _heard(self, arg: bytes, rest: list[bytes]) -> None:
        state = self.job.state
        if arg == b"SNAPSHOT-EOF" and state is MigrationState.RECEIVING:
            self._has_snapshot = True
        elif arg == b"STREAM-EOF" and state is MigrationState.WAITING_FOR_PAUSED:
            self._has_all = True
        elif arg not in (b"CONF", b"ACK"):
            super()._heard(arg, rest)

    def tick(self, silence_max_ms: int) -> None:
        """Does nothing: each wait for the source has its own timeout."""

    # The end

    async def _take_over(self) -> None:
        self._start_sync()
        replicated = trio.Event()
        self._host.when_replicated(replicated.set, self._host.max_pause_ms() // 2)
        with trio.move_on_after(REPLICA_WAIT_S):
            await replicated.wait()
            while self._awaits_sync() and not self._has_unwritten_keys():
                await trio.sleep(SYNC_POLL_MS / 1000)
        if not replicated.is_set():
            raise MigrationFailed(NOT_REPLICATED)
        if self._has_unwritten_keys():
            raise MigrationFailed(AOF_FAILING)
        if self._awaits_sync():
            raise MigrationFailed(NOT_SYNCED)
        is_late = self._host.now_ms() - self._first_ack_ms > SURE_MS
        if is_late and not await self._host.peers.awaits_claim(self.job.source, self.job.name):
            raise MigrationFailed("The source stopped waiting before the slots were taken over")
        self.job.move(MigrationState.GRANTED)
        if not self._host.take_over(self, 0):
            raise MigrationFailed(CANNOT_TAKE_OVER)
        if self.recorded_grant is not None:
            await trio.sleep_forever()  # until `close`: the source withdraws its grant when the link ends

    def cut_off(self) -> None:
        for stream in self._streams:
            stream.cut()

    def close(self) -> None:
        self._client = None
        self._changes.clear()
        self._changes_bytes = 0
        self._parser = RequestParser()
        self._scope.cancel()
