"""Follows one shard of the source. `SourceFollower` is its replica: it gets a snapshot, then the stream.

One task reads the link as fast as the source sends, the snapshot into a temporary file and the stream into
memory, so that the source never waits for us. After a broken link or a failover it asks the shard's primary
for a partial resync, as any replica does. Another task applies the stream.

A stale key (see `ctl.importing.execute.apply`) is read from the source in one transaction with the source's
replication offset. The stream is applied up to exactly that offset, still skipping the key's commands, and
then the value is stored. So the value has every earlier write, and gets every later one once.
"""

import math
import tempfile
from abc import abstractmethod
from collections import defaultdict, deque
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, aclosing, suppress
from dataclasses import dataclass
from functools import partial

import trio

from ctl.backup.execute.keys import KeyFinder, find_keys
from ctl.backup.execute.restore.compaction_rules import SERIES
from ctl.backup.execute.restore.load import KeyLoader, RdbFeeder
from ctl.backup.execute.take import TransferMeter
from ctl.backup.plan.restore import RestoreResult
from ctl.backup.plan.stream import Argv
from ctl.core.execute.connect.fleet import Command
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.keys.batches import dump_batches, dumps, exchange_for, replies_of
from ctl.core.execute.keys.rdb import READ_BYTES, of_kind
from ctl.core.execute.keys.replication_link import (
    ReplicationPosition,
    SyncRefusedError,
    continue_link,
    link_errors,
    open_link,
    read_stream,
)
from ctl.core.execute.read.gather import refused
from ctl.core.plan.engines import SHOAL_AS_REPLICA
from ctl.errors import CtlError
from ctl.importing.execute.apply import ApplyContext, SourceDatabase, StreamApplier
from ctl.importing.execute.run import (
    ImportOptions,
    ShiftingCutter,
    knows_deadlines,
    owned_by,
    values_of,
)
from ctl.importing.execute.source import RETRY_S, LiveSource
from ctl.importing.execute.target import CHANGING, LiveLoader, ResyncError, SourceLostDataError
from ctl.importing.plan import History
from ctl.snapshot import Address, parse_info
from ctl.sources.execute.clocks import Shift
from ctl.text import name_of
from ctl.verify.execute.reading import is_no_series
from gossip.slots import key_slot
from node.formats.batches.keys import KeyBatch
from node.resp.client import BufferedStream, LinkError, Reply, ReplyError, TimedOut

STREAM_BYTES_MAX = 1 << 30
CHUNK_BYTES = 256 * 1024
GATHER_S = 0.01
"""How long commands collect once all are applied. Longer pipelines cost much less per command."""
POLL_S = 0.005
STALE_KEYS = 500
"""How many are copied again at a time."""
LATE_S = 1.0
"""A relative TTL that may be older than this is not repeated."""
OBSERVATIONS_MAX = 1000
_READING = "to let ctl read a key with MULTI, DUMP and INFO"

Fetched = dict[int, tuple[list[bytes], list[KeyBatch]]]
"""By the offset at which they were read: keys, and the values of those that exist."""


@dataclass(frozen=True, slots=True)
class FollowedShard:
    """One shard of the `source` as it is when a sync starts, and where its keys go."""

    source: LiveSource
    number: int
    history: History
    shift: Shift
    order: ImportOptions
    into: ApplyContext


class Follower(AsyncExitStack):
    """Follows one shard: `read` runs throughout, `load` once it `is_ready`, and then `apply`.

    `history` is the latest state of the source that the cluster has reached. All methods raise CtlError.
    """

    def __init__(self, shard: FollowedShard) -> None:
        super().__init__()
        self.history = shard.history
        self.is_ready = trio.Event()
        self._source = shard.source
        self._fleet = shard.source.fleet
        self._shard = shard.number
        self._shift = shard.shift
        self._order = shard.order
        self._into = shard.into
        self._owned = owned_by(shard.source.origin, self.node)
        self._knows_deadlines: bool | None = None
        self._passing = trio.Semaphore(1)

    @property
    def node(self) -> Address:
        return self._source.origin.nodes[self._shard]

    @property
    @abstractmethod
    def behind(self) -> int:
        """How much waits to be applied: bytes, or keys with --scan."""

    @abstractmethod
    async def read(self, meter: TransferMeter, /) -> None:
        """Receives the source's changes until cancelled."""

    @abstractmethod
    async def load(self, loader: KeyLoader, meter: TransferMeter, /) -> None:
        """Copies all keys into the cluster."""

    @abstractmethod
    def observe(self, history: History, asked_at: float, /) -> bool:
        """Takes the result of a look that began at `asked_at`. False until it follows that history."""

    @abstractmethod
    async def reach(self, offset: int, /) -> None:
        """Returns once the cluster has the writes of a source that has just been at `offset`, or a
        failover has rewound the stream.
        """

    @abstractmethod
    def mark_stale(self, db: int, key: bytes) -> None:
        """Has the next pass copy a key again."""

    @abstractmethod
    async def _run_pass(self) -> None: ...

    async def apply(self) -> None:
        """Applies the changes in passes, until cancelled. Also raises LinkError."""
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

    async def _has_deadlines(self) -> bool:
        if self._knows_deadlines is None:
            self._knows_deadlines = await knows_deadlines(await self._fleet.client(self.node))
        return self._knows_deadlines

    async def _store(self, goal: int, keys: Sequence[bytes], values: Sequence[KeyBatch]) -> None:
        """Replaces `keys` by `values`, which lack the keys that the source no longer has."""
        into, outcome = self._into, self._into.outcome
        for key in keys:
            outcome.forget_refusal(goal, key)
        result = RestoreResult(refused=outcome.refused, refused_in=outcome.refused_in)
        old = {goal: into.journal.keys[goal].intersection(keys)}
        loader = LiveLoader(into.target, into.journal, self._order.into.existing, result, old)

        async def fill() -> None:
            for each in values:
                await loader.add(each)

        await loader.run(fill)
        for key in set(result.conflicts).difference(outcome.conflicts):
            outcome.conflict(key)

    async def _require_no_rules(self, db: int, values: Sequence[KeyBatch]) -> None:
        """A compaction rule writes to a key that no command names, and Redis's DUMP leaves rules out."""
        series = [key for each in values for key in each.where(of_kind(each, SERIES)).names()]
        for key in series if b"ts.info" in self._into.table else ():
            [info] = await self._fleet.pipeline(self.node, [("TS.INFO", key)], db=db)
            if isinstance(info, ReplyError) and not is_no_series(info):
                self._checked([info], "TS.INFO")
            pairs = zip(info[::2], info[1::2], strict=True) if isinstance(info, list) else ()
            if any(value for name, value in pairs if name in (b"rules", b"sourceKey")):
                raise ResyncError(f"{name_of(key)!r} has a compaction rule, so it cannot be copied by itself")

    def _checked(self, replies: list[Reply], what: str = _READING) -> list[Reply]:
        for reply in replies:
            if isinstance(reply, ReplyError):
                if reply.code in CHANGING:
                    raise ResyncError(f"the source is changing: {self.node} answered {reply.text}")
                raise refused(self.node, what, reply)
        return replies


class _ForkedError(Exception):
    """Ends a pass that waits for a primary which has been replaced. Its keys remain stale."""


class SourceFollower(Follower):
    """Replicates from one shard.

    `_received` and `_settled` are offsets in the stream: the cluster has all writes up to `_settled`.
    A key that moves to another shard appears as a DEL, so the stream is applied only up to `_unmoved`, an
    offset after which the shard was seen with all its slots and no new MIGRATE.
    """

    def __init__(self, shard: FollowedShard) -> None:
        super().__init__(shard)
        self._applier = StreamApplier(
            shard.into,
            self._find_keys,
            shard.shift.by_ms,
            self._owned,
        )
        self._received = self._settled = self._applied = self._unmoved = 0
        self._replication_id = ""
        self._link: tuple[Address, BufferedStream] | None = None
        self._observed: deque[tuple[History, float]] = deque(maxlen=OBSERVATIONS_MAX)
        self._unapplied_since = -math.inf  # all that is not applied yet was written after this
        self._spool = self.enter_context(tempfile.TemporaryFile(prefix="shoal-import-", buffering=0))  # noqa: SIM115
        self._waiting: deque[bytes] = deque()
        self._more = trio.Event()
        self._is_applying = trio.Event()
        self._is_forked = False
        self._rewinds = 0

    @property
    def behind(self) -> int:
        return self._received - self._settled

    def observe(self, history: History, asked_at: float) -> bool:
        if self._link is not None and self._link[0] != self.node:
            self._link[1].cut()
        if history.replication_id != self._replication_id:
            return False
        if self._observed:  # a look reads the slots before the offset
            self._unmoved = max(self._unmoved, self._observed[-1][0].offset)
        self._observed.append((history, asked_at))
        return True

    async def reach(self, offset: int) -> None:
        rewinds = self._rewinds
        await Polling(every_s=POLL_S).until(lambda: self._settled >= offset or self._rewinds != rewinds)

    def mark_stale(self, db: int, key: bytes) -> None:
        self._applier.mark_stale(db, [key])

    # Reading

    async def read(self, meter: TransferMeter) -> None:
        node, timeout_s = self.node, self._order.timeout_s
        with link_errors(node, ""):
            link = await open_link(
                self._fleet, node, timeout_s=timeout_s, snapshot_only=False, version=SHOAL_AS_REPLICA
            )
            self.push_async_callback(link.aclose)
            self._replication_id = link.position.replication_id
            self._settled = link.position.offset
            self._start_at(link.position.offset)
            await link.begin()
            async with aclosing(link.snapshot()) as pieces:
                async for piece in pieces:
                    await trio.to_thread.run_sync(self._write_spool, piece)
                    meter.add(len(piece))
        self.is_ready.set()
        stream = link.stream
        while True:
            self._link = node, stream
            with link_errors(node, ""):
                try:
                    await read_stream(
                        stream,
                        self._receive,
                        lambda: self._settled,
                        timeout_s=timeout_s,
                        gather_s=GATHER_S / 5,
                    )
                except LinkError:
                    if not self._source.is_patient:
                        raise
                self._link = None
                await stream.aclose()
                node, stream = await self._reconnect()

    def _write_spool(self, piece: bytes) -> None:
        try:
            while piece:
                piece = piece[self._spool.write(piece) :]
        except OSError as error:
            text = f"cannot keep the snapshot of {self.node} in a temporary file: {error.strerror}"
            raise CtlError(text, "TMPDIR names another place.") from error

    async def _receive(self, data: bytes) -> None:
        self._received += len(data)
        self._waiting.append(data)
        self._more.set()
        if self._received - self._applied > STREAM_BYTES_MAX:
            raise CtlError(
                f"{self.node} receives writes faster than the cluster can apply them",
                "Try again when the source is less busy.",
            )

    async def _reconnect(self) -> tuple[Address, BufferedStream]:
        timeout_s = self._order.timeout_s
        polling = Polling(timeout_s, every_s=RETRY_S)
        await trio.sleep(GATHER_S)
        while True:
            history = (await self._source.look())[self._shard]
            if history.former_id == self._replication_id:
                await self._rewind(history.former_offset - 1)
            node, position = self.node, ReplicationPosition(self._replication_id, self._received)
            try:
                link = await continue_link(
                    self._fleet, node, position, timeout_s=timeout_s, version=SHOAL_AS_REPLICA
                )
            except (SyncRefusedError, LinkError) as error:
                is_final = isinstance(error, SyncRefusedError) and (
                    not error.passing or "backlog" in error.text
                )
                if is_final or isinstance(error, TimedOut) or not await polling.pause():
                    raise ResyncError(
                        f"lost the connection to {node}, and its backlog lacks the writes since then"
                    ) from error
                continue
            self.push_async_callback(link.aclose)
            self._replication_id = link.position.replication_id
            return node, link.stream

    def _start_at(self, offset: int) -> None:
        self._received = self._applied = self._unmoved = offset
        self._applier.reset_stream()
        self._pass_observations()

    async def _rewind(self, offset: int) -> None:
        """Returns to where a new primary left the stream, if the old one has sent no write since then."""
        if offset < self._received:
            await self._is_applying.wait()
        self._is_forked = True
        self._more.set()
        async with self._passing:
            self._is_forked = False
            if offset >= self._received:
                return
            await self._apply_until(self._received)
            if self.history.offset <= offset:
                self._observed.clear()
                self._start_at(offset)
                self._settled = min(self._settled, offset - 1)  # until the stale keys are copied
                self._rewinds += 1

    # Applying

    async def load(self, loader: KeyLoader, _meter: TransferMeter, /) -> None:
        reading = RdbFeeder(loader, self._into.functions, self._into.databases)
        reading.cutter = ShiftingCutter(self._shift)
        with link_errors(self.node, ""):
            await reading.feed(self._spool_pieces(), self._owned)
        self._spool.close()
        self._applier.select(reading.cutter.stream_db)

    async def _spool_pieces(self) -> AsyncIterator[bytes]:
        self._spool.seek(0)
        while piece := await trio.to_thread.run_sync(self._spool.read, READ_BYTES):
            yield piece

    async def _run_pass(self) -> None:
        self._is_applying.set()
        goal = self._received
        await self._apply_until(goal)
        with suppress(_ForkedError):
            for db, database in list(self._applier.databases.items()):
                keys = list(database.stale)
                for at in range(0, len(keys), STALE_KEYS):
                    await self._refresh(db, database, keys[at : at + STALE_KEYS])
            self._settled = goal
        self._pass_observations()

    def _pass_observations(self) -> None:
        while self._observed and self._observed[0][0].offset <= self._applied:
            self.history, self._unapplied_since = self._observed.popleft()
        last_write = self._applied - self._applier.quiet_bytes
        self.history = self.history._replace(replication_id=self._replication_id, offset=last_write)

    async def _find_keys(self, commands: Sequence[Argv]) -> list[KeyFinder]:
        target = self._into.target
        return await find_keys(commands, (target.fleet, target.owner(0)), (self._fleet, self.node))

    async def _apply_until(self, offset: int) -> None:
        while self._applied < offset:
            while not self._waiting:
                if self._is_forked:
                    raise _ForkedError
                self._more = trio.Event()
                await self._more.wait()
            if self._unmoved <= self._applied:
                received = self._received
                await self._source.require_unmoved(self.node)
                self._unmoved = received
            pieces, left = [], min(min(offset, self._unmoved) - self._applied, CHUNK_BYTES)
            while left and self._waiting:
                piece = self._waiting.popleft()
                if len(piece) > left:
                    self._waiting.appendleft(piece[left:])
                pieces.append(piece[:left])
                left -= len(pieces[-1])
            data = b"".join(pieces)
            self._pass_observations()
            try:
                await self._applier.feed(data, is_late=trio.current_time() - self._unapplied_since > LATE_S)
            except SourceLostDataError:
                self.history = self.history.before_flush()
                raise
            self._applied += len(data)
            self._pass_observations()

    # Stale keys

    async def _refresh(self, db: int, database: SourceDatabase, keys: Sequence[bytes]) -> None:
        for offset, (names, values) in sorted((await self._fetch(db, database.goal, keys)).items()):
            if offset < self._applied:
                raise ResyncError(f"the replication offset of {self.node} has gone back")
            await self._require_no_rules(db, values)
            await self._apply_until(offset)
            await self._store(database.goal, names, values)
            database.stale.difference_update(names)

    async def _fetch(self, db: int, goal: int, keys: Sequence[bytes]) -> Fetched:
        """Reads keys from the node whose stream we follow, which may take until a failover has ended."""
        polling = None
        while not self._is_forked:
            try:
                return await self._fetch_once(db, goal, keys)
            except LinkError, ResyncError:
                polling = polling or Polling(self._order.timeout_s, every_s=RETRY_S)
                if not (self._source.is_patient and await polling.pause()):
                    raise
            await self._source.look()
        raise _ForkedError

    async def _fetch_once(self, db: int, goal: int, keys: Sequence[bytes]) -> Fetched:
        found: Fetched = defaultdict(lambda: ([], []))
        client = await self._fleet.client(self.node, db=db, timeout_s=self._order.timeout_s)
        ask = partial(exchange_for, client, timeout_s=self._order.timeout_s)
        for batch in await dump_batches(ask, KeyBatch(db, keys)):
            await self._fetch_batch(db, goal, batch.names(), found)
        return found

    async def _fetch_batch(self, db: int, goal: int, keys: Sequence[bytes], found: Fetched) -> None:
        absolute = await self._has_deadlines()
        groups: dict[int, list[bytes]] = defaultdict(list)
        for key in keys:
            groups[0 if self._source.origin.snapshot is None else key_slot(key)].append(key)
        commands: list[Command] = []
        for group in groups.values():
            reads = dumps(absolute=absolute).decoded(KeyBatch(db, group))
            commands += [("MULTI",), *reads, ("INFO", "replication"), ("EXEC",)]
        replies = await self._fleet.pipeline(self.node, commands, db=db, timeout_s=self._order.timeout_s)
        results = [self._checked(reply) for reply in self._checked(replies) if isinstance(reply, list)]
        for group, (*values, text) in zip(groups.values(), results, strict=True):
            assert isinstance(text, bytes), text
            info = parse_info(text.decode())
            if info["master_replid"] != self._replication_id:
                raise ResyncError(f"{self.node} has another replication ID now")
            names, batches = found[int(info["master_repl_offset"])]
            names += group
            batches.append(
                values_of(KeyBatch(db, group), replies_of(values), goal, self._shift, absolute=absolute)
            )
