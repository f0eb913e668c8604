"""Writes snapshots to files in a thread, so that clients never wait for the disk.

A task passes the snapshot's pieces to the thread. That writes and syncs a temporary file, and then *installs*
it under its final name. If anything fails, or the job is cancelled first, it removes the file instead.

Nothing can interrupt a thread whose disk is stuck. Its job fails without it, and no other job starts in its
directory until the thread has returned.
"""

import errno
import os
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from queue import Empty, SimpleQueue

import trio

from node.base.folder import PathIn
from node.persistence import files
from node.persistence.background import GaveWayError, Snapshot, SnapshotError

QUEUE_BYTES = 2 << 20
STUCK_S = 60
"""How long one write or sync may take, plus a second for each megabyte that has not been synced."""
BLOCKING_WAIT_S = 10  # for a thread, where the server cannot go on without it


class FileJob:
    """One snapshot on its way to a file. Its creator runs `write`, and must `close` it."""

    def __init__(
        self, snapshot: Snapshot, path: PathIn, install: Callable[[], None], *, incremental_fsync: bool
    ) -> None:
        self.snapshot = snapshot
        self.is_closed = False
        self.is_stuck = False
        self.gave_way = False  # and the disk responds again
        self.installing = threading.Lock()
        self.thread = threading.Thread(target=self._work, name="snapshot file", daemon=True)
        self.path = path
        self._install = install
        self._incremental_fsync = incremental_fsync
        self._token = trio.lowlevel.current_trio_token()
        self._scope = trio.CancelScope()
        self._progress = trio.lowlevel.ParkingLot()
        self._queue: SimpleQueue[memoryview | None] = SimpleQueue()
        self._unwritten: deque[memoryview] = deque()
        self._unsynced_bytes = 0
        self._failure = ""

    async def write(self) -> str:
        """Returns "" once the file is installed, or else the reason. Returns early if the job is closed."""
        with self._scope:  # cancelled when the thread ends
            await trio.lowlevel.checkpoint_if_cancelled()
            try:
                self.thread.start()
            except RuntimeError as refused:
                return str(refused)
            try:
                await self._hand_over_all()
                while True:
                    await self._wait_for_thread()
            except SnapshotError as error:
                self.gave_way = isinstance(error, GaveWayError)
                return str(error)
        return self._failure

    def close(self) -> None:
        """Ends the snapshot. The file is discarded, unless its installation has begun."""
        self.is_closed = True
        self._scope.cancel()
        self._unwritten.clear()
        with suppress(Empty):
            while True:
                self._queue.get_nowait()
        self._queue.put(None)
        self.snapshot.close()

    async def _hand_over_all(self) -> None:
        try:
            while self._hand_over(await self.snapshot.read()):
                while self.snapshot.reader_bytes >= QUEUE_BYTES:
                    await self._wait_for_thread()
        except GaveWayError:
            while self._unwritten:  # an earlier attempt would meet the same stall
                await self._wait_for_thread()
            raise

    def _hand_over(self, piece: bytes) -> bool:
        """Queues a piece for the thread; False at the end."""
        if not piece:
            self._queue.put(None)
        else:
            self._unwritten.append(memoryview(piece))
            self._queue.put(self._unwritten[-1])
            self._unsynced_bytes += 0 if self._incremental_fsync else len(piece)
        self.snapshot.reader_bytes = sum(map(len, self._unwritten))
        return bool(piece)

    def _written(self) -> None:
        if not self.is_closed:
            with self._unwritten.popleft() as piece:
                self.snapshot.reader_bytes -= len(piece)
            self._progress.unpark()

    async def _wait_for_thread(self) -> None:
        limit_s = STUCK_S + (self._unsynced_bytes >> 20)
        for _ in range(limit_s):  # a pause of the whole process counts as one second
            with trio.move_on_after(1):
                await self._progress.park()
                return
        self.is_stuck = True
        raise SnapshotError(f"the disk has not responded for {limit_s} seconds")

    # In the thread

    def _work(self) -> None:
        try:
            files.write(self.path, self._pieces(), incremental_fsync=self._incremental_fsync)
            with self.installing:
                self._check_open()
                self._install()
        except Exception as error:  # noqa: BLE001  `write` reports it
            self._failure = files.reason_of(error)
            with suppress(OSError):
                os.unlink(self.path)
        self._call_soon(self._scope.cancel)

    def _pieces(self) -> Iterator[memoryview]:
        while (piece := self._queue.get()) is not None:
            yield piece
            self._call_soon(self._written)
        self._check_open()

    def _check_open(self) -> None:
        if self.is_closed:
            raise SnapshotError("the snapshot was cancelled")

    def _call_soon(self, function: Callable[[], None]) -> None:
        with suppress(trio.RunFinishedError):  # the node is exiting
            self._token.run_sync_soon(function)


class FileWriter:
    """The jobs for one file: the `current` one, and closed ones whose threads may still run."""

    def __init__(self) -> None:
        self.current: FileJob | None = None
        self._closed: list[FileJob] = []

    def settle(self, directory: str) -> None:
        """Waits for an installation that was too late to cancel, since it must not overtake a newer one.

        Raises OSError if the disk of `directory` is stuck.
        """
        self._closed = [job for job in self._closed if job.thread.is_alive()]
        for job in self._closed:
            if os.path.dirname(job.path) != directory:
                continue
            job.is_stuck = job.is_stuck or not job.installing.acquire(timeout=BLOCKING_WAIT_S)
            if job.is_stuck:
                raise OSError(errno.EIO, "the disk has not responded since the last attempt")
            job.installing.release()

    def close_current(self) -> None:
        job, self.current = self.current, None
        if job is not None:
            self._closed.append(job)
            job.close()

    def close(self) -> None:
        """At exit: gives the threads time to remove their files."""
        self.close_current()
        end_s = time.monotonic() + BLOCKING_WAIT_S
        for job in self._closed:
            if job.thread.is_alive() and not job.is_stuck:
                job.thread.join(max(0.0, end_s - time.monotonic()))
