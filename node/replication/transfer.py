"""Sends a snapshot to replicas.

Replicas that know the end mark (capability eof) get it streamed: `$EOF:` and 40 random bytes, the file, the
same bytes again. Other replicas need the length first (`$<length>`), so the snapshot is written to an
anonymous temporary file before it is sent. A short snapshot needs no file and is always sent with its length,
so the stream can follow it at once.

Replicas receive a streamed snapshot together, at the pace of the slowest. Any other is complete before it is
sent, so each replica has its own pace, and the next transfer can start meanwhile. A replica that reads
nothing for repl-timeout is dropped.

Source: Redis's replication protocol, "disk-less" and "disk-backed" synchronisation.
"""

import secrets
from collections.abc import Awaitable, Callable
from contextlib import closing
from typing import Protocol

import trio

from node.base.folder import PathIn
from node.config import table as directives
from node.context import NodeContext
from node.observe.python_heap import exempted
from node.persistence.background import PIECE_BYTES, Snapshot, SnapshotError
from node.persistence.file_writer import STUCK_S
from node.persistence.snapshot import Snapshots, StreamPosition
from node.persistence.spill_file import SpillFile
from node.replication.replicas import Replica
from node.resp.encode import error

SNAPSHOT_KIND = "sync"
SHORT_BYTES = 1 << 20


Read = Callable[[int, int], Awaitable[bytes]]
"""Takes an offset and a size. Raises OSError."""


class TransferDeps(Protocol):
    """What a transfer needs of the primary's side."""

    def next_to_sync(self) -> list[Replica]: ...
    def is_diskless(self, replicas: list[Replica]) -> bool: ...
    def cut(self, replicas: list[Replica]) -> StreamPosition: ...
    def finish(self, replica: Replica, starts_on_ack: bool) -> None: ...
    def start_waiting(self) -> None: ...
    def transfer_ended(self, transfer: SnapshotTransfer) -> None: ...


async def _read_head(snapshot: Snapshot) -> bytes:
    """Reads all of a short snapshot, or enough to know that it is long."""
    head = b""
    while len(head) <= SHORT_BYTES and (piece := await snapshot.read()):
        head = exempted(head + piece)
    return head


class SnapshotTransfer:
    """One snapshot for the replicas that are waiting when its turn comes and can read the same format."""

    def __init__(self, context: NodeContext, side: TransferDeps, snapshots: Snapshots) -> None:
        self._config = context.config
        self._log = context.log
        self._end_turn = context.loop.end_turn
        self._abort = context.clients.abort
        self._side = side
        self._snapshots = snapshots
        self._scope = trio.CancelScope()
        self._replicas: list[Replica] = []
        self._is_sending = False
        self.needs_snapshot = True

    def waiting(self) -> list[Replica]:
        """The replicas that have received nothing of the snapshot yet."""
        return [] if self._is_sending else self._replicas

    def remove(self, replica: Replica) -> None:
        """Forgets a disconnected replica; the last one ends the transfer."""
        if self._replicas == [replica]:
            self._scope.cancel()
        self._replicas = [each for each in self._replicas if each is not replica]

    async def run(self) -> None:
        """The task. On failure it logs the error and drops the replicas, which will reconnect."""
        try:
            with self._scope:
                await self._snapshots.idle()
                self._replicas = self._side.next_to_sync()
                if self._replicas:
                    await self._run()
            if self._scope.cancelled_caught:
                self._log.notice("RDB transfer cancelled, last replica dropped.")
        except SnapshotError as failed:
            self._fail(str(failed))
        except OSError as failed:
            self._fail(f"cannot use a temporary file in {self._config[directives.DIR]}: {failed.strerror}")
        except Exception as failed:  # noqa: BLE001  a bug costs only these replicas
            self._abort(failed, [replica.client for replica in self._replicas])
        finally:
            self._side.transfer_ended(self)

    def _fail(self, reason: str) -> None:
        self._log.warning(f"SYNC failed: {reason}")
        for replica in self.waiting():
            replica.client.send(error(b"ERR SYNC failed: " + reason.encode(errors="replace")))
        self._end_turn()
        for replica in self._replicas:
            replica.client.close()

    async def _run(self) -> None:
        is_diskless = self._side.is_diskless(self._replicas)
        target = "replicas sockets" if is_diskless else "disk"
        self._log.notice(f"Starting BGSAVE for SYNC with target: {target}")
        position = self._side.cut(self._replicas)
        content = self._snapshots.rdb(position, is_sync=True, dialect=self._replicas[0].dialect)
        is_retried = not any(each.snapshot_only or each.is_observer for each in self._replicas)
        with closing(self._snapshots.start(SNAPSHOT_KIND, content, is_retried=is_retried)) as snapshot:
            head = await _read_head(snapshot)
            if len(head) <= SHORT_BYTES:
                snapshot.close()
                sending = self._from_memory(head)
            elif is_diskless:
                sending = self._stream(head, snapshot)
            else:
                sending = self._through_file(head, snapshot)
            del head  # it is freed once it is sent
            await sending

    async def _stream(self, piece: bytes, snapshot: Snapshot) -> None:
        mark = secrets.token_hex(20).encode()
        self._is_sending = True
        piece = exempted(b"$EOF:%b\r\n%b" % (mark, piece))
        while piece:
            await self._send(self._replicas, piece)
            piece = await snapshot.read()
        await self._send(self._replicas, mark)
        self._log.notice(f"Diskless rdb transfer done, {len(self._replicas)} replicas still up.")
        self._finish(self._replicas, starts_on_ack=True)

    async def _from_memory(self, whole: bytes) -> None:
        async def read(start: int, size: int) -> bytes:
            return exempted(whole[start : start + size])

        await self._send_to_each(len(whole), read)

    async def _through_file(self, piece: bytes, snapshot: Snapshot) -> None:
        with closing(SpillFile(PathIn(self._config.folder))) as file:
            size = 0
            while piece:
                with trio.move_on_after(STUCK_S) as waiting:  # keep-alives stop the replicas from timing out
                    await file.write(size, [piece])
                if waiting.cancelled_caught:
                    raise SnapshotError(f"the disk has not responded for {STUCK_S} seconds")
                size, piece = size + len(piece), await snapshot.read()
            snapshot.close()
            self._log.notice("DB saved on disk")
            await self._send_to_each(size, file.read)

    async def _send_to_each(self, size: int, read: Read) -> None:
        self._is_sending, self.needs_snapshot = True, False
        self._side.start_waiting()
        async with trio.open_nursery() as nursery:
            for replica in self._replicas:
                nursery.start_soon(self._send_whole, replica, size, read)

    async def _send_whole(self, replica: Replica, size: int, read: Read) -> None:
        await self._send([replica], b"$%d\r\n" % size)
        try:
            for start in range(0, size, PIECE_BYTES):
                if replica.gone:
                    return
                await self._send([replica], await read(start, min(PIECE_BYTES, size - start)))
        except OSError as failed:
            self._log.warning(f"SYNC failed: cannot read the snapshot's temporary file: {failed.strerror}")
            replica.client.close()
        else:
            self._finish([replica], starts_on_ack=False)

    def _still_up(self, replicas: list[Replica]) -> list[Replica]:
        return [replica for replica in replicas if replica in self._replicas]

    async def _send(self, replicas: list[Replica], data: bytes) -> None:
        """Queues bytes for the replicas, each piece once every socket has accepted the one before."""
        for start in range(0, len(data), PIECE_BYTES):
            self._end_turn()  # usually the sockets accept it all, and nothing has to wait
            deadline_s = trio.current_time() + self._config[directives.REPL_TIMEOUT]
            for replica in self._still_up(replicas):
                if not await replica.drained(deadline_s):
                    self._log.warning(f"Disconnecting timedout replica (full sync): {replica.name}")
                    replica.client.close()
            piece = exempted(data[start : start + PIECE_BYTES])
            for replica in self._still_up(replicas):
                replica.client.send(piece)
            del piece  # before the next one waits

    def _finish(self, replicas: list[Replica], *, starts_on_ack: bool) -> None:
        """Call this before the last piece leaves, or a replica may acknowledge it too early."""
        finished = self._still_up(replicas)
        self._replicas = [each for each in self._replicas if each not in finished]
        for replica in finished:
            self._side.finish(replica, starts_on_ack)
