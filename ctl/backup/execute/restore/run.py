"""Restores a backup into a cluster of any shape: all files at once, functions first, then a key count check.

To continue a restore that was stopped by Ctrl-C, an error or a kill, run it again with --skip-existing (or
--replace). Each key is written atomically, so none is left half-written.
"""

import sys
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import trio

from ctl.backup.execute.filters import matching, served, without_ctl_keys
from ctl.backup.execute.restore.load import FunctionLoader, KeyLoader, RdbFeeder
from ctl.backup.execute.restore.preconditions import require_commands
from ctl.backup.execute.settings import add_settings, give_settings
from ctl.backup.execute.take import TransferMeter
from ctl.backup.plan.backup import BackupError, Settings, TransferProgress, median_time_ms
from ctl.backup.plan.restore import (
    DatabaseMap,
    Existing,
    RestorePlan,
    RestoreResult,
    RestoreSource,
    SourceFile,
    check_target,
    early_expiry,
    how_to_continue,
    plan_restore,
    replaced_primaries,
    settings_left_out,
)
from ctl.backup.plan.selection import EVERYTHING, KeySelection
from ctl.changes.execute.journal.context import primary_addresses
from ctl.changes.execute.journal.lock import KEY, locked
from ctl.core.execute.connect.fleet import Credentials, Fleet, concurrently
from ctl.core.execute.connect.steady_time import clock_step_ms, steady_ms, steady_us
from ctl.core.execute.keys.losses import noting_losses
from ctl.core.execute.keys.rdb import READ_BYTES, Cutter
from ctl.core.execute.keys.routes import SlotRouter
from ctl.core.execute.read.databases import database_count
from ctl.core.execute.read.gather import gather
from ctl.core.execute.read.users import shared_users
from ctl.errors import CtlError, StoppedByUserError, UnreachableError
from ctl.slots.plan.capacity import evicted_between
from ctl.snapshot import Address, ClusterSnapshot
from ctl.text import count, name_of
from node.formats.batches.keys import KeyBatch
from node.formats.rdb.errors import RdbError
from node.resp.client import LinkError

# The lock itself is a key of the cluster while a restore or an import works.
LOCK_KEYS = 1


@dataclass(frozen=True, slots=True)
class RestoreTarget:
    """The target cluster, and what to do with keys that already exist in it. With `ignore_maxmemory`, its
    nodes may evict keys for them even if they are no caches.
    """

    seeds: tuple[Address, ...]
    credentials: Credentials
    existing: Existing
    ignore_maxmemory: bool = False
    takes_settings: bool = False


async def check_cluster(into: RestoreTarget, selection: KeySelection) -> None:
    """Raises CtlError if the cluster cannot take any backup, which is worth knowing before a long replay."""
    async with Fleet(into.credentials) as fleet:
        snapshot = await gather(fleet, into.seeds)
        check_target(snapshot, into.existing, 0)
        (await databases_of(fleet, snapshot, selection)).check()


async def with_selection(
    source: RestoreSource, selection: KeySelection, on_progress: Callable[[TransferProgress], None]
) -> RestoreSource:
    """Adds the number of selected keys to the plan. Raises CtlError if there are none."""

    def count_selected(on_bytes: Callable[[int], None]) -> Counter[int]:
        counts = Counter[int]()
        for keys in (each for file in source.files for each in keys_in(file, on_bytes)):
            if selection.target_db(keys.db) is not None:
                counts[keys.db] += len(matching(keys, selection))
        return +counts

    by_db = await TransferMeter(on_progress, "selecting", source.size_bytes).in_thread(count_selected)
    if not by_db:
        raise CtlError(
            f"no key is selected by {selection}", f"The data to restore: {'; '.join(source.lines)}."
        )
    line = f"{count(by_db.total(), 'key')} selected by {selection}"
    return replace(source, lines=(*source.lines, line), databases=frozenset(by_db))


def keys_in(file: SourceFile, on_bytes: Callable[[int], None]) -> Iterator[KeyBatch]:
    """The keys that count. Raises CtlError."""
    try:
        for item in Cutter(payloads=False).read(file.path, on_bytes):
            if type(item) is KeyBatch:
                yield served(without_ctl_keys(item), file.owned)
    except RdbError as error:
        raise BackupError(f"{file.path.name} is damaged: {error}") from error
    except OSError as error:
        raise unreadable(file.path, error) from error


async def look_at(into: RestoreTarget, source: RestoreSource, selection: KeySelection) -> RestorePlan:
    """Plans the restore. Raises CtlError."""
    async with Fleet(into.credentials) as fleet:
        snapshot = await gather(fleet, into.seeds)
        databases = await databases_of(fleet, snapshot, selection)
        plan = plan_restore(source, snapshot, into.existing, 0, databases)
        plan = replace(plan, risks=(*plan.risks, *early_expiry(snapshot, clock_step_ms())))
        if into.takes_settings:
            plan = await add_settings(plan, fleet, snapshot, source.settings)
            needed = ("ACL LIST", "ACL SETUSER a", "CLUSTER SHARE ACL SETUSER a")
            await require_commands(fleet, snapshot.views[0].address, needed, "restore of users and settings")
            return plan
        there = await shared_users(fleet, (view.address for view in snapshot.views))
        return replace(plan, risks=(*plan.risks, *settings_left_out(source.settings, there)))


async def restore(
    into: RestoreTarget,
    source: RestoreSource,
    on_progress: Callable[[TransferProgress], None],
    selection: KeySelection = EVERYTHING,
    settings: Settings | None = None,
) -> RestoreResult:
    """Restores a backup.

    Raises CtlError with a hint on how to continue. `verify` must have checked the files first.
    """
    outcome = RestoreResult()
    async with target_of(into, "restore") as (routes, snapshot):
        databases = await databases_of(routes.fleet, snapshot, selection)
        plan_restore(source, snapshot, into.existing, LOCK_KEYS, databases)
        meter = TransferMeter(on_progress, count(len(source.files), "shard"), source.size_bytes)
        loader = KeyLoader(routes, into.existing, outcome, lambda _, keys: meter.add(0, keys))
        loader.was_empty = into.existing == "refuse"
        functions = FunctionLoader(routes, existing_definitions(into, selection), outcome)

        async def work() -> None:
            async with noting_losses(routes.fleet, routes.primaries) as losses:
                await load_source(source, snapshot, loader, functions, databases, meter)
                await verify_counts(into, snapshot, loader, meter)
            if losses:
                await _require_first_keys(loader, losses[0].text)

        await stoppable(work, outcome, how_to_continue(source, into.existing))
        outcome.took_ms = round((trio.current_time() - meter.started) * 1000)
    if into.takes_settings and settings:  # even the release of the lock is a write, and needs rights
        async with Fleet(into.credentials) as fleet:
            await give_settings(fleet, await gather(fleet, into.seeds), settings, outcome)
    if source.missing:
        outcome.skipped |= source.missing
        outcome.verified = False
    outcome.others.clear()  # the plan has said what --db selects
    if source.time_ms is not None:
        outcome.time_ms, outcome.foreign = source.time_ms, 0  # replayed files overlap by design
    return outcome


async def _require_first_keys(loader: KeyLoader, event: str) -> None:
    """Other applications may flush their databases, and no counter says which one it was. Raises CtlError."""
    routes = loader.routes
    for (_, db), keys in loader.first_keys.items():
        slots = [routes.slot_of(db, key) for key in keys]
        answers = await routes.send(slots, [("EXISTS", key) for key in keys], db=db)
        for (key, at_ms), answer in zip(keys.items(), answers, strict=True):
            if answer.reply == 0 and (at_ms is None or at_ms > loader.expired_until_ms()):
                raise CtlError(f"{event}, and keys are missing, such as {name_of(key)!r}")
    loader.outcome.notes.append(f"{event}. A sample of the restored keys shows no loss.")


def existing_definitions(into: RestoreTarget, selection: KeySelection) -> Existing:
    """Restoring some of the keys must not roll back functions and indexes that the others rely on."""
    return into.existing if selection == EVERYTHING else "skip"


async def load_source(
    source: RestoreSource,
    snapshot: ClusterSnapshot,
    loader: KeyLoader,
    functions: FunctionLoader,
    databases: DatabaseMap,
    meter: TransferMeter,
) -> None:
    """Reads all files into the loaders. Raises CtlError."""
    if (cluster_ms := median_time_ms(snapshot)) is not None:  # its clock decides which keys have expired
        loader.clock_offset_ms = cluster_ms - steady_ms()
    reads = (partial(_read, file, RdbFeeder(loader, functions, databases), meter) for file in source.files)
    await loader.run(partial(concurrently, reads))
    loader.outcome.notes += loader.series.notes()


async def databases_of(fleet: Fleet, snapshot: ClusterSnapshot, selection: KeySelection) -> DatabaseMap:
    """Maps source databases to this cluster's. Raises CtlError."""
    try:
        return DatabaseMap(selection, await database_count(fleet, primary_addresses(snapshot)))
    except LinkError as error:
        raise UnreachableError(str(error)) from error


@asynccontextmanager
async def target_of(into: RestoreTarget, verb: str) -> AsyncIterator[tuple[SlotRouter, ClusterSnapshot]]:
    """Takes ctl's lock on the target cluster and yields its routes and snapshot."""
    async with Fleet(into.credentials) as fleet:
        first = await gather(fleet, into.seeds)
        primaries = tuple(primary_addresses(first))
        async with locked(into.credentials, primaries, verb, node_count=len(first.views)) as lock:
            snapshot = await gather(fleet, into.seeds)
            yield SlotRouter(fleet, snapshot, lock.check, may_evict=into.ignore_maxmemory), snapshot


async def stoppable(work: Callable[[], Awaitable[None]], outcome: RestoreResult, hint: str) -> None:
    """Runs `work`. If it is stopped, raises a CtlError that says how far it got and how to continue."""
    try:
        await work()
    except trio.Cancelled:
        written = count(outcome.restored, "key", "was")  # keys in flight may have arrived too
        raise StoppedByUserError(f"stopped: at least {written} written", hint) from None
    except CtlError as error:
        if outcome.restored:
            text = f"{error.text} (at least {count(outcome.restored, 'key', 'was')} written before)"
            raise CtlError(text, f"{error.hint} {hint}".strip(), status=error.status) from error
        raise


async def _read(file: SourceFile, reading: RdbFeeder, meter: TransferMeter) -> None:
    try:
        await reading.feed(pieces_of(file.path, meter), file.owned)
    except RdbError as error:
        raise BackupError(f"{file.path.name} is damaged: {error}") from error


async def pieces_of(
    path: Path, meter: TransferMeter, start: int = 0, end: int | None = None
) -> AsyncGenerator[bytes]:
    """A file's bytes, or those from `start` to `end`. Raises CtlError where it cannot be read."""
    try:
        async with await trio.open_file(path, "rb") as file:
            await file.seek(start)
            left = sys.maxsize if end is None else end - start
            while piece := await file.read(min(READ_BYTES, left)):
                left -= len(piece)
                meter.add(len(piece))
                yield piece
    except OSError as error:
        raise unreadable(path, error) from error


def unreadable(path: Path | str, error: OSError) -> CtlError:
    return CtlError(f"cannot read {path}: {(error.strerror or str(error)).lower()}")


async def verify_counts(
    into: RestoreTarget, before: ClusterSnapshot, loader: KeyLoader, meter: TransferMeter
) -> None:
    """Checks that a formerly empty cluster has as many keys as were written. Raises CtlError if not.

    Keys may have expired by now. Among other keys or after evictions a count proves nothing, so then the
    primaries must still be those of `before`.
    """
    outcome = loader.outcome
    snapshot = await gather(loader.routes.fleet, (view.address for view in before.views))
    counts = [member.view.key_count for member in snapshot.primaries if member.view]
    # The lock's key may have expired while its node was busy with a large value.
    routes = loader.routes
    [has_lock] = await routes.fleet.pipeline(routes.owner(routes.slot_of(0, KEY)), [("EXISTS", KEY)])
    outcome.keys_in_cluster = sum(counts) - (0 if has_lock == 0 else LOCK_KEYS)
    meter.keys = outcome.restored
    outcome.note_evictions(evicted := evicted_between(before, snapshot))
    if evicted or into.existing != "refuse" or outcome.conflict_count:
        _require_same_primaries(before, snapshot, outcome)
        return
    times_us = (view.info.get("server_time_usec") or steady_us() for view in snapshot.views)
    expired = loader.possibly_expired(max(map(int, times_us)) // 1000)
    if not outcome.restored - expired <= outcome.keys_in_cluster <= outcome.restored:
        raise CtlError(
            f"{count(outcome.restored, 'key', 'was')} written, but the cluster has "
            f"{outcome.keys_in_cluster:,}",
            "A client may be writing or deleting. `ctl cluster check` shows the nodes' state.",
        )
    if outcome.keys_in_cluster < outcome.restored:  # expiry may explain that, and so may a loss
        _require_same_primaries(before, snapshot, outcome)
    outcome.verified = True


async def require_writes_kept(routes: SlotRouter, before: ClusterSnapshot, outcome: RestoreResult) -> None:
    """Raises CtlError if a primary of `before` may have lost keys that it has acknowledged."""
    after = await gather(routes.fleet, [view.address for view in before.views])
    outcome.note_evictions(evicted_between(before, after))
    _require_same_primaries(before, after, outcome)


def _require_same_primaries(before: ClusterSnapshot, after: ClusterSnapshot, outcome: RestoreResult) -> None:
    if outcome.restored and (replaced := replaced_primaries(before, after)):
        raise CtlError(f"{replaced[0]} restarted or failed over, and may have lost keys that were written")
