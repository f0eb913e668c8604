"""Makes the snapshots that exports start with: inline if there are few keys, else in a forked child."""

from __future__ import annotations

import mmap
import struct
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager

import trio

from gossip.slots import SlotSet
from node.base.platform import unshared_bytes
from node.context import NodeContext
from node.dataset.database import count_in_slots
from node.formats.rdb.primitives import RdbDialect
from node.persistence.snapshot import SnapshotChild, SnapshotError, Snapshots
from node.slot_migration.export import Export, MigrationFailed
from node.slot_migration.feed import ChangeFeed, SupportedCommands
from node.slot_migration.peers import Peers
from node.slot_migration.snapshot import snapshot

INLINE_KEYS_MAX = 10_000
INLINE_BYTES_MAX = 4 << 20
INLINE_BUDGET_S = 0.005
FORK_WAIT_S = 0.05
_COW = struct.Struct("<Q")

Fork = Callable[[Iterator[bytes]], SnapshotChild]


class ForkedSnapshot:
    """A child that writes the snapshot. `cow_bytes` is its copy-on-write cost, once it has ended."""

    def __init__(self, fork: Fork, pieces: Iterator[bytes]) -> None:
        """Forks the child. Raises OSError."""
        self._shared = mmap.mmap(-1, _COW.size)  # shared with the child, whose pipe carries only the keys
        self.child = fork(self._with_cow_report(pieces))

    def _with_cow_report(self, pieces: Iterator[bytes]) -> Iterator[bytes]:
        yield from pieces
        _COW.pack_into(self._shared, 0, unshared_bytes())

    @property
    def cow_bytes(self) -> int:
        return int(_COW.unpack_from(self._shared)[0])


class SnapshotChunks:
    """A snapshot in pieces: a single inline piece, or a child's output. See export.Snapshot."""

    def __init__(self, key_count: int, in_memory: bytes | None, forked: ForkedSnapshot | None) -> None:
        self.key_count = key_count
        self.cow_bytes = 0
        self._in_memory = in_memory
        self._forked = forked

    async def next(self) -> bytes:
        """The next piece, an empty one at the end. Raises MigrationFailed."""
        in_memory, self._in_memory = self._in_memory, None
        if in_memory or self._forked is None:
            return in_memory or b""
        piece = await self._forked.child.read()
        if not piece:
            forked, self._forked = self._forked, None
            try:
                await forked.child.finish()
            except SnapshotError as failed:
                raise MigrationFailed(f"Failed to perform snapshot: {failed}") from None
            self.cow_bytes = forked.cow_bytes
        return piece

    async def aclose(self) -> None:
        if self._forked is not None:
            await self._forked.child.kill()


class Snapshotter:
    """Makes the snapshots of exports, one at a time."""

    def __init__(self, context: NodeContext, *, feed: ChangeFeed, peers: Peers, snapshots: Snapshots) -> None:
        self._log = context.log
        self._databases = context.databases
        self._feed = feed
        self._peers = peers
        self._snapshots = snapshots
        self._one = trio.Lock()
        self.has_child = False

    @asynccontextmanager
    async def snapshot(self, export: Export) -> AsyncIterator[SnapshotChunks]:
        """A snapshot of the keys as of now; later changes go to `export.feed`."""
        slots = export.job.slots
        unsharded = next((db for db in self._databases if db.is_unsharded and db.only_slot in slots), None)
        if unsharded is not None and await self._peers.lacks_unsharded(export.job.target):
            raise MigrationFailed(
                f"Slot {unsharded.only_slot} holds the unsharded database {unsharded.index}, "
                "and the target does not run with cluster-unsharded-databases"
            )
        reader = await self._peers.reader(export.job.target)
        names = await self._peers.known_commands(export.job.target)
        async with self._one:
            in_memory = forked = None
            if count_in_slots(self._databases, slots) <= INLINE_KEYS_MAX:
                in_memory = self._in_line(slots, reader)
            if in_memory is None:
                while not self._snapshots.may_fork:
                    await trio.sleep(FORK_WAIT_S)
                forked = self._in_child(export, reader)
            self._feed.begin(
                slots, export.feed, reader, SupportedCommands(names, export.lacks) if names else None
            )
            pieces = SnapshotChunks(count_in_slots(self._databases, slots), in_memory, forked)
            self.has_child = forked is not None
            try:
                yield pieces
                export.job.cow_bytes = pieces.cow_bytes
            finally:
                self.has_child = False
                await pieces.aclose()

    def _in_line(self, slots: SlotSet, dialect: RdbDialect) -> bytes | None:
        """The whole snapshot, None when it takes too long."""
        end_s = time.thread_time() + INLINE_BUDGET_S
        pieces, size = [], 0
        for piece in snapshot(self._databases, slots, dialect):
            pieces.append(piece)
            size += len(piece)
            if size > INLINE_BYTES_MAX or time.thread_time() > end_s:
                return None
        return b"".join(pieces)

    def _in_child(self, export: Export, dialect: RdbDialect) -> ForkedSnapshot:
        try:
            forked = ForkedSnapshot(
                self._snapshots.fork_writer, snapshot(self._databases, export.job.slots, dialect)
            )
        except OSError as failed:
            raise MigrationFailed(f"Failed to start snapshot: {failed.strerror}") from None
        self._log.notice(f"Started child process {forked.child.pid} for slot migration {export.job.label}")
        return forked
