"""Encodes a snapshot in time slices between the clients' turns, at the pace of its reader.

Writes force keys out however slow the reader is. That output goes to a spool, and from there to disk. Only if
the disk is too slow as well do writes to pending keys wait. If it stalls meanwhile, the snapshot *gives way*:
it ends, and its creator tries again. It also does if memory runs out for what one request makes it preserve,
but fails if that keeps happening.

Beside busy clients, a snapshot gets up to a third of the time. After slow requests it catches up.
"""

import time
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple, Protocol

import trio

from node.base.folder import PathIn
from node.context import NodeContext
from node.engine.core.memory import counted_bytes
from node.engine.keyspace.snapshot import Encoder, KeySnapshot
from node.persistence.spool import Spool

PIECE_BYTES = 512 * 1024
SLICE_S = 0.001
PAUSE_S = 0.002  # at most, between two slices
PAUSE_FACTOR = 8  # a round trip takes up to so many times the server's work
SLOW_TURNS_S = 0.008  # of CPU time between two slices; ordinary requests take less, however many
SLOW_REQUEST_S = 0.0002  # on average, in turns that take longer than PAUSE_S
CATCH_UP_S_MAX = 0.25
POLL_S = 0.005  # for keys that writes have forced out, while the walk stands still
READ_AHEAD_BYTES = 1 << 20
SPILL_BYTES = 3 << 20
# Writes wait while the buffers exceed both
FULL_BYTES = 8 << 20
FULL_SHARE = 0.02  # of the data
FULL_TIMEOUT_S = 10
PATIENCE_S = 0.5  # with a stalled disk, while writes wait
POLL_S_MAX = 0.05  # the rest of a longer wait is not the disk's fault

_KEYS, _ASIDE = 1, 2  # lanes of the spool


class SnapshotError(Exception):
    """The snapshot is incomplete; the message says why."""


class GaveWayError(SnapshotError):
    """It ended so that clients need not wait for the disk, or for lack of memory. Nothing has failed."""


class Trailer(Protocol):
    """Sees all bytes in their final order, and adds the last ones."""

    def summed(self, piece: bytes) -> bytes: ...
    def end(self) -> bytes: ...


class Content(NamedTuple):
    """What a snapshot consists of. It must be started before any command runs.

    `head` and `tail` come before and after the keys of `slots` (None: all). They are read later, and must
    still give the state of now.
    """

    head: Iterator[bytes]
    encoder: Encoder
    tail: Iterator[bytes]
    slots: Iterable[int] | None = None
    trailer: Trailer | None = None


def _owed_s(requests: int, away_s: float, cpu_s: float, turns_s: float) -> float:
    """How long a snapshot may catch up after a pause of `away_s`, in which clients were served."""
    if requests <= 0:
        return 0
    if cpu_s > SLOW_TURNS_S:
        return away_s / 2
    busy_s = min(cpu_s, turns_s)  # without the thread that writes the file
    return busy_s / 2 - SLICE_S if busy_s > max(PAUSE_S, requests * SLOW_REQUEST_S) else 0


class Snapshot:
    """A running snapshot. Its creator reads it, and must `close` it."""

    def __init__(
        self,
        context: NodeContext,
        *,
        content: Content,
        keys: KeySnapshot,
        key_delay_us: Callable[[], int],
        patience_s: float,
        fails_without_memory: bool,
        is_awaited: Callable[[], bool],
        on_progress: Callable[[], None],
        on_close: Callable[[Snapshot], None],
    ) -> None:
        self._stats = context.stats
        self._errors = context.errors
        self._log = context.log
        self._loop = context.loop
        self._patience_s = patience_s
        self._fails_without_memory = fails_without_memory
        self._is_awaited = is_awaited
        self._head: Iterator[bytes] | None = content.head
        self._tail: Iterator[bytes] | None = content.tail
        self._trailer = content.trailer
        self._keys = keys
        self._key_delay_us = key_delay_us
        self._on_progress = on_progress
        self._on_close = on_close
        self._directory = PathIn(context.config.folder)
        self._spool = Spool(self._directory, SPILL_BYTES)
        self._full_bytes = keys.room_bytes = max(FULL_BYTES, int(FULL_SHARE * counted_bytes()))
        keys.shadow_bytes_max = max(keys.shadow_bytes_max, self._full_bytes)
        self._scope = trio.CancelScope()
        self._reader = trio.lowlevel.ParkingLot()
        self._writer = trio.lowlevel.ParkingLot()
        self._failure = ""
        self._is_closed = False
        self._keys_due = 0.0
        self._served = context.stats.commands_processed, context.stats.turns_ns  # at the last pause
        self.started_s = self._delayed_s = time.monotonic()
        self.key_count = keys.key_count
        self.is_encoded = self.gave_way = self.lacked_memory = False
        self.peak_bytes = 0
        self.reader_bytes = 0  # what the reader still holds: the last piece, unless it keeps count

    @property
    def keys_done(self) -> int:
        return self._keys.keys_done

    @property
    def buffered_bytes(self) -> int:
        """The output that waits in memory; `peak_bytes` is the most so far."""
        return self._spool.memory_bytes + self._keys.memory_bytes + self.reader_bytes

    async def read(self) -> bytes:
        """The next bytes, or b"" at the end. Raises SnapshotError, also after `close`."""
        await trio.lowlevel.checkpoint_if_cancelled()
        while not self._spool.readable_bytes and self._tail is not None:
            await self._reader.park()
        piece = b""
        try:
            if self._spool.readable_bytes:
                piece = await self._spool.read()
        except OSError as error:
            self._stop(f"cannot read the snapshot's temporary file: {error.strerror}")
        if self._failure:
            raise (GaveWayError if self.gave_way else SnapshotError)(self._failure)
        self._writer.unpark()
        self.reader_bytes = len(piece)
        if self._trailer is None:
            return piece
        if piece:
            return self._trailer.summed(piece)
        trailer, self._trailer = self._trailer, None
        return trailer.end()

    def hurry(self) -> None:
        """Takes the next step without waiting for the reader."""
        self._writer.unpark()

    def close(self) -> None:
        """Cancels what is left, and lets the next snapshot start."""
        if not self._is_closed:
            self._is_closed = True
            self._stop("the snapshot was cancelled")
            self._on_close(self)

    def _stop(self, reason: str) -> None:
        self._failure = self._failure or reason
        self._head = self._tail = None
        self._scope.cancel()
        self._keys.cancel()
        self._spool.close()
        self._reader.unpark()
        self._on_progress()

    async def run(self) -> None:
        """Encodes the snapshot. Returns when it is closed or has failed, and no key is pending."""
        with self._scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._spill)
                try:
                    await self._encode()
                except GaveWayError as reason:
                    self._log.warning(f"The snapshot gives way to clients: {reason}")
                    self.gave_way = True
                    self._stop(str(reason))
                except (SnapshotError, OSError) as error:
                    self._stop(str(error))
                except Exception as error:  # noqa: BLE001  a bug costs only this snapshot
                    self._errors.report(error)
                    self._stop("internal error")
        while self._keys.goes_on:
            self._keys.step(SLICE_S, PIECE_BYTES)
            await trio.lowlevel.checkpoint()

    async def _spill(self) -> None:
        try:
            await self._spool.spill()
        except OSError as error:
            self._stop(f"cannot buffer the snapshot in {self._directory}: {error.strerror}")

    async def _encode(self) -> None:
        stalled_s = awaited_s = owed_s = 0.0
        while self._tail is not None:
            has_worked = self._work()
            if has_worked and owed_s:
                await self._catch_up(min(owed_s, CATCH_UP_S_MAX))
            memory_bytes, requests = self._spool.memory_bytes, self._stats.commands_processed
            since_s, since_cpu_s, turns_ns = trio.current_time(), time.process_time(), self._stats.turns_ns
            await (self._serve_clients() if has_worked else self._wait_for_reader(POLL_S))
            away_s = trio.current_time() - since_s
            cpu_s, turns_s = time.process_time() - since_cpu_s, (self._stats.turns_ns - turns_ns) / 1e9
            owed_s = _owed_s(self._stats.commands_processed - requests, away_s, min(away_s, cpu_s), turns_s)
            if self._has_room() or self._spool.memory_bytes < memory_bytes:
                stalled_s = awaited_s = 0.0
                continue
            stalled_s += min(away_s, POLL_S_MAX)
            awaited_s += min(away_s, POLL_S_MAX) if self._is_awaited() else 0
            if stalled_s > FULL_TIMEOUT_S or awaited_s > self._patience_s:
                raise GaveWayError(f"the disk has taken nothing for {stalled_s:.1f} seconds")

    def _has_room(self) -> bool:
        return self._spool.memory_bytes < self._full_bytes // 2  # the rest is for small writes

    def _work(self) -> bool:
        if not self._keys.has_memory():
            self.lacked_memory = True
            error = SnapshotError if self._fails_without_memory else GaveWayError
            raise error("there is no memory for the old values of the keys that requests change")
        has_worked = self._has_room() and self._step()
        self._collect_keys()
        return has_worked

    async def _wait_for_reader(self, seconds: float) -> bool:
        with trio.move_on_after(seconds) as waiting:
            await self._writer.park()
        return not waiting.cancelled_caught

    async def _catch_up(self, seconds: float) -> None:
        """Works without serving clients, as long as the reader keeps up."""
        end_s = time.monotonic() + seconds
        with self._loop.holding_clients():
            while self._tail is not None and time.monotonic() < end_s:
                if self._work():
                    await trio.lowlevel.checkpoint()
                elif not await self._wait_for_reader(seconds / 4):
                    return

    async def _serve_clients(self) -> None:
        """Pauses for longer the busier the clients are.

        Merely yielding would give a client that waits for each reply one request per slice.
        """
        stats, (requests, turns_ns) = self._stats, self._served
        self._served = stats.commands_processed, stats.turns_ns
        busy_s = (stats.turns_ns - turns_ns) / 1e9 if stats.commands_processed > requests else 0
        await trio.sleep(min(max(PAUSE_FACTOR * busy_s, 0), PAUSE_S))

    def _step(self) -> bool:
        """Works for one slice; False if there is nothing to do now."""
        keys, keys_max = self._keys, self._keys_allowed()
        if keys.is_urgent:
            keys.step(SLICE_S / 2, PIECE_BYTES // 2, 0)  # writes add their own work to these turns
        elif self._spool.readable_bytes >= READ_AHEAD_BYTES:
            return False
        elif self._head is not None:
            self._head = self._copy_some(self._head)
        elif not keys_max:
            return False
        elif keys.goes_on:
            keys.step(SLICE_S, PIECE_BYTES, keys_max)
        elif not keys.is_exact:
            raise SnapshotError("internal error: a key changed before the snapshot had saved it")
        elif self._tail is not None:
            self._tail = self._copy_some(self._tail)
            self.is_encoded = self._tail is None
        return True

    def _keys_allowed(self) -> int:
        """How many keys rdb-key-save-delay lets the walk write now; -1: any number."""
        delay_us, now_s = self._key_delay_us(), time.monotonic()
        passed_us, self._delayed_s = (now_s - self._delayed_s) * 1e6, now_s
        if not delay_us:
            self._keys_due = self.keys_done
            return -1
        self._keys_due += passed_us / delay_us if delay_us > 0 else passed_us * -delay_us
        return -1 if self._keys_due >= self.key_count else max(int(self._keys_due) - self.keys_done, 0)

    def _copy_some(self, records: Iterator[bytes]) -> Iterator[bytes] | None:
        """Spools records for one slice. Returns the rest, or None at their end."""
        end_s = time.monotonic() + SLICE_S
        for piece in records:
            self._spool.append(piece)
            if self._spool.readable_bytes >= READ_AHEAD_BYTES or time.monotonic() >= end_s:
                return records
        return None

    def _collect_keys(self) -> None:
        """Spools what the walk and the writes have encoded."""
        spool = self._spool
        data, value_end, aside = self._keys.take()
        if value_end >= 0:
            spool.append(data[:value_end], _KEYS)
            spool.promote(_ASIDE)
            data = data[value_end:]
        spool.append(data, _KEYS)
        spool.append(aside, _ASIDE)
        if self._head is None:
            spool.promote(_KEYS)
        self.peak_bytes = max(self.peak_bytes, self.buffered_bytes)
        self._keys.room_bytes = self._full_bytes - spool.memory_bytes
        if spool.readable_bytes or self._tail is None:
            self._reader.unpark()
        self._on_progress()
