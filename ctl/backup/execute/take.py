"""Takes a backup: the snapshots of all shards at once, into one directory.

    read the slot map → PSYNC to all sources at the same time → write, parse and count the files as they come
    → read the map again: slot owners must be unchanged → manifest, fsync, rename

If the cluster has transactions across shards, they are held back until all snapshots have begun.

Each file is parsed while it is written, so a finished backup is known to be complete: its records, checksum
and keys have been read once. Keys in slots that a node does not own (left by a failover or a move) are
counted; `restore` skips them.
"""

import re
import time
from collections.abc import Callable
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import TypeVar

import trio

from ctl.backup.execute.fence import LEASE_MS, fenced
from ctl.backup.execute.files import ChecksummedFile, new_directory
from ctl.backup.execute.filters import served, without_ctl_keys
from ctl.backup.execute.settings import read_settings
from ctl.backup.plan.archive.following import data_primaries, is_shoal
from ctl.backup.plan.backup import (
    CLOCK_OF,
    COMPRESSION,
    KEPT_SETTINGS,
    UNSHARDED,
    Manifest,
    OwnedKeyFilter,
    ShardCounts,
    ShardFile,
    ShardSource,
    TransferProgress,
    changed,
    choose_sources,
    cluster_of,
    format_of,
    slots_text,
    unelected,
)
from ctl.core.execute.connect.call import read_info
from ctl.core.execute.connect.fleet import Credentials, Fleet, concurrently
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.connect.steady_time import clock_step_ms
from ctl.core.execute.keys.rdb import KEY_TIME_MAX_MS, READ_BYTES, Cutter, Library
from ctl.core.execute.keys.replication_link import ReplicationLink, SyncRefusedError, link_errors, open_link
from ctl.core.execute.read.gather import gather, reply_text
from ctl.core.execute.read.settings import current_settings
from ctl.core.plan.clocks import offset_from_ctl_ms
from ctl.core.plan.engines import replica_version
from ctl.core.plan.evictions import EVICTED, Evictions
from ctl.core.plan.proxy import has_transactions
from ctl.core.plan.steps import Event, Note
from ctl.errors import CtlError
from ctl.roles.execute.successors import CompareReplica, SuccessorCheck, needs_comparison
from ctl.roles.plan.failover import COPY_AGAIN
from ctl.slots.plan.capacity import Capacity
from ctl.snapshot import Address, ClusterSnapshot, parse_info
from ctl.text import count, listed, span
from gossip.slots import SlotSet
from node.formats.batches.keys import KeyBatch
from node.resp.client import ReplyError

SHOW_EVERY_S = 0.1
CUT_ATTEMPTS = 5
Read = TypeVar("Read")
NOTHING_KEPT = "Nothing was kept. Try again when the node answers, or with --from-replicas."


@dataclass
class TransferMeter:
    """Counts the data received from all nodes and reports it at most ten times a second."""

    on_progress: Callable[[TransferProgress], None]
    title: str
    size_total: int | None = None
    size_bytes: int = 0
    keys: int = 0
    keys_total: int | None = None
    started: float = field(default_factory=trio.current_time)
    _shown: float = 0.0

    def add(self, size_bytes: int, keys: int = 0) -> None:
        self.size_bytes += size_bytes
        self.keys += keys
        now = trio.current_time()
        if now - self._shown >= SHOW_EVERY_S:
            self._shown = now
            elapsed_s = now - self.started
            self.on_progress(
                TransferProgress(
                    self.title, self.size_bytes, self.size_total, self.keys, elapsed_s, self.keys_total
                )
            )

    async def in_thread(self, read: Callable[[Callable[[int], None]], Read]) -> Read:
        """Runs `read` in a thread, passing it a callback for bytes read. Ctrl-C takes effect in that call."""

        def on_bytes(size_bytes: int) -> None:
            trio.from_thread.check_cancelled()
            trio.from_thread.run_sync(self.add, size_bytes)

        result = await trio.to_thread.run_sync(read, on_bytes)
        await trio.lowlevel.checkpoint()  # a Ctrl-C after the last bytes counts too
        return result


@dataclass(frozen=True, slots=True)
class BackupRequest:
    """A request for a backup: of which cluster, and into which directory. `number` goes into the manifest.

    Without `compare`, a primary stands in for a replica that would need a comparison.
    """

    seeds: tuple[Address, ...]
    credentials: Credentials
    directory: Path
    from_replicas: bool
    timeout_s: float
    number: int = 0
    compare: CompareReplica | None = None


async def plan_backup(ask: BackupRequest) -> tuple[ShardSource, ...]:
    """The node that would supply each shard's snapshot. Raises CtlError."""
    async with Fleet(ask.credentials) as fleet:
        sources, _ = await _complete_sources(fleet, await gather(fleet, ask.seeds), ask)
        await concurrently(partial(_require_permissions, fleet, each.address) for each in sources)
        return sources


async def _complete_sources(
    fleet: Fleet, snapshot: ClusterSnapshot, ask: BackupRequest
) -> tuple[tuple[ShardSource, ...], list[str]]:
    """The sources, and notes on them. Raises CtlError if a replica lacks data."""
    sources, notes = [*choose_sources(snapshot, replicas=ask.from_replicas)], list[str]()
    await _require_current(fleet, tuple(sources), ask.timeout_s)

    def on_event(event: Event) -> None:
        if isinstance(event, Note):
            notes.append(event.text)

    async def is_in_doubt(source: ShardSource) -> bool:
        if ask.compare is None:
            return await needs_comparison(ask.credentials, source.primary, source.giver)
        check = SuccessorCheck(ask.compare, ask.credentials, ask.timeout_s, on_event, may_pause=False)
        if difference := await check.difference(snapshot, source.giver):
            raise CtlError(difference, f"{COPY_AGAIN} Until then, leave --from-replicas out.")
        return False

    for at, each in enumerate(sources):
        if await is_in_doubt(each):
            sources[at] = ShardSource(each.primary, each.primary)
            notes.append(f"{each.primary.name} gave its own snapshot, since its replica may lack writes.")
    return tuple(sources), notes


async def _require_permissions(fleet: Fleet, node: Address) -> None:
    """An invalid offset, or on Redis the pipeline, is refused after the ACL check, and starts no snapshot."""
    with link_errors(node, ""):
        async with await fleet.connect(node) as client:
            replconf, psync = await client.pipeline([("REPLCONF", "capa", "eof"), ("PSYNC", "?", "none")])
    if isinstance(replconf, ReplyError) and replconf.code == "NOPERM":
        raise SyncRefusedError(node, replconf.text)
    if isinstance(psync, ReplyError) and not re.search("not an integer|pending output", psync.text):
        raise SyncRefusedError(node, psync.text)


async def take_backup(ask: BackupRequest, on_progress: Callable[[TransferProgress], None]) -> Manifest:
    """Creates the backup directory. Raises CtlError, and then leaves nothing on disk."""
    with new_directory(ask.directory) as (temporary, commit):
        return await _take(ask, temporary, commit, on_progress)


async def _take(
    ask: BackupRequest,
    temporary: Path,
    commit: Callable[[Manifest], None],
    on_progress: Callable[[TransferProgress], None],
) -> Manifest:
    started_ms, started = round(time.time() * 1000), trio.current_time()
    async with Fleet(ask.credentials) as fleet:
        before = await gather(fleet, ask.seeds)
        sources, source_notes = await _complete_sources(fleet, before, ask)
        settings, unreported = await _settings(fleet, before)
        shared, refused = await read_settings(fleet, before)
        meter = TransferMeter(on_progress, "waiting for snapshots")
        async with AsyncExitStack() as stack:
            takers, cut_notes, is_inexact = await _cut(fleet, before, sources, ask.timeout_s, stack)
            evictions = await _evictions(fleet, sources)
            evicted = [f"The backup lacks {what}. {EVICTED}" for each in evictions for what in each.losses]
            source_notes += [*evicted, *(note for each in evictions for note in each.notes)]
            cuts = [taker.cut_at for taker in takers]
            meter.title = count(len(takers), "shard")
            await concurrently(partial(taker.take, temporary, meter) for taker in takers)
        shards = tuple(taker.shard(settings) for taker in takers)
        after = await gather(fleet, ask.seeds)
        if (why := changed(before, after)) is not None:
            raise CtlError(
                f"the slot map changed while the backup was taken: {why}",
                "Nothing was kept, since keys could be missing or duplicated. Try again when no slots move.",
            )
        waiting = unelected(before) or unelected(after)
        manifest = Manifest(
            made_at=datetime.fromtimestamp(started_ms / 1000, UTC).isoformat(timespec="seconds"),
            started_ms=started_ms,
            cut_within_ms=round((max(cuts) - min(cuts)) * 1000),
            took_ms=round((trio.current_time() - started) * 1000),
            cluster=cluster_of(before),
            current_epoch=max(view.current_epoch for view in before.views),
            shards=shards,
            notes=(*source_notes, *unreported, *refused, *cut_notes, *waiting, *_notes(before, takers)),
            settings=shared.encode(),
            nodes=tuple(member.node_id for member in before.members),
            number=ask.number,
            format=format_of(shards),
            is_inexact=is_inexact or bool(waiting or evicted),
        )
        await trio.to_thread.run_sync(commit, manifest)
        return manifest


async def _evictions(fleet: Fleet, sources: tuple[ShardSource, ...]) -> list[Evictions]:
    """Those of the primaries since the plan. A replica follows them."""
    views = (each.primary.view for each in sources if each.primary.view)
    caches = (view for view in views if Capacity.of(view.address, view.info).evicts)
    return [Evictions(view.address, view.info, await read_info(fleet, view.address)) for view in caches]


async def take_shard(fleet: Fleet, source: ShardSource, path: Path, timeout_s: float) -> ShardFile:
    """Writes the snapshot of one shard to `path`. Raises CtlError, and then leaves nothing on disk."""
    assert source.giver.view is not None, "a giver answers"
    settings, _ = await _settings(fleet, ClusterSnapshot((source.giver.view,)))
    async with aclosing(await _open(fleet, source, timeout_s)) as link:
        taker = ShardWriter(source, link, path.name, trio.current_time())
        try:
            await taker.take(path.parent, TransferMeter(lambda _: None, ""))
        except BaseException:
            path.unlink(missing_ok=True)
            raise
    return taker.shard(settings)


async def _open(fleet: Fleet, source: ShardSource, timeout_s: float) -> ReplicationLink:
    version = replica_version(source.giver.server)  # to get its native format
    with link_errors(source.address, NOTHING_KEPT):
        return await open_link(fleet, source.address, timeout_s=timeout_s, version=version)


async def _settings(
    fleet: Fleet, snapshot: ClusterSnapshot
) -> tuple[dict[str, dict[str, str]], tuple[str, ...]]:
    """The directives to keep, or a note if this user may not read them: the data is complete without them."""
    try:
        return await current_settings(fleet, snapshot, KEPT_SETTINGS), ()
    except CtlError as error:
        return {}, (f"The manifest has no settings: {error.text}.",)


async def _cut(
    fleet: Fleet,
    snapshot: ClusterSnapshot,
    sources: tuple[ShardSource, ...],
    timeout_s: float,
    stack: AsyncExitStack,
) -> tuple[list[ShardWriter], list[str], bool]:
    """Starts the snapshots between two transactions across shards.

    Each attempt allows more time. If all fail, an inexact backup is better than none: the result has a note,
    and True.
    """
    if not _has_transactions(snapshot):
        return await _open_all(fleet, sources, timeout_s, stack), [], False
    primaries = data_primaries(snapshot)
    for attempt in range(1, CUT_ATTEMPTS + 1):
        async with AsyncExitStack() as links:
            async with fenced(fleet, primaries.values(), attempt * LEASE_MS) as fence:
                goals = await _wait_for_replicas(fleet, sources, attempt * LEASE_MS / 2000)
                takers = await _open_all(fleet, sources, timeout_s, links)
            behind = [
                each.source.giver.name for each in takers if each.offset < goals.get(each.source.address, 0)
            ]
            why = fence.failure or (f"{behind[0]} was behind its primary" if behind else "")
            if not why or attempt == CUT_ATTEMPTS:
                await stack.enter_async_context(links.pop_all())
                break
        await trio.sleep(LEASE_MS / 1000)  # the transactions that have waited go first
    is_inexact = bool(why)
    if silent := [each.primary.name for each in sources if not each.primary.reachable]:
        why = f"{silent[0]} did not answer"
    notes = [f"Transactions across shards may be in the backup in part: {why}."] if why else []
    return takers, notes, is_inexact


def _has_transactions(snapshot: ClusterSnapshot) -> bool:
    """Whether transactions across shards may be running. A user may be unable to read INFO."""
    if sum(map(is_shoal, data_primaries(snapshot).values())) < 2:
        return False
    return has_transactions(snapshot) or not all(view.info for view in snapshot.views)


async def _require_current(fleet: Fleet, sources: tuple[ShardSource, ...], timeout_s: float) -> None:
    """A backup has all writes before its start, and a replica's link is up however far it lags."""
    for replica, goal in (await _wait_for_replicas(fleet, sources, timeout_s)).items():
        if await _offset_of(fleet, replica) < goal:
            raise CtlError(
                f"{replica} is over {timeout_s:g} s behind its primary",
                "Give a longer --timeout, or leave --from-replicas out.",
            )


async def _offset_of(fleet: Fleet, node: Address) -> int:
    with link_errors(node, NOTHING_KEPT):
        info = parse_info(reply_text(await fleet.call(node, "INFO", "replication")))
    return int(info["master_repl_offset"])


async def _wait_for_replicas(
    fleet: Fleet, sources: tuple[ShardSource, ...], patience_s: float
) -> dict[Address, int]:
    """Gives the sources that are replicas a moment to reach their primaries' offsets, and returns those."""
    goals: dict[Address, int] = {}

    async def wait(replica: Address, primary: Address) -> None:
        goals[replica] = await _offset_of(fleet, primary)
        with trio.move_on_after(patience_s):
            async for _ in Polling(every_s=0.002):  # transactions are waiting
                if await _offset_of(fleet, replica) >= goals[replica]:
                    return

    await concurrently(
        partial(wait, each.address, each.primary.address)
        for each in sources
        if not each.giver.is_primary and each.primary.reachable and each.primary.address
    )
    return goals


async def _open_all(
    fleet: Fleet, sources: tuple[ShardSource, ...], timeout_s: float, stack: AsyncExitStack
) -> list[ShardWriter]:
    """Asks all sources at once, so that their snapshots are as close in time as possible."""
    takers: dict[int, ShardWriter] = {}

    async def ask(number: int, source: ShardSource) -> None:
        link = await _open(fleet, source, timeout_s)
        stack.push_async_callback(link.aclose)
        takers[number] = ShardWriter(source, link, f"shard-{number:02d}.rdb", trio.current_time())

    await concurrently(partial(ask, number, source) for number, source in enumerate(sources))
    return [takers[number] for number in range(len(sources))]


class ShardWriter:
    """Writes one shard's snapshot into its file, and counts what is in it."""

    def __init__(self, source: ShardSource, link: ReplicationLink, file: str, cut_at: float) -> None:
        self.source = source
        self.cut_at = cut_at
        self.offset = link.position.offset
        self.tally = ShardCounts()
        self.libraries: set[bytes] = set()
        self._link = link
        self._file = file
        self._cutter = Cutter(payloads=False)
        self._slots: SlotSet = source.primary.line.slots
        self._has_unsharded = bool(source.giver.view and source.giver.view.unsharded)
        self._owned = OwnedKeyFilter(self._slots, has_unsharded=self._has_unsharded)
        self._size_bytes = 0
        self._sha256 = ""

    async def take(self, directory: Path, meter: TransferMeter) -> None:
        """Writes the shard's file. Raises CtlError."""
        address = self.source.address
        file = ChecksummedFile(directory / self._file)
        try:
            with link_errors(address, NOTHING_KEPT):
                await self._link.begin()
                if self._link.size_bytes is not None:
                    meter.size_total = (meter.size_total or 0) + self._link.size_bytes
                waiting, waiting_bytes = [], 0
                async for piece in self._link.snapshot():
                    waiting.append(piece)
                    waiting_bytes += len(piece)
                    if waiting_bytes >= READ_BYTES:
                        await self._put(file, b"".join(waiting), meter)
                        waiting, waiting_bytes = [], 0
                await self._put(file, b"".join(waiting), meter)
                self._count(b"", last=True)
            self._size_bytes = file.size_bytes
            self._sha256 = await trio.to_thread.run_sync(file.finish)
        finally:
            file.abandon()
        await self._link.aclose()

    async def _put(self, file: ChecksummedFile, data: bytes, meter: TransferMeter) -> None:
        def work() -> int:
            file.write(data)
            return self._count(data)

        meter.add(len(data), await trio.to_thread.run_sync(work))

    def _count(self, data: bytes, *, last: bool = False) -> int:
        """The number of keys whose records end in `data`. Raises RdbError."""
        tally, count = self.tally, 0
        for item in self._cutter.close() if last else self._cutter.feed(data):
            if type(item) is KeyBatch and (keys := without_ctl_keys(item)):  # no restore writes those
                count += len(keys)
                tally.expiring += keys.expired(KEY_TIME_MAX_MS).count(1)
                tally.foreign += len(keys) - len(served(keys, self._owned))
                name = str(keys.db)
                tally.databases[name] = tally.databases.get(name, 0) + len(keys)
            elif type(item) is Library:
                tally.functions += 1
                self.libraries.add(item[0])
        tally.keys += count
        return count

    def shard(self, settings: dict[str, dict[str, str]]) -> ShardFile:
        giver, tally = self.source.giver, self.tally
        info = giver.view.info if giver.view else {}
        server = info.get("server_name", "redis")
        version = info.get(f"{server}_version") or info.get("redis_version", "")
        kept = settings.get(giver.node_id, {})
        if int(info.get("compressed_strings", 0)):  # they stay so after the directive is turned off
            kept = kept | {COMPRESSION: "yes"}
        return ShardFile(
            file=self._file,
            primary=self.source.primary.node_id,
            slots=slots_text(self._slots),
            source=giver.node_id,
            source_address=giver.name,
            source_role="primary" if giver.is_primary else "replica",
            server=f"{server} {version}",
            replication_id=self._link.position.replication_id,
            offset=self.offset,
            rdb_version=self._cutter.version,
            size_bytes=self._size_bytes,
            sha256=self._sha256,
            keys=tally.keys,
            expiring=tally.expiring,
            foreign=tally.foreign,
            databases=tally.databases,
            functions=tally.functions,
            took_ms=round((trio.current_time() - self.cut_at) * 1000),
            settings=kept | ({UNSHARDED: "yes"} if self._has_unsharded else {}),
        )


def _notes(snapshot: ClusterSnapshot, takers: list[ShardWriter]) -> list[str]:
    notes = []
    if len({frozenset(taker.libraries) for taker in takers}) > 1:
        notes.append("Primaries have different functions; all of them are kept, in the shards' files.")
    if foreign := sum(taker.tally.foreign for taker in takers):
        keys = count(foreign, "key", "is")
        notes.append(f"{keys} in slots that the node does not own; restore skips such keys.")
    step_ms = clock_step_ms()
    furthest = max(snapshot.slot_owners, key=lambda each: abs(offset_from_ctl_ms(each, step_ms)))
    if offset_ms := offset_from_ctl_ms(furthest, step_ms):
        notes.append(
            f"{CLOCK_OF} {furthest.name} was {span(abs(offset_ms) / 1000)} "
            f"{'ahead of' if offset_ms > 0 else 'behind'} ctl's. Expiry times follow that node's clock."
        )
    if snapshot.failed:
        notes.append(f"Failed nodes at the time: {listed(m.name for m in snapshot.failed)}.")
    return notes
