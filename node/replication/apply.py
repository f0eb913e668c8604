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

from __future__ import annotations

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
_ACK = b"*3\r\n$8\r\nREPLCONF\r\n$3\r\nACK\r\n$%d\r\n%b\r\n"
_ACK_SYNCED = b"*5" + _ACK[2:] + b"$4\r\nFACK\r\n$%d\r\n%b\r\n"


class Membership(Protocol):
    """What replication asks of the cluster service above it."""

    @property
    def node_id(self) -> bytes: ...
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
        super().__init__(client, stream, context.policy, dispatcher)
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
        self._unsent_ack = b""
        self._awaits_sync = False  # the primary has asked, and not all is on disk yet
        self.awaits_files = False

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

    def acknowledge(self) -> None:
        """Sends our offset; if that is not possible now, a task tries again."""
        if self.wants_sync:
            self.wants_sync = False
            self._aof.writer.hurry()
        if not self._send_ack():
            self._ack_due.set()

    def more_is_synced(self) -> None:
        """Called when more of the append-only file is synced."""
        if self._awaits_sync or self.awaits_files:
            self._ack_due.set()

    async def _acknowledge_when_due(self) -> None:
        while True:
            self._ack_due = trio.Event()
            if self._send_ack():
                await self._ack_due.wait()
            else:
                await trio.sleep(ACK_AGAIN_S)

    def _send_ack(self) -> bool:
        aof, cluster = self._aof, self._cluster
        if cluster is not None and not cluster.may_confirm():
            return False  # a replica with less data may replace the primary
        if self.client.closing or (self._unsent_ack and not self._send()):
            return False
        if self.is_awaited or aof.writer.position_epoch:  # postponed writes would be left out
            aof.writer.write_out()
        self.awaits_files &= aof.is_starting
        offset = b"%d" % (-1 if self.awaits_files else aof.writer.offset_to_acknowledge)
        synced_offset = aof.synced_offset()
        if synced_offset is None:
            self._unsent_ack = _ACK % (len(offset), offset)
        else:
            synced = b"%d" % synced_offset
            self._unsent_ack = _ACK_SYNCED % (len(offset), offset, len(synced), synced)
            self._awaits_sync = (self._awaits_sync or self.is_awaited) and synced_offset < self._stream.offset
        self.is_awaited = False
        return self._send()

    def _send(self) -> bool:
        try:
            self._unsent_ack = self._unsent_ack[self.socket.send(self._unsent_ack) :]
        except BlockingIOError:
            return False
        except OSError:  # reading will find the reason, after all that has arrived
            self._unsent_ack = b""
        return not self._unsent_ack
