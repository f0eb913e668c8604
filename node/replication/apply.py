"""Applies the primary's stream, in bounded slices and with exact offsets, and acknowledges it.

The event loop reads the socket, and the dispatcher runs the commands straight from the received bytes
(`node.replication.reader`). What takes longer than a slice is finished by a task, while the socket waits.
So is a write that has to wait for this node's snapshot.
After each slice, exactly the applied bytes are counted and relayed to our own replicas. A transaction is
applied and counted only when its EXEC arrives, so a replica that loses the link inside a transaction resumes
from before it.

A refused command ends the stream (`node.replication.apply_errors`). Neither that command, nor later ones, nor
the rest of its transaction count towards the offset.

The stream's commands see expired keys as alive (`Policy.from_primary`): the primary decides when keys expire,
and its commands rely on the keys it had.
"""

from collections.abc import Callable
from typing import Protocol

import trio

from node.client.client import Client
from node.context import NodeContext
from node.dispatch.dispatcher import Dispatcher
from node.key_migration.restore_jobs import RestoreJobs
from node.persistence.aof.service import Aof
from node.replication.apply_errors import ApplyErrorHandler, StreamError
from node.replication.reader import StreamReader
from node.replication.stream import Stream
from node.resp.stream import BufferedStream, ConnectionLost, TimedOut, reason_of
from node.tls.socket import TlsSocket, take_over

SLICE_NS = 2_000_000
ACK_AGAIN_S = 0.1  # after an acknowledgement that could not be sent


class Membership(Protocol):
    """What replication asks of the cluster service above it."""

    @property
    def node_id(self) -> bytes: ...
    @property
    def primary_id(self) -> bytes: ...
    @property
    def shard_id(self) -> str: ...
    @property
    def is_unproven(self) -> bool: ...
    async def log_in(self, stream: BufferedStream, ip: str, port: int) -> bool: ...
    def contest_primary(self) -> bool: ...
    def knows_history(self, replid: bytes) -> bool: ...
    def may_confirm(self) -> bool: ...
    def reachable_replicas(self) -> int: ...
    def replace_primary(self) -> None: ...


class Applier(StreamReader):
    """Applies the stream of one connection. `client` represents the primary among the clients.

    `on_refusal` is called at once when the stream cannot be applied. With `awaits_files`, it acknowledges the
    offset -1 until the append-only file has its first base: a restart would bring back the earlier data.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        client: Client,
        stream: Stream,
        refusals: ApplyErrorHandler,
        dispatcher: Dispatcher,
        aof: Aof,
        loads: RestoreJobs,
        cluster: Membership | None,
        on_refusal: Callable[[StreamError], None],
    ) -> None:
        super().__init__(client, stream, aof.writer, context.policy, dispatcher)
        self.slice_ns = SLICE_NS
        self._stream = stream
        self._policy = context.policy
        self._refusals = refusals
        self._execute = dispatcher.execute
        self._loop = context.loop
        self._aof = aof
        self._loads = loads
        self._cluster = cluster
        self._on_refusal = on_refusal
        self._peer = client.address.decode()
        self._is_polled = False
        self._needs_task = trio.Event()
        self._tasks = trio.CancelScope()
        self._failure: Exception | None = None
        self._ack_due = trio.Event()
        self._silent_s = self._offset_before = 0
        aof.writer.on_synced.append(self.synced)

    async def follow(self, connection: BufferedStream, rest: bytes) -> None:
        """Applies `rest` and all that arrives, until cancelled. Raises LinkError or StreamError."""
        try:
            self.socket, received = take_over(connection)
        except OSError as failed:
            raise ConnectionLost(self._peer, reason_of(failed)) from None
        self.plain_fd = -1 if isinstance(self.socket, TlsSocket) else self.socket.fileno()
        try:
            with self._tasks:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._acknowledge_when_due)
                    await self._apply(rest + received)
        finally:
            self.end()
            self.socket.close()
        assert self._failure is not None
        raise self._failure

    def end(self) -> None:
        """Applies nothing more."""
        self.client.closing = True
        if self.synced in self._aof.writer.on_synced:
            self._aof.writer.on_synced.remove(self.synced)
        self._stop_polling()

    def fail(self, failure: Exception) -> None:
        """Ends the link; `follow` raises the first failure."""
        if isinstance(failure, EOFError | OSError):
            reason = reason_of(failure) if isinstance(failure, OSError) else "closed the connection"
            failure = ConnectionLost(self._peer, reason)
        elif isinstance(failure, StreamError):
            self._on_refusal(failure)
        self._failure = self._failure or failure
        self.end()
        self._tasks.cancel()

    # Reading

    async def _apply(self, data: bytes) -> None:
        try:
            await self.feed(data)
            while not self.client.closing:
                self._needs_task, self._is_polled = trio.Event(), True
                self._loop.add(self.socket.fileno(), self)
                await self._needs_task.wait()
                await self.feed(b"")
        except StreamError as bad:
            self.fail(bad)
        await trio.sleep_forever()

    async def feed(self, data: bytes) -> None:
        """Applies all commands that `data` completes. Raises StreamError."""
        self.add(data)
        while not self.client.closing:
            if self.key_saved is not None:
                await self.key_saved.wait()
                self.key_saved = None
                continue
            try:
                is_done = await self._restore(self.long_restore) if self.long_restore else self.run()
                if self.is_awaited:
                    self.acknowledge()
            finally:
                self._loop.end_turn()
            if is_done:
                return
            await trio.lowlevel.checkpoint()

    def leave_to_task(self) -> None:
        self._stop_polling()
        self._needs_task.set()

    def _stop_polling(self) -> None:
        if self._is_polled:
            self._is_polled = False
            self._loop.remove(self.socket.fileno())

    def hung_up(self) -> None:
        self.readable()  # finds the reason

    writable = hung_up  # never asked for

    def every_second(self, timeout_s: int) -> None:
        """Counts its calls, so that a pause of this process is not taken for the primary's silence."""
        is_silent = self._is_polled and self._offset_before == self.read_offset
        self._silent_s, self._offset_before = self._silent_s + 1 if is_silent else 0, self.read_offset
        if self._silent_s >= timeout_s:
            self.fail(TimedOut(self._peer, f"MASTER timeout: no data nor PING received for {timeout_s} s"))
        else:
            self.recheck()
            self.acknowledge()

    async def _restore(self, request: list[bytes]) -> bool:
        await self._loads.prepare(self.client, request)
        self.long_restore = None
        if self.client.closing:
            return True
        self._policy.from_primary = True
        try:
            reply = self._execute(self.client, request)
        finally:
            self._policy.from_primary = False
        self.finish(request[0], reply)
        return False

    def finish(self, name: bytes, reply: bytes) -> None:
        """Counts the last request. Raises StreamError if its reply means that it cannot be skipped."""
        command = self.client.last_command
        try:
            if reply[:1] == b"-":
                self._refusals.judge(command, name, reply[1:-2])
        except StreamError as failed:
            failed.is_half_done = name.upper() == b"EXEC" or (command is not None and command.runs_script)
            raise
        self.count_all()

    # Acknowledging

    def may_acknowledge(self) -> bool:
        """The answer holds until `recheck`."""
        aof = self._aof
        self.is_cleared = self._cluster is None or self._cluster.may_confirm()
        self.has_file, self.has_base = aof.is_on, aof.holds_all
        self.awaits_files &= aof.is_starting
        return self.is_cleared

    def recheck(self) -> None:
        """Call when the cluster or the append-only file may have changed."""
        self.is_cleared = False
        if self.awaits_files and not self._aof.is_starting:
            self.acknowledge_soon()

    def acknowledge_soon(self) -> None:
        self._ack_due.set()

    async def _acknowledge_when_due(self) -> None:
        while True:
            self._ack_due = trio.Event()
            if self.send_ack():
                await self._ack_due.wait()
            else:
                await trio.sleep(ACK_AGAIN_S)
