"""Imports from sources that keep serving, as their replica, until Ctrl-C or a cut-over.

A *sync* receives a snapshot of each source, removes all that the journal lists from the cluster, loads the
snapshots and then applies the streams. It needs both sides to keep their primaries and slots: a failover may
lose writes, and the streams of two shards have no common order for a key that moves. After such a change, or
after ctl was killed, a new sync starts. It relies on nothing that an earlier one wrote, so no command counts
twice and no deleted key survives.

A cut-over verifies the cluster while the sources still serve. Then it pauses their writes, applies the last
ones and makes the sources refuse writes: see `ctl.importing.execute.cutover`.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field, replace
from functools import partial

import trio

from ctl.backup.execute.keys import commands_of
from ctl.backup.execute.restore.load import FunctionLoader
from ctl.backup.execute.restore.run import databases_of, stoppable
from ctl.backup.execute.take import TransferMeter
from ctl.backup.plan.backup import TransferProgress, changed, opened
from ctl.backup.plan.restore import RestoreResult, check_target
from ctl.errors import CtlError, UnreachableError
from ctl.execute.context import primary_addresses
from ctl.execute.fleet import Fleet, as_ctl_errors, concurrently
from ctl.execute.gather import gather
from ctl.execute.lock import LockLostError, locked
from ctl.importing.execute.apply import ApplyContext
from ctl.importing.execute.cutover import SourceWrites
from ctl.importing.execute.follower import SourceFollower
from ctl.importing.execute.journal import ImportJournal
from ctl.importing.execute.run import ImportOptions, inspect_server, offsets_of
from ctl.importing.execute.target import DatabaseReplacedError, LiveLoader, LiveTarget, ResyncError
from ctl.importing.execute.users import copy_users
from ctl.importing.plan import RESUME
from ctl.plan.findings.imports import EXPIRY_ON
from ctl.snapshot import Address, ClusterSnapshot
from ctl.sources.plan.origin import DataSource
from ctl.text import count, listed, name_of
from ctl.verify.execute.comparison import Comparison
from ctl.verify.execute.run import VerifyOptions, comparing
from ctl.verify.plan import Difference, VerifyReport

LOOK_EVERY_S = 1.0
POLL_S = 0.005
DRAIN_S = 30.0
SYNCS_MAX = 5
"""In a row, each ending within `HEALTHY_S` of its load."""
HEALTHY_S = 60.0
STABLE_S = 0.5
VERIFICATIONS_MAX = 3
LAG_MAX_S = 0.2
"""Writes are paused only once the cluster lags by less than this."""
SETTLE_S = 0.4
"""How much of the pause may go into comparing the keys that never stood still."""


@dataclass
class LiveImport:
    """What outlasts a sync. It `is_stopped` once the cluster has caught up after Ctrl-C."""

    order: ImportOptions
    origin: DataSource
    on_progress: Callable[[TransferProgress], None]
    on_notice: Callable[[str], None]
    outcome: RestoreResult = field(default_factory=RestoreResult)
    uninterruptible: trio.CancelScope = field(default_factory=trio.CancelScope)
    writes: SourceWrites | None = None
    is_stopped: bool = False
    resynced_for: set[Difference] = field(default_factory=set)

    async def run(self) -> RestoreResult:
        """Runs the import. Raises CtlError with a hint on how to resume."""
        started, outcome = trio.current_time(), self.outcome
        with self.uninterruptible:
            try:
                await stoppable(self._until_stopped, outcome, RESUME)
            except CtlError as error:
                if self.order.mode == "cutover":
                    raise self._no_cutover(error) from error
                raise
        outcome.took_ms = round((trio.current_time() - started) * 1000)
        outcome.notes[:0] = self._last_notes()
        return outcome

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
        deadline = trio.current_time() + self.order.timeout_s
        while trio.current_time() < deadline:
            origin, target = await self._find_source(), await self._usable_target()
            if origin is None and self.origin.snapshot is None and not self.origin.replicas:
                return False  # nothing can take over
            if origin is not None and target is not None:
                now = [each for each in (origin.snapshot, target) if each is not None]
                if before and not any(map(changed, before, now)):
                    self._follow(origin, cause)
                    return True
                before, deadline = now, trio.current_time() + self.order.timeout_s
            await trio.sleep(STABLE_S)
        return False

    def _follow(self, origin: DataSource, cause: CtlError) -> None:
        has_written = self.outcome.restored or self.outcome.commands
        if has_written and not origin.databases and not isinstance(cause, DatabaseReplacedError):
            raise CtlError(
                f"{origin.title} is empty now, so the cluster may have the only copy of its data",
                "Resuming removes that copy.",
            )
        self.origin = origin

    async def _find_source(self) -> DataSource | None:
        for node in (*self.origin.nodes, *self.origin.replicas):
            with suppress(CtlError):
                found = await inspect_server(self.order, node)
                if self.origin.is_replica or not found.is_replica:
                    return found
        return None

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
            hint = f"`{origin.reopening}` makes it accept writes again."
        return CtlError(text, f"{hint} {error.hint}".strip(), status=error.status)

    def _last_notes(self) -> list[str]:
        origin = self.origin
        if self.writes is None:
            return ["Replication from the source has ended. The cluster does not get its later writes."]
        if not self.outcome.closed:
            return [f"The cut-over did not happen: {origin.title} still accepts writes."]
        return [
            f"Send clients to the cluster: {origin.title} refuses writes from now on (NOREPLICAS). "
            f"`{origin.reopening}` makes it accept writes again.",
            *(
                f"{node}, a replica of the source, could not be reached. If promoted, it accepts writes."
                for node in self.writes.open_replicas
            ),
        ]


class SyncSession:
    """One full sync, and the replication after it. Once it `is_ending`, a failure ends the import."""

    def __init__(self, job: LiveImport) -> None:
        self.is_ending = False
        self.followed_s = 0.0
        self._job = job
        self._order, self._origin, self._outcome = job.order, job.origin, job.outcome
        self._source = Fleet(job.order.credentials)
        self._meter = TransferMeter(job.on_progress, job.origin.title)
        self._followers: list[SourceFollower] = []
        self._is_verifying = False
        self._background = trio.CancelScope(shield=True)

    async def run(self) -> None:
        """Loads the snapshots and follows the streams. Raises CtlError."""
        with as_ctl_errors():
            async with AsyncExitStack() as stack:
                await self._open(stack)
                await self._replicate()

    async def _open(self, stack: AsyncExitStack) -> None:
        order, origin, into = self._order, self._origin, self._order.into
        await stack.enter_async_context(self._source)
        fleet = await stack.enter_async_context(Fleet(into.credentials))
        first = await gather(fleet, into.seeds)
        seeds = tuple(view.address for view in first.views)  # the given ones may fail
        self._job.order = replace(order, into=replace(into, seeds=seeds))
        primaries = tuple(primary_addresses(first))
        lock = await stack.enter_async_context(
            locked(into.credentials, primaries, "import", node_count=len(seeds))
        )
        self._snapshot = await gather(fleet, seeds)
        self._target = target = LiveTarget(fleet, self._snapshot, lock.check, may_evict=into.ignore_maxmemory)
        stack.push_async_callback(self._close_target)
        await target.open(stop_expiry=not into.ignore_maxmemory)  # import-mode would stop eviction too
        self._journal = journal = ImportJournal(origin, self._snapshot, order.selection)
        destination = ApplyContext(
            target,
            await commands_of(fleet, target.owner(0)),
            await databases_of(fleet, self._snapshot, order.selection),
            journal,
            FunctionLoader(target, into.existing, self._outcome, journal.record_removal),
            self._outcome,
        )
        for node in origin.nodes:
            follower = SourceFollower(
                self._source, node, order, destination, is_clustered=origin.snapshot is not None
            )
            self._followers.append(await stack.enter_async_context(follower))
        if order.mode == "cutover":
            control = await stack.enter_async_context(Fleet(order.credentials))
            self._job.writes = SourceWrites(control, origin.nodes, origin.replicas)

    async def _close_target(self) -> None:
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
            await concurrently([self._watch, *(each.apply for each in self._followers)])

        async def in_background() -> None:
            try:
                with self._background:
                    await concurrently(
                        [follow, *(partial(each.read, self._meter) for each in self._followers)]
                    )
            finally:
                draining.cancel()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(in_background)
            try:
                await self._load()
                is_loaded.set()
                if self._job.writes is None:
                    await self._follow_until_stopped(draining)
                elif self._outcome.is_complete:
                    await self.cut_over(self._job.writes)
            finally:
                self._background.cancel()

    async def _load(self) -> None:
        """Loads the sources' snapshots. Nothing is removed before all snapshots are here."""
        for follower in self._followers:
            await follower.has_snapshot.wait()
        await self._target.remove_imported(self._journal)
        self._journal.begin()
        await self._target.find_own_keys(self._order.selection)
        existing, meter = self._order.into.existing, self._meter
        loader = LiveLoader(
            self._target, self._journal, existing, self._outcome, lambda _, n: meter.add(0, n)
        )
        await loader.run(partial(concurrently, [partial(each.load, loader) for each in self._followers]))
        await copy_users(self._order.users, self._source, self._origin, self._target, existing, self._outcome)
        if own := [keys for keys in self._target.own_keys.values() if keys and existing == "replace"]:
            self._outcome.notes.append(
                f"The cluster keeps {count(sum(map(len, own)), 'key')} that the source does not have, "
                f"such as {name_of(min(own[0]))!r}."
            )

    async def _watch(self) -> None:
        started = trio.current_time()
        while True:
            if not self.is_ending:
                await self._require_unchanged()
            self.followed_s = trio.current_time() - started
            if not self._is_verifying:
                behind = sum(follower.received - follower.settled for follower in self._followers)
                self._meter.title = f"{self._origin.title} · following, {behind:,} bytes behind"
                self._meter.add(0)
            await trio.sleep(LOOK_EVERY_S)

    async def _require_unchanged(self) -> None:
        """Raises ResyncError if either side has failed over or moved slots."""

        async def source() -> None:
            if self._origin.snapshot is None:
                await offsets_of(self._source, self._origin)
            elif why := changed(self._origin.snapshot, await gather(self._source, self._origin.nodes)):
                raise ResyncError(f"the source's slot map changed: {why}")

        async def target() -> None:
            if why := changed(self._snapshot, await gather(self._target.fleet, self._target.primaries)):
                raise ResyncError(f"the cluster's slot map changed: {why}")

        await concurrently([source, target, self._target.ping])

    async def _catch_up(self) -> None:
        """Returns once the cluster has all that the sources have now."""
        await self._reach(await offsets_of(self._source, self._origin))

    async def _reach(self, offsets: dict[Address, int]) -> None:
        while any(follower.settled < offsets[follower.node] for follower in self._followers):
            await trio.sleep(POLL_S)

    async def _follow_until_stopped(self, draining: trio.CancelScope) -> None:
        try:
            while not self._outcome.conflict_count:
                await trio.sleep(LOOK_EVERY_S)
        except trio.Cancelled:
            if not draining.cancel_called:
                self.is_ending, draining.deadline = True, trio.current_time() + DRAIN_S
                with draining:
                    await self._catch_up()
                    await self._require_unchanged()
                    await concurrently(follower.finish for follower in self._followers)
                    self._job.is_stopped = True
            raise

    # The cut-over

    async def cut_over(self, writes: SourceWrites) -> None:
        """Returns once the sources refuse writes, or early if something was left out. On failure, lets the
        sources accept writes again and raises CtlError.
        """
        order, node = self._job.order, self._origin.nodes[0]
        is_shared = any(self._target.own_keys.values())
        job = VerifyOptions(
            order.into.seeds, order.into.credentials, order.selection, is_shared, order.timeout_s
        )
        self._is_verifying = True
        for attempt in range(1, VERIFICATIONS_MAX + 1):
            async with comparing(job, node, order.credentials, self._catch_up) as comparison:
                differences = _differences(await comparison.run(self._job.on_progress))
                await self._require_unchanged()
                if not differences and self._outcome.is_complete:
                    differences = await self._close_source(writes, comparison)
            if self._outcome.closed or not self._outcome.is_complete:
                return
            if attempt == VERIFICATIONS_MAX or any(each.kind == "extra" for each in differences):
                raise CtlError(
                    f"the cluster differs from the source: {listed(map(str, differences), limit=3)}",
                    "Check that no client writes to the cluster. `ctl cluster verify` lists all differences.",
                )
            await self._repair(differences)

    async def _repair(self, differences: list[Difference]) -> None:
        if definition := next((each for each in differences if each.subject != "key"), None):
            text = f"the cluster differs from the source: {definition}"
            if definition in self._job.resynced_for:
                raise CtlError(
                    text, "Without --replace, an index that the cluster has already stays as it is."
                )
            self._job.resynced_for.add(definition)
            raise ResyncError(text)
        for each in differences:
            owner = self._origin.owner_of(each.db, each.name)
            follower = next(follower for follower in self._followers if follower.node == owner)
            follower.applier.mark_stale(each.db, [each.name])
        self._outcome.notes.append(
            f"{count(len(differences), 'key')} differed and had to be copied again, such as {differences[0]}."
        )
        await concurrently(follower.next_pass for follower in self._followers)

    async def _close_source(self, writes: SourceWrites, comparison: Comparison) -> list[Difference]:
        """Returns the differences that show only during the pause. With any, the sources stay open."""
        await self._wait_for_short_lag()
        started = trio.current_time()
        self._set_ending(True)
        try:
            await writes.pause(self._order.pause_s)
            with trio.fail_at(started + 0.9 * self._order.pause_s):
                await self._reach(await writes.offsets())
                differences = await self._settle(comparison)
                if differences or not self._outcome.is_complete:
                    await writes.take_back()
                    self._set_ending(False)
                    return differences
                await writes.refuse()
                await self._reach(await writes.offsets())  # another client may have ended the pause
                await self._require_unchanged()
            await trio.lowlevel.checkpoint()
        except BaseException as error:
            await writes.take_back()
            if isinstance(error, trio.TooSlowError):
                raise CtlError(
                    "the source's write pause is nearly over, and the cluster still lacks some of its writes",
                    "Give a longer --pause.",
                ) from None
            raise
        self._job.uninterruptible.shield = True
        self._background.cancel()
        self._outcome.closed = self._origin.nodes
        with trio.CancelScope(shield=True):
            await writes.unpause()
        self._outcome.paused_ms = round((trio.current_time() - started) * 1000)
        self._journal.remove()
        return []

    def _set_ending(self, is_ending: bool) -> None:
        """While clients wait, a failure ends the cut-over at once."""
        self.is_ending = is_ending
        for follower in self._followers:
            follower.may_reconnect = not is_ending

    async def _wait_for_short_lag(self) -> None:
        """Gives up after --timeout: a pause lets the cluster catch up in any case."""
        deadline = trio.current_time() + self._order.timeout_s
        while (started := trio.current_time()) < deadline:
            await self._catch_up()
            if trio.current_time() - started < LAG_MAX_S:
                return

    async def _settle(self, comparison: Comparison) -> list[Difference]:
        """Compares the keys that kept changing, and definitions, which a Shoal cluster does not stream."""
        report = comparison.report
        for difference in await comparison.different_definitions() if self._origin.snapshot else ():
            report.add(difference)
        with trio.move_on_after(min(SETTLE_S, self._order.pause_s / 3)):
            await comparison.settle()
        if differences := _differences(report):
            return differences
        self._outcome.verified = True
        self._outcome.keys_in_cluster = max(report.keys - len(report.undecided), 0)
        self._outcome.notes += [
            f"{count(number, 'value')} may differ in {part}, which the source does not replicate exactly."
            for part, number in report.tolerated.items()
        ]
        if report.unlisted:
            self._outcome.notes.append(f"Not compared: {report.unlisted}.")
        if report.undecided:
            self._outcome.notes.append(
                f"{count(len(report.undecided), 'key')} changed too often to be verified, "
                f"such as {name_of(report.undecided[0].name)!r}."
            )
        return []


def _differences(report: VerifyReport) -> list[Difference]:
    """Selects the differences that prevent a cut-over.

    The cluster may have libraries and search definitions of its own.
    """
    return [each for each in report.differences if each.subject == "key" or each.kind != "extra"]
