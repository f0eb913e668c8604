"""Keeps the stream on disk for replicas that are still receiving or loading their snapshot.

The stream piles up for as long as a full sync takes. So it moves from the shared buffer (sender.pyx) to
anonymous files in `dir`, once for all replicas. Each reads them at its own pace, until it reaches the bytes
that are still in memory. Spilled bytes count against a replica's output limit like any others.

One task does all of the I/O, in threads. Writers that outrun the disk wait for it, but never for a replica.
If the disk fails or stalls, the stream stays in memory instead.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial

import trio

from node.base.folder import PathIn
from node.context import NodeContext
from node.engine.core.blob import held_bytes
from node.engine.core.memory import counted_bytes
from node.persistence.spill_file import SpillFile
from node.replication.replicas import Replica
from node.replication.sender import SPILL_BYTES, Sender
from node.replication.stream import Stream

SEGMENT_BYTES = 64 << 20
READ_BYTES = 512 << 10
READ_BYTES_MAX = 4 << 20
# Writes wait while what the disk has yet to take exceeds both
HOLD_BYTES = 2 << 20
HOLD_SHARE = 0.01  # of the data
HOLD_POLL_S = 0.002
STALLED_S = 1.0


@dataclass(eq=False, repr=False, slots=True)
class _Segment:
    """A file with the positions from `start` to `end`."""

    file: SpillFile
    start: int
    end: int


class StreamSpill:
    """Moves the stream to disk, and from there to the replicas. `spawn` starts a task."""

    def __init__(
        self,
        context: NodeContext,
        *,
        sender: Sender,
        stream: Stream,
        spawn: Callable[[Callable[[], Awaitable[None]]], bool],
        hold_writes: Callable[[bool], None],
    ) -> None:
        self._config = context.config
        self._log = context.log
        self._clock = context.clock
        self._timers = context.timers
        self._abort = context.clients.abort
        self._sender = sender
        self._stream = stream
        self._spawn = spawn
        self._hold_writes = hold_writes
        self._segments: list[_Segment] = []
        self._draining: set[Replica] = set()  # their sockets have yet to take the last piece
        self._is_running = self._has_failed = False

    def size_bytes(self) -> int:
        """The size of the files."""
        return sum(segment.end - segment.start for segment in self._segments) if self._segments else 0

    def start_soon(self) -> None:
        """Starts the task if there may be work. Any thread that holds the node's lock may call this."""
        if not self._is_running and (self._segments or self._sender.is_spill_due):
            self._timers.at(self._clock.steady_ms, self._start)

    def retry(self) -> None:
        """Tries the disk again after an error."""
        self._has_failed = self._sender.is_spill_due = False

    def _start(self) -> None:
        self._is_running = self._is_running or self._spawn(self._run)

    def _readers(self) -> list[Replica]:
        return [replica for replica in self._sender.replicas.all if replica.may_spill]

    def _unspilled(self) -> range:
        """The positions that syncing replicas need, and that have yet to go to disk."""
        end = self._sender.in_memory.stop
        first = min((replica.position for replica in self._readers()), default=end)
        return range(end if self._has_failed else max(first, self._sender.spilled_until), end)

    async def _run(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._throttle)
            try:
                while await self._step():
                    pass
            except Exception as failed:  # noqa: BLE001  a bug costs only these replicas
                self._abort(failed, [replica.client for replica in self._readers()])
            finally:
                nursery.cancel_scope.cancel()
                self._hold_writes(False)
                self._is_running = False
                self._sender.is_spill_due = self._has_failed  # while it is set, the sender does not call

    async def _throttle(self) -> None:
        """Holds writes while the disk is behind but makes progress."""
        spilled_until, progress_s = -1, 0.0
        while self._is_running:
            if spilled_until != self._sender.spilled_until:
                spilled_until, progress_s = self._sender.spilled_until, trio.current_time()
            size = min(len(self._unspilled()), held_bytes(*self._stream.unsent_bytes()))
            is_behind = size > max(HOLD_BYTES, HOLD_SHARE * counted_bytes())
            self._hold_writes(is_behind and trio.current_time() < progress_s + STALLED_S)
            await trio.sleep(HOLD_POLL_S)

    async def _step(self) -> bool:
        """Returns False, without having waited, if there is nothing to do."""
        written = await self._write()
        has_worked = written > 0
        most_bytes = min(READ_BYTES + written, READ_BYTES_MAX)  # so that replicas gain on the writers
        for replica in self._readers():
            has_worked |= await self._send(replica, most_bytes)
        self._draining.intersection_update(self._readers())
        if self._segments and all(each.position >= self._segments[0].end for each in self._readers()):
            self._segments.pop(0).file.close()
            return True
        return has_worked

    async def _write(self) -> int:
        """Moves the oldest bytes that only syncing replicas wait for to disk; returns how many it tried."""
        if len(unspilled := self._unspilled()) < SPILL_BYTES:
            return 0
        sender, segments, start = self._sender, self._segments, unspilled.start
        parts, directory = sender.pin(start), PathIn(self._config.folder)
        if not segments or segments[-1].end != start or start - segments[-1].start >= SEGMENT_BYTES:
            segments.append(_Segment(SpillFile(directory), start, start))
        segment, size = segments[-1], sum(map(len, parts))
        try:
            await segment.file.write(start - segment.start, parts)
        except OSError as failed:
            self._has_failed = True
            self._log.warning(
                f"Can't write the replication stream to a temporary file in {directory}: {failed.strerror}. "
                "It stays in memory during this full sync, up to the replicas' output buffer limit."
            )
        else:
            sender.spilled_until = segment.end = start + size
        sender.unpin()  # not after a cancellation, which leaves the thread running
        sender.flush()  # frees the memory
        return size

    async def _send(self, replica: Replica, most_bytes: int) -> bool:
        """Sends a replica its next piece, if that is on disk and the replica is ready for it."""
        position = replica.position
        is_ready = replica.is_online and not (replica.starts_on_ack or replica.gone)
        if not is_ready or position >= self._sender.in_memory.start or replica in self._draining:
            return False
        if replica.client.output_bytes():
            self._draining.add(replica)
            replica.client.when_sent(partial(self._drained, replica))
            return False
        segment = next(each for each in self._segments if each.start <= position < each.end)
        try:
            data = await segment.file.read(position - segment.start, min(most_bytes, segment.end - position))
        except OSError as failed:
            self._log.warning(
                f"Disconnecting replica {replica.name}: can't read the replication stream "
                f"from its temporary file: {failed.strerror}"
            )
            replica.client.close()
            return True
        if replica.position == position:  # another's partial resync may have brought it back into memory
            self._sender.send_spilled(replica, data)
        return True

    def _drained(self, replica: Replica) -> None:
        self._draining.discard(replica)
        self._start()
