"""Sends a snapshot from a forked child to replicas.

Replicas that know the end mark (capability eof) get it streamed: `$EOF:` and 40 random bytes, the file, the
same bytes again. They all receive it together, at the pace of the slowest; a replica that reads nothing for
repl-timeout is dropped. Other replicas need the length first (`$<length>`), so the snapshot is written to an
anonymous temporary file before it is sent.

Source: Redis's replication protocol, "disk-less" and "disk-backed" synchronisation.
"""

from __future__ import annotations

import secrets
import tempfile
from collections.abc import Callable
from typing import IO, Protocol

import trio

from node.client.client import Client
from node.observe.log import Log
from node.persistence.snapshot import PIECE_BYTES, SnapshotChild, SnapshotError, Snapshots, StreamPosition
from node.replication.replicas import Replica


class TransferDeps(Protocol):
    """What a transfer needs of the primary's side."""

    def alike(self, waiting: list[Replica]) -> list[Replica]: ...
    def cut(self, replicas: list[Replica]) -> StreamPosition: ...
    def finish(self, replica: Replica, starts_on_ack: bool) -> None: ...
    def transfer_ended(self) -> None: ...
    def stall_timeout_s(self) -> float: ...
    def abort(self, error: Exception, clients: list[Client], /) -> None: ...


class SnapshotTransfer:
    """One snapshot for the replicas that were waiting when it started and can read the same format."""

    def __init__(
        self,
        side: TransferDeps,
        *,
        snapshots: Snapshots,
        log: Log,
        end_turn: Callable[[], None],
        replicas: list[Replica],
        directory: str | None,
    ) -> None:
        """`directory` is where the temporary file goes, or None to stream the snapshot."""
        self._side = side
        self._snapshots = snapshots
        self._log = log
        self._end_turn = end_turn
        self._replicas = replicas
        self._directory = directory
        self._gathering = directory is not None

    def spooling(self) -> list[Replica]:
        """The replicas that receive nothing yet, because the temporary file is still being written."""
        return self._left() if self._gathering else []

    def _left(self) -> list[Replica]:
        return [replica for replica in self._replicas if not replica.gone]

    async def run(self) -> None:
        """The task. On failure it logs the error and drops the replicas, which will reconnect."""
        try:
            await self._run()
        except (SnapshotError, OSError) as failed:
            self._log.warning(f"SYNC failed. BGSAVE child returned an error: {failed}")
            for replica in self._left():
                replica.client.close()
        except Exception as failed:  # noqa: BLE001  a bug costs only these replicas
            self._side.abort(failed, [replica.client for replica in self._left()])
        finally:
            self._side.transfer_ended()

    async def _run(self) -> None:
        self._replicas = self._side.alike(self._left())  # the others wait for the next transfer
        if not self._replicas:
            return
        directory = self._directory
        target = "replicas sockets" if directory is None else "disk"
        self._log.notice(f"Starting BGSAVE for SYNC with target: {target}")
        child = self._snapshots.fork(self._side.cut(self._replicas), self._replicas[0].dialect)
        self._log.notice(f"Background RDB transfer started by pid {child.pid}")
        ended = False
        try:
            if directory is None:
                ended = await self._to_sockets(child)
            else:
                with tempfile.TemporaryFile(prefix="shoal-sync-", dir=directory) as file:
                    ended = await self._to_file(child, file)
                    await self._from_file(file)
        finally:
            if not ended:
                await child.kill()

    async def _to_sockets(self, child: SnapshotChild) -> bool:
        """Streams the snapshot to the replicas. Returns whether the child has ended by itself."""
        mark = secrets.token_hex(20).encode()
        await self._send(b"$EOF:%b\r\n" % mark)
        while piece := await child.read():
            await self._send(piece)
            if not self._left():
                self._log.notice("Diskless rdb transfer, last replica dropped, killing fork child.")
                return False
        await child.finish()
        await self._send(mark)
        self._log.notice(
            f"Diskless rdb transfer, done reading from pipe, {len(self._left())} replicas still up."
        )
        for replica in self._left():
            self._side.finish(replica, starts_on_ack=True)
        return True

    async def _to_file(self, child: SnapshotChild, file: IO[bytes]) -> bool:
        while piece := await child.read():
            await trio.to_thread.run_sync(file.write, piece)
            if not self._left():
                return False
        await child.finish()
        self._log.notice("DB saved on disk")
        return True

    async def _from_file(self, file: IO[bytes]) -> None:
        if not self._left():
            return
        self._gathering = False
        size = file.tell()
        file.seek(0)
        await self._send(b"$%d\r\n" % size)
        while self._left() and (piece := file.read(PIECE_BYTES)):
            await self._send(piece)
        for replica in self._left():
            self._side.finish(replica, starts_on_ack=False)

    async def _send(self, data: bytes) -> None:
        """Sends the next bytes to all replicas and waits until every socket has accepted them."""
        for replica in self._left():
            replica.client.send(data)
        self._end_turn()  # usually the sockets accept it all, and nothing has to wait
        for replica in self._left():
            if not await replica.drained(self._side.stall_timeout_s()):
                self._log.warning(f"Disconnecting timedout replica (full sync): {replica.name}")
                replica.client.close()
        await trio.lowlevel.checkpoint()
