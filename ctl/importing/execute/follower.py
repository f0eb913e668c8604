"""Replicates from one source: its snapshot, then its stream.

One task reads the link as fast as the source sends, the snapshot into a temporary file and the stream into
memory, so that the source never waits for us. A broken link is continued by a partial resync. Another task
applies the stream.

A stale key (see `ctl.importing.execute.apply`) is read from the source in one transaction with the source's
replication offset. The stream is applied up to exactly that offset, still skipping the key's commands, and
then the value is stored. So the value has every earlier write, and gets every later one once.
"""

from __future__ import annotations

import tempfile
import time
from collections import defaultdict, deque
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack
from functools import partial

import trio

from ctl.backup.execute.keys import find_keys
from ctl.backup.execute.restore.compaction_rules import is_series
from ctl.backup.execute.restore.load import BATCH_KEYS, KeyLoader, RdbFeeder
from ctl.backup.execute.take import TransferMeter
from ctl.backup.plan.restore import RestoreResult
from ctl.errors import CtlError
from ctl.execute.fleet import Fleet
from ctl.execute.gather import refused
from ctl.execute.rdb import READ_BYTES, Entry
from ctl.execute.replication_link import (
    ReplicationPosition,
    SyncRefusedError,
    continue_link,
    link_errors,
    open_link,
    read_stream,
)
from ctl.execute.slots.slot_move import Command
from ctl.importing.execute.apply import ApplyContext, SourceDatabase, StreamApplier
from ctl.importing.execute.run import ImportOptions, knows_deadlines
from ctl.importing.execute.target import CHANGING, LiveLoader, ResyncError, delete_keys
from ctl.plan.engines import SHOAL_AS_REPLICA
from ctl.snapshot import Address, parse_info
from ctl.text import name_of
from gossip.slots import key_slot
from node.resp.client import BufferedStream, LinkError, Reply, ReplyError, TimedOut

STREAM_BYTES_MAX = 1 << 30
CHUNK_BYTES = 256 * 1024
GATHER_S = 0.01
"""How long commands collect once all are applied. Longer pipelines cost much less per command."""


class SourceFollower(AsyncExitStack):
    """Replicates from one source.

    `received` and `settled` are offsets in the stream: the cluster has all writes up to `settled`.
    """

    def __init__(
        self, fleet: Fleet, node: Address, order: ImportOptions, into: ApplyContext, *, is_clustered: bool
    ) -> None:
        super().__init__()
        self.node = node
        target = (into.target.fleet, into.target.owner(0))
        self.applier = StreamApplier(into, partial(find_keys, target=target, source=(fleet, node)))
        self.has_snapshot = trio.Event()
        self.may_reconnect = True
        self.received = self.settled = self._applied = 0
        self._fleet = fleet
        self._order = order
        self._into = into
        self._is_clustered = is_clustered
        self._replication_id = ""
        self._knows_deadlines: bool | None = None
        self._spool = self.enter_context(tempfile.TemporaryFile(prefix="shoal-import-"))  # noqa: SIM115
        self._waiting: deque[bytes] = deque()
        self._passing = trio.Semaphore(1)
        self._more = trio.Event()

    # Reading

    async def read(self, meter: TransferMeter) -> None:
        """Reads until cancelled. Raises CtlError."""
        with link_errors(self.node, ""):
            timeout_s = self._order.timeout_s
            link = await open_link(
                self._fleet, self.node, timeout_s=timeout_s, snapshot_only=False, version=SHOAL_AS_REPLICA
            )
            self.push_async_callback(link.aclose)
            self._replication_id = link.position.replication_id
            self.received = self.settled = self._applied = link.position.offset
            await link.begin()
            async for piece in link.snapshot():
                await trio.to_thread.run_sync(self._spool.write, piece)
                meter.add(len(piece))
            self.has_snapshot.set()
            stream = link.stream
            while True:
                try:
                    await read_stream(
                        stream,
                        self._receive,
                        lambda: self.settled,
                        timeout_s=timeout_s,
                        gather_s=GATHER_S / 5,
                    )
                except LinkError:
                    if not self.may_reconnect:
                        raise
                await stream.aclose()
                await trio.sleep(GATHER_S)
                stream = await self._reconnect()

    async def _receive(self, data: bytes) -> None:
        self.received += len(data)
        self._waiting.append(data)
        self._more.set()
        if self.received - self._applied > STREAM_BYTES_MAX:
            raise CtlError(
                f"{self.node} receives writes faster than the cluster can apply them",
                "Try again when the source is less busy.",
            )

    async def _reconnect(self) -> BufferedStream:
        position = ReplicationPosition(self._replication_id, self.received)
        try:
            link = await continue_link(
                self._fleet, self.node, position, timeout_s=self._order.timeout_s, version=SHOAL_AS_REPLICA
            )
        except (SyncRefusedError, TimedOut) as error:
            raise ResyncError(
                f"lost the connection to {self.node}, and its backlog lacks the writes since then"
            ) from error
        self.push_async_callback(link.aclose)
        self._replication_id = link.position.replication_id
        return link.stream

    # Applying

    async def load(self, loader: KeyLoader) -> None:
        """Loads the snapshot into the cluster."""
        reading = RdbFeeder(loader, self._into.functions, self._into.databases)
        with link_errors(self.node, ""):
            await reading.feed(self._spool_pieces())
        self._spool.close()
        self.applier.select(reading.cutter.stream_db)

    async def _spool_pieces(self) -> AsyncIterator[bytes]:
        self._spool.seek(0)
        while piece := await trio.to_thread.run_sync(self._spool.read, READ_BYTES):
            yield piece

    async def apply(self) -> None:
        """Applies the stream in passes, until cancelled. Raises CtlError, LinkError."""
        while True:
            await self.next_pass()
            await trio.sleep(GATHER_S)

    async def next_pass(self) -> None:
        """Applies what has been received, and copies the keys that are stale by then."""
        async with self._passing:
            await self._run_pass()

    async def finish(self) -> None:
        """Waits for the current pass, and prevents further ones."""
        await self._passing.acquire()

    async def _run_pass(self) -> None:
        goal = self.received
        await self._apply_until(goal)
        for db, database in list(self.applier.databases.items()):
            keys = list(database.stale)
            for at in range(0, len(keys), BATCH_KEYS):
                await self._refresh(db, database, keys[at : at + BATCH_KEYS])
        self.settled = goal

    async def _apply_until(self, offset: int) -> None:
        while self._applied < offset:
            while not self._waiting:
                self._more = trio.Event()
                await self._more.wait()
            pieces, left = [], min(offset - self._applied, CHUNK_BYTES)
            while left and self._waiting:
                piece = self._waiting.popleft()
                if len(piece) > left:
                    self._waiting.appendleft(piece[left:])
                pieces.append(piece[:left])
                left -= len(pieces[-1])
            data = b"".join(pieces)
            await self.applier.feed(data)
            self._applied += len(data)

    # Stale keys

    async def _refresh(self, db: int, database: SourceDatabase, keys: Sequence[bytes]) -> None:
        into, outcome = self._into, self._into.outcome
        for offset, entries in sorted((await self._fetch(db, database.goal, keys)).items()):
            if offset < self._applied:
                raise ResyncError(f"the replication offset of {self.node} has gone back")
            await self._require_no_rules(db, [entry.key for entry in entries if is_series(entry.payload)])
            await self._apply_until(offset)
            names = [entry.key for entry in entries]
            for key in names:
                outcome.forget_refusal(database.goal, key)
            await delete_keys(into.target, database.goal, [k for k in names if k not in database.own_keys])
            result = RestoreResult(refused=outcome.refused, refused_in=outcome.refused_in)
            loader = LiveLoader(into.target, into.journal, self._order.into.existing, result)
            await loader.run(partial(loader.add, [entry for entry in entries if entry.payload]))
            for key in set(result.conflicts).difference(outcome.conflicts):
                outcome.conflict(key)
            database.stale.difference_update(names)

    async def _require_no_rules(self, db: int, series: Sequence[bytes]) -> None:
        """A compaction rule writes to a key that no command names, and Redis's DUMP leaves rules out."""
        for key in series if b"ts.info" in self._into.table else ():
            [info] = await self._fleet.pipeline(self.node, [("TS.INFO", key)], db=db)
            pairs = zip(info[::2], info[1::2], strict=True) if isinstance(info, list) else ()
            if any(value for name, value in pairs if name in (b"rules", b"sourceKey")):
                raise ResyncError(f"{name_of(key)!r} has a compaction rule, so it cannot be copied by itself")

    async def _fetch(self, db: int, goal: int, keys: Sequence[bytes]) -> dict[int, list[Entry]]:
        """The keys' values, by the offset at which they were read. A missing key has no payload."""
        if self._knows_deadlines is None:
            self._knows_deadlines = await knows_deadlines(await self._fleet.client(self.node))
        reads = ("DUMP", "PEXPIRETIME" if self._knows_deadlines else "PTTL")
        groups: dict[int, list[bytes]] = defaultdict(list)
        for key in keys:
            groups[key_slot(key) if self._is_clustered else 0].append(key)
        commands: list[Command] = []
        for group in groups.values():
            commands += [("MULTI",), *((name, key) for key in group for name in reads)]
            commands += [("INFO", "replication"), ("EXEC",)]
        replies = await self._fleet.pipeline(self.node, commands, db=db, timeout_s=self._order.timeout_s)
        now_ms = 0 if self._knows_deadlines else round(time.time() * 1000)
        results = [self._checked(reply) for reply in self._checked(replies) if isinstance(reply, list)]
        found: dict[int, list[Entry]] = defaultdict(list)
        for group, (*values, info) in zip(groups.values(), results, strict=True):
            assert isinstance(info, bytes), info
            entries = found[int(parse_info(info.decode())["master_repl_offset"])]
            for key, payload, time_ms in zip(group, values[::2], values[1::2], strict=True):
                assert isinstance(time_ms, int), time_ms
                body = payload if isinstance(payload, bytes) and time_ms >= -1 else b""
                entries.append(Entry(key, body, now_ms + time_ms if time_ms >= 0 else None, None, None, goal))
        return found

    def _checked(self, replies: list[Reply]) -> list[Reply]:
        for reply in replies:
            if isinstance(reply, ReplyError):
                if reply.code in CHANGING:
                    raise ResyncError(f"the source is changing: {self.node} answered {reply.text}")
                raise refused(self.node, "to let ctl read a key with MULTI, DUMP and INFO", reply)
        return replies
