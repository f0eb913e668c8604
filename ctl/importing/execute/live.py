"""Imports from sources that keep serving, until Ctrl-C or a cut-over.

A *sync* copies all keys of each source and then follows its writes, as a replica or by notifications. Like a
replica, it outlasts a broken link, a stall and a failover of the source, as long as the source's backlog
suffices. Otherwise a new sync starts: after slots have moved, after the cluster has failed over, or after ctl
was killed. It relies on nothing that an earlier one wrote, so no command counts twice.

The new copy overwrites the old one. Keys that it lacks are removed last: see
`ctl.importing.execute.leftovers`. A running import stops if the source has evidently lost data.

A cut-over verifies the cluster while the sources still serve (`ctl.importing.execute.verifier`). Then it
pauses their writes, applies the last ones and makes them refuse writes (`ctl.importing.execute.cutover`).
"""

import math
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field, replace
from functools import partial

import trio

from ctl.backup.execute.keys import commands_of
from ctl.backup.execute.restore.load import FunctionLoader
from ctl.backup.execute.restore.run import databases_of, stoppable, target_of
from ctl.backup.execute.take import TransferMeter
from ctl.backup.plan.backup import TransferProgress, changed, opened
from ctl.backup.plan.restore import RestoreResult, check_target
from ctl.changes.execute.journal.context import primary_addresses
from ctl.changes.execute.journal.lock import Lock, LockLostError, locked
from ctl.core.execute.connect.call import read_info
from ctl.core.execute.connect.fleet import Fleet, as_ctl_errors, concurrently
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.keys.routes import SlotRouter
from ctl.core.execute.read.announcements import announcing
from ctl.core.execute.read.gather import gather
from ctl.core.plan.engines import keeps_import_mode
from ctl.core.plan.evictions import Evictions
from ctl.errors import CtlError, UnreachableError
from ctl.health.plan.findings.imports import EXPIRY_ON
from ctl.importing.execute.apply import ApplyContext
from ctl.importing.execute.cutover import (
    SourceWrites,
    require_attached,
    require_no_scripts,
    require_replica,
    script_calls,
    script_warnings,
)
from ctl.importing.execute.follower import POLL_S, FollowedShard, Follower, SourceFollower
from ctl.importing.execute.import_mode import guarding
from ctl.importing.execute.journal import ImportJournal, Removal
from ctl.importing.execute.leftovers import check_leftovers, leftover_definitions, save_keys
from ctl.importing.execute.notifications import NotifiedFollower
from ctl.importing.execute.run import ImportOptions, report_split_rules
from ctl.importing.execute.source import LiveSource, find_source
from ctl.importing.execute.target import (
    CLIENT_NAME,
    LiveLoader,
    LiveTarget,
    ResyncError,
    SourceLostDataError,
)
from ctl.importing.execute.users import copy_users, remove_deleted_users
from ctl.importing.execute.verifier import SyncVerifier
from ctl.importing.plan import RESUME, History, Leftovers
from ctl.snapshot import Address, ClusterSnapshot
from ctl.sources.execute.clocks import Clocks, read_clocks
from ctl.sources.execute.pauses import without_transactions
from ctl.sources.plan.origin import STALE, DataSource
from ctl.text import count, listed, name_of
from ctl.verify.plan import Difference
from node.base.files import exists
from node.formats.batches.names import NameTable
from node.resp.client import LinkError

WATCH_EVERY_S = 0.5
DRAIN_S = 30.0
SYNCS_MAX = 5
"""In a row, each ending within `HEALTHY_S` of its load."""
HEALTHY_S = 60.0
STABLE_S = 0.5
LAG_MAX_S = 0.2
"""Writes are paused only once the cluster lags by less than this."""


@dataclass
class LiveImport:
    """What outlasts a sync. It `has_copied` from its first key on, and `is_stopped` once the cluster has
    caught up after Ctrl-C.
    """

    order: ImportOptions
    origin: DataSource
    on_progress: Callable[[TransferProgress], None]
    on_notice: Callable[[str], None]
    outcome: RestoreResult = field(default_factory=RestoreResult)
    uninterruptible: trio.CancelScope = field(default_factory=trio.CancelScope)
    writes: SourceWrites | None = None
    first_histories: list[History] = field(default_factory=list)
    evictions: dict[str, Evictions] = field(default_factory=dict)  # see `LiveSource`
    journal: ImportJournal | None = None
    created_users: dict[str, list[str]] = field(default_factory=dict)  # as in the journal
    has_copied: bool = False
    is_stopped: bool = False
    resynced_for: set[Difference] = field(default_factory=set)

    async def run(self) -> RestoreResult:
        """Runs the import. Raises CtlError with a hint on how to resume."""
        started, outcome = trio.current_time(), self.outcome
        with self.uninterruptible:
            try:
                await stoppable(self._until_stopped, outcome, RESUME)
            except CtlError as error:
                if self.order.cuts_over:
                    raise self._no_cutover(error) from error
                raise
        if self.order.users and (outcome.closed or self.is_stopped):
            with trio.CancelScope(shield=True):
                await self._update_users()
        outcome.took_ms = round((trio.current_time() - started) * 1000)
        outcome.notes[:0] = [*self._last_notes(), *outcome.lasting_notes]
        if evicted := sum(each.key_count for each in self.evictions.values()):
            outcome.notes.append(f"The source evicted {count(evicted, 'key')} during the import.")
        return outcome

    async def copy_users(self, source: LiveSource, routes: SlotRouter) -> None:
        """Remembers those that are new to the cluster. Raises CtlError, LinkError, ReplyError."""
        order, outcome = self.order, self.outcome
        run_ids = await source.run_ids() if order.users else []
        new = await copy_users(
            order.users,
            source.fleet,
            source.origin,
            order.selection,
            routes,
            order.into.existing,
            outcome,
            local=order.local,
        )
        self.created_users |= dict.fromkeys(new, run_ids)

    def record_users(self) -> None:
        if self.journal is not None and self.created_users:
            self.journal.record_users(self.created_users)

    async def _update_users(self) -> None:
        """Changes of users are not replicated, so they are copied again at the end."""
        order, outcome = self.order, self.outcome
        try:
            with as_ctl_errors():
                async with target_of(order.into, "import") as (routes, _), Fleet(order.credentials) as fleet:
                    source = LiveSource(fleet, order, self.origin, self.on_notice)
                    source.is_patient = False
                    run_ids = await source.run_ids()
                    created = {
                        name: copied_from == run_ids or order.leftovers == "remove"
                        for name, copied_from in self.created_users.items()
                        if copied_from == run_ids or order.leftovers != "keep"
                    }
                    await remove_deleted_users(fleet, self.origin, routes, created, outcome, self.order.local)
                    await self.copy_users(source, routes)
            self.record_users()
        except CtlError as error:
            outcome.skipped["changes of ACL users during the import"] = error.text
        outcome.notes = list(dict.fromkeys(outcome.notes))

    async def _until_stopped(self) -> None:
        try:
            await self._sync_until_done()
        except trio.Cancelled:
            if not self.is_stopped:
                raise

    async def _sync_until_done(self) -> None:
        failures = 0
        while True:
            sync = SyncSession(self)
            try:
                await sync.run()
                return
            except CtlError as error:
                self.origin = sync.origin
                if self.outcome.closed:  # the cluster had everything by then
                    return
                if not isinstance(error, UnreachableError | LockLostError):
                    raise
                failures = 1 if sync.followed_s > HEALTHY_S else failures + 1
                if failures == SYNCS_MAX or sync.is_ending or not await self._wait_until_stable(error):
                    raise
            self.outcome.start_over()

    async def _wait_until_stable(self, cause: CtlError) -> bool:
        """Finds the source's primaries again. False if either side stays unusable for too long."""
        self.on_notice(f"{cause.text}; the import starts over as soon as both sides are stable")
        before: list[ClusterSnapshot] = []
        polling = Polling(self.order.timeout_s, every_s=STABLE_S)
        while True:
            origin, target = await find_source(self.order, self.origin), await self._usable_target()
            if origin is None and self.origin.snapshot is None and not self.origin.replicas:
                return False  # nothing can take over
            if origin is not None and target is not None:
                now = [each for each in (origin.snapshot, target) if each is not None]
                if before and not any(map(changed, before, now, strict=False)):
                    self.origin = origin
                    return True
                before, polling = now, Polling(self.order.timeout_s, every_s=STABLE_S)
            if not await polling.pause():
                return False

    async def _usable_target(self) -> ClusterSnapshot | None:
        async with Fleet(self.order.into.credentials) as fleet:
            with suppress(CtlError):
                target = await gather(fleet, self.order.into.seeds)
                check_target(target, "skip", 0)
                if all(view.state_ok for view in target.views) and not opened(target):
                    return target
        return None

    def _no_cutover(self, error: CtlError) -> CtlError:
        origin = self.origin
        text, hint = f"{error.text}; the cut-over did not happen", f"{origin.title} still accepts writes."
        if self.writes is not None and self.writes.unsure:
            text += f", but {listed(map(str, self.writes.unsure), 'was')} lost and may refuse writes"
            hint = f"{origin.reopening} makes it accept writes again."
        elif self.writes is not None and self.writes.is_closed_by_other:
            hint = f"{origin.title} refuses writes because of another cut-over."
        return CtlError(text, f"{hint} {error.hint}".strip(), status=error.status)

    def _last_notes(self) -> list[str]:
        origin = self.origin
        if not self.order.cuts_over:
            ended = "Replication from the source has ended. The cluster does not get its later writes."
            return [ended, STALE] if origin.is_stale else [ended]
        if self.writes is None or not self.outcome.closed:
            return [f"The cut-over did not happen: {origin.title} still accepts writes."]
        return [
            f"Send clients to the cluster: {origin.title} refuses writes from now on (NOREPLICAS). "
            f"{origin.reopening} makes it accept writes again.",
            *(
                f"{node}, a replica of the source, could not be reached. If promoted, it accepts writes."
                for node in self.writes.open_replicas
            ),
        ]


class SyncSession:
    """One full copy, and the writes after it. Once it `is_ending`, a failure ends the import."""

    def __init__(self, job: LiveImport) -> None:
        self.is_ending = False
        self.followed_s = 0.0
        self._job = job
        self._order, self._outcome = job.order, job.outcome
        self._source = LiveSource(Fleet(job.order.credentials), job.order, job.origin, job.on_notice)
        self._source.evictions = job.evictions
        self._meter = TransferMeter(job.on_progress, job.origin.title)
        self._followers: list[Follower] = []
        self._loaded_at: float | None = None
        self._recorded: list[History] = []
        self._revived: dict[int, set[bytes]] = {}
        self._background = trio.CancelScope(shield=True)

    @property
    def origin(self) -> DataSource:
        return self._source.origin

    async def run(self) -> None:
        """Copies the keys and follows the writes. Raises CtlError."""
        with as_ctl_errors():
            async with AsyncExitStack() as stack:
                await stack.enter_async_context(self._source.fleet)
                await self._open_target(stack)
                await self._open_source(stack)
                try:
                    await self._replicate()
                finally:
                    if self._recorded and not self._outcome.closed:
                        await self._record_histories()

    async def _open_target(self, stack: AsyncExitStack) -> None:
        order, into = self._order, self._order.into
        fleet = await stack.enter_async_context(Fleet(into.credentials))
        first = await gather(fleet, into.seeds)
        seeds = tuple(view.address for view in first.views)  # the given ones may fail
        self._job.order = replace(order, into=replace(into, seeds=seeds))
        primaries = tuple(primary_addresses(first))
        lock = await stack.enter_async_context(
            locked(into.credentials, primaries, "import", node_count=len(seeds))
        )
        self._snapshot = await gather(fleet, seeds)
        self._job.journal = self._journal = ImportJournal(self.origin, self._snapshot, order.selection)
        self._require_journal()
        hold = partial(self._hold, lock)
        self._target = target = LiveTarget(
            fleet, self._snapshot, order.selection, hold, may_evict=into.ignore_maxmemory
        )
        announcer = await stack.enter_async_context(announcing(into.credentials, CLIENT_NAME))
        if order.stops_expiry and any(keeps_import_mode(member.server) for member in first.members):
            stack.enter_context(guarding(into.credentials, target.marks))
        stack.push_async_callback(self._close_target)
        await target.open(ends_any_mode=self._journal.predates_marks)
        self._job.created_users = self._journal.users() | self._job.created_users
        await self._job.copy_users(self._source, target)
        infos = [await read_info(self._source.fleet, node) for node in self.origin.nodes]
        source_bytes = sum(int(info.get("used_memory", 0)) for info in infos)
        if order.stops_expiry and not target.may_fill_caches(source_bytes):
            await target.stop_expiry(announcer)

    async def _open_source(self, stack: AsyncExitStack) -> None:
        order, target, journal = self._order, self._target, self._journal
        histories = await self._source.look()
        self._job.first_histories = self._job.first_histories or histories
        closing = self.origin.nodes if order.cuts_over else ()
        self._script_calls = await script_calls(self._source.fleet, closing)
        self._clocks = await self._read_clocks()
        target.clock_offset_ms = self._clocks.offset_ms
        self._into = destination = ApplyContext(
            target,
            await commands_of(target.fleet, target.owner(0)),
            await databases_of(target.fleet, self._snapshot, order.selection),
            journal,
            FunctionLoader(target, order.into.existing, self._outcome, journal.record_removal),
            self._outcome,
        )
        kind: type[NotifiedFollower | SourceFollower] = NotifiedFollower if order.scans else SourceFollower
        for shard, history in enumerate(histories):
            shift = self._clocks.shift(shard)
            follower = kind(FollowedShard(self._source, shard, history, shift, order, destination))
            self._followers.append(await stack.enter_async_context(follower))
        self._control = await stack.enter_async_context(Fleet(order.credentials))
        self._verifier = SyncVerifier(
            order=self._job.order,
            source=self._source,
            followers=self._followers,
            into=destination,
            clocks=self._clocks,
            first_histories=histories,
            catch_up=self._catch_up,
            require_unchanged=self._require_unchanged,
            is_ending=lambda: self.is_ending,
            resynced_for=self._job.resynced_for,
            on_progress=self._job.on_progress,
        )

    async def _read_clocks(self) -> Clocks:
        return await read_clocks(
            self._source.fleet, self.origin.nodes, self._target.fleet, self._target.primaries
        )

    async def _hold(self, lock: Lock) -> None:
        """The lock's lease may have expired while ctl stalled."""
        try:
            lock.check()
        except LockLostError:
            await lock.regain()
            self._require_journal()

    def _require_journal(self) -> None:
        if self._job.has_copied and not exists(self._journal.path):
            raise CtlError("the import's journal is gone, so another import may have cut over meanwhile")

    async def _close_target(self) -> None:
        if self._target.replaced_count:
            self._outcome.lasting_notes.append(
                f"The import has replaced {count(self._target.replaced_count, 'key')} of the cluster's own, "
                f"such as {name_of(self._target.last_replaced)!r}."
            )
        with trio.CancelScope(shield=True):
            for node in await self._target.close():
                note = f"{node} may still be in import mode, in which no key expires. `{EXPIRY_ON}` ends it."
                if self._outcome.closed or self._job.is_stopped:
                    self._outcome.notes.append(note)
                else:
                    self._job.on_notice(note)

    async def _replicate(self) -> None:
        """The followers' tasks are shielded from Ctrl-C, so that they can still catch up after it."""
        draining, is_loaded = trio.CancelScope(shield=True), trio.Event()

        async def follow() -> None:
            await is_loaded.wait()
            await concurrently(each.apply for each in self._followers)

        async def in_background() -> None:
            try:
                with self._background:
                    reads = [partial(each.read, self._meter) for each in self._followers]
                    watches = [
                        partial(self._watch, each) for each in (self._look_at_source, self._look_at_target)
                    ]
                    await concurrently([follow, *reads, *watches])
            finally:
                draining.cancel()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(in_background)
            try:
                await self._load()
                is_loaded.set()
                if not self._order.cuts_over:
                    await self._follow_until_stopped(draining)
                elif self._outcome.is_complete:
                    await self.cut_over()
            finally:
                self._background.cancel()

    async def _load(self) -> None:
        """Copies all keys. Nothing is changed before all snapshots are here."""
        for follower in self._followers:
            await follower.is_ready.wait()
        if not self._job.has_copied:
            await self._source.require_keys_of(self._job.first_histories)
        choice = None if self._job.has_copied else self._order.leftovers  # it was made for what had happened
        old, definitions = await self._old_copy(choice)
        self._into.functions.take_over(definitions)
        self._journal.begin(old, self._target.own_keys, definitions)
        await self._record_histories()
        self._job.record_users()
        self._job.has_copied = True
        existing, meter = self._order.into.existing, self._meter
        loader = LiveLoader(
            self._target,
            self._journal,
            existing,
            self._outcome,
            old,
            on_written=lambda _, n: meter.add(0, n),
            before_removal=None if choice else self._save_leftovers,
        )
        await loader.run(
            partial(concurrently, [partial(each.load, loader, meter) for each in self._followers])
        )
        report_split_rules(self._order, loader)
        self._loaded_at = trio.current_time()
        own = [keys for keys in self._target.own_keys.values() if keys]
        if own and (existing == "replace" or self._outcome.resyncs):
            self._outcome.notes.append(
                f"The cluster keeps {count(sum(map(len, own)), 'key')} that the source does not have, "
                f"such as {name_of(min(own[0]))!r}."
            )

    async def _old_copy(self, choice: Leftovers | None) -> tuple[dict[int, NameTable], set[Removal]]:
        """The keys and definitions that the new copy replaces. All others are the cluster's own.

        Leftover definitions are removed, since their names could be in its way.
        """
        target, job, definitions = self._target, self._job, self._journal.definitions
        await target.find_own_keys()
        old = {db: keys.intersection(target.own_keys[db]) for db, keys in self._journal.keys.items()}
        if self._journal.is_finished and job.order.into.existing != "replace":
            choice = "keep"  # since the cut-over they are the cluster's
        follows_source = choice == "remove" or not self._journal.is_finished
        may_have_revived = follows_source and self._journal.may_have_lost_deletions()
        self._revived = revived = {
            db: found
            for db, keys in target.own_keys.items()
            if may_have_revived and (found := self._journal.deleted_among(db, keys))
        }
        if choice == "keep" or not (definitions or revived or any(old.values())):
            return {}, set()
        going = await leftover_definitions(job.order, self.origin, definitions)
        if job.has_copied and (loss := await self._source.loss_since(self._journal.histories())):
            raise SourceLostDataError(loss)
        if choice != "remove":
            await check_leftovers(job.order, self._source, self._journal)
        if revived:
            await self._save_revived(revived)
        for db, keys in target.own_keys.items():
            old.setdefault(db, NameTable()).update(revived.get(db, ()))
            keys.difference_update(old[db])
        await target.remove_definitions(going)
        return old, definitions - going

    async def _save_revived(self, keys: dict[int, set[bytes]]) -> None:
        """Nothing tells a lost deletion from a key that a client has created under the same name."""
        why = "probably in a restart or a failover of the cluster"
        await self._save(keys, f"that the import had deleted came back, {why}. It follows the source")

    async def _save_leftovers(self, leftovers: dict[int, NameTable]) -> None:
        """No counter proves that the source's clients have deleted them."""
        unsaved = {db: keys.difference(self._revived.get(db, ())) for db, keys in leftovers.items()}
        if any(unsaved.values()):
            await self._save(unsaved, "of the earlier copy left the source. The cluster follows it")

    async def _save(self, keys: Mapping[int, Collection[bytes]], event: str) -> None:
        path = await save_keys(self._target, keys, self._journal.path.parent)
        text = f"{count(sum(map(len, keys.values())), 'key')} {event}; the old values are in {path}"
        self._job.on_notice(text)
        self._outcome.lasting_notes.append(f"{text}.")

    async def _record_histories(self) -> None:
        """Saves how far each source has been followed. A thread waits for the disk, even during a stop."""
        if (histories := [follower.history for follower in self._followers]) != self._recorded:
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(self._journal.record_histories, histories)
            self._recorded = histories

    async def _watch(self, look: Callable[[], Awaitable[None]]) -> None:
        while True:
            if not self.is_ending:
                await look()
            if self._loaded_at is not None:
                self.followed_s = trio.current_time() - self._loaded_at
                await self._record_histories()
                self._show_lag()
            await trio.sleep(WATCH_EVERY_S)

    def _show_lag(self) -> None:
        if not self._verifier.is_comparing:
            behind = sum(follower.behind for follower in self._followers)
            unit = "keys" if self._order.scans else "bytes"
            self._meter.title = f"{self.origin.title} · following, {behind:,} {unit} behind"
            self._meter.add(0)

    async def _require_unchanged(self) -> None:
        """Raises ResyncError if slots have moved, a clock was set, or the cluster has failed over."""
        await concurrently([self._look_at_source, self._look_at_target])

    async def _require_no_evictions(self) -> None:
        """The last check, after the last write. A comparison misses keys that both sides have lost, and
        those that the cluster will evict once import mode ends. Raises CtlError.
        """
        await self._target.require_room()
        self._outcome.note_evictions(await self._target.count_evicted())
        self._source.require_no_evictions()

    async def _look_at_source(self) -> None:

        async def look() -> Clocks:
            await self._observe()
            return await self._read_clocks()

        try:
            clocks = await look()
        except LinkError:  # ctl has stalled, or the source was lost just now
            clocks = await look()
        if self._clocks.has_stepped(clocks):
            raise ResyncError("the clock of the source or the cluster was set")

    async def _look_at_target(self) -> None:
        try:
            now = await gather(self._target.fleet, self._target.primaries)
        except UnreachableError:  # all questions time out if ctl itself stalls
            now = await gather(self._target.fleet, self._target.primaries)
        if why := changed(self._snapshot, now):
            raise ResyncError(f"the cluster's slot map changed: {why}")
        await self._target.ping()

    async def _observe(self) -> dict[Address, int] | None:
        """The offset of each source; None while a follower is not yet on its primary's history."""
        asked_at = trio.current_time()
        pairs = list(zip(self._followers, await self._source.look(), strict=True))
        followed = [follower.observe(history, asked_at) for follower, history in pairs]
        return {follower.node: history.offset for follower, history in pairs} if all(followed) else None

    async def _catch_up(self) -> None:
        """Returns once the cluster has all that the sources have now."""
        async for _ in Polling(every_s=POLL_S):
            if (offsets := await self._observe()) is not None:
                await self._reach(offsets)
                if offsets.keys() == set(self.origin.nodes):
                    return

    async def _reach(self, offsets: dict[Address, int]) -> None:
        await concurrently([partial(each.reach, offsets[each.node]) for each in self._followers])

    async def _follow_until_stopped(self, draining: trio.CancelScope) -> None:
        verifier = self._verifier
        try:
            if self._order.scans and self._outcome.is_complete:
                await verifier.try_notifications()
                self._job.on_notice("the copy is complete; stop the clients, then press Ctrl-C to verify it")
            await Polling(every_s=WATCH_EVERY_S).until(lambda: self._outcome.conflict_count)
        except trio.Cancelled:
            if not draining.cancel_called:
                self.is_ending, draining.deadline = True, trio.current_time() + DRAIN_S
                with draining:
                    await self._catch_up()
                    if self._outcome.is_complete:
                        draining.deadline = math.inf
                        await verifier.recopy_vector_sets()
                        await (verifier.verify_at_rest if self._order.scans else verifier.verify_unstreamed)()
                    await self._require_unchanged()
                    verifier.require_no_flush()
                    # Sentinels send clients away before they demote a primary.
                    if self._job.origin.watched is not False:
                        require = partial(require_replica, self._control, self.origin.nodes[0])
                        await concurrently(partial(require, each) for each in self.origin.replicas)
                        await self._catch_up()  # they may have done so just now
                    await concurrently(follower.finish for follower in self._followers)
                    await self._require_no_evictions()
                    self._job.origin, self._job.is_stopped = self.origin, True
            raise

    # The cut-over

    async def cut_over(self) -> None:
        """Returns once the sources refuse writes, or early if something was left out. On failure, lets the
        sources accept writes again and raises CtlError.
        """
        verifier = self._verifier
        if not self._order.scans:
            await verifier.verify(lambda comparison: self._close_source(partial(verifier.settle, comparison)))
            return
        await verifier.try_notifications()
        if self._outcome.is_complete:  # some writes send no notification, so all is compared again
            await self._close_source(partial(verifier.verify, verifier.settle))

    async def _close_source(self, settle: Callable[[], Awaitable[list[Difference]]]) -> list[Difference]:
        """Returns the differences that `settle` finds during the pause. With any, the sources stay open."""
        await self._wait_for_short_lag()
        async with without_transactions(self._control, self.origin.snapshot, self._order.pause_s):
            return await self._pause_and_refuse(settle)

    async def _pause_and_refuse(self, settle: Callable[[], Awaitable[list[Difference]]]) -> list[Difference]:
        started = trio.current_time()
        self._set_ending(True)
        self._job.writes = writes = SourceWrites(self._control, self.origin.nodes, self.origin.replicas)
        try:
            await writes.pause(self._order.pause_s)
            with trio.fail_at(started + 0.9 * self._order.pause_s):
                await self._reach(await writes.offsets())
                if self._script_calls and (self._order.scans or self._target.has_transactions):
                    now = await script_calls(self._control, self.origin.nodes)
                    require_no_scripts(self._script_calls, now)
                await self._verifier.recopy_vector_sets()
                differences = await settle()
                if differences or not self._outcome.is_complete:
                    await writes.take_back()
                    self._set_ending(False)
                    return differences
                await writes.refuse()
                if writes.open_replicas and self._job.origin.watched is not False:
                    await require_attached(self._control, self.origin.nodes[0], writes.open_replicas)
                await self._reach(await writes.offsets())  # another client may have ended the pause
                await self._require_unchanged()
                self._verifier.require_no_flush()
                await self._require_no_evictions()
            await trio.lowlevel.checkpoint()
        except BaseException as error:
            await writes.take_back()
            if isinstance(error, trio.TooSlowError):
                raise CtlError(
                    "the source's write pause is nearly over, and the cluster is not verified yet",
                    "Give a longer --pause.",
                ) from None
            raise
        self._job.uninterruptible.shield = True
        self._background.cancel()
        self._job.origin = self.origin
        self._outcome.closed = self.origin.nodes
        self._outcome.notes += script_warnings(self._script_calls)
        with trio.CancelScope(shield=True):
            await writes.unpause()
        self._outcome.paused_ms = round((trio.current_time() - started) * 1000)
        self._journal.finish()
        return []

    def _set_ending(self, is_ending: bool) -> None:
        """While clients wait, a failure ends the cut-over at once."""
        self.is_ending = is_ending
        self._source.is_patient = not is_ending

    async def _wait_for_short_lag(self) -> None:
        """Gives up after --timeout: a pause lets the cluster catch up in any case."""
        deadline = trio.current_time() + self._order.timeout_s
        while (started := trio.current_time()) < deadline:
            await self._catch_up()
            if trio.current_time() - started < LAG_MAX_S:
                return
