"""Compares the cluster with the source during a live import, and has the keys that differ copied again.

A cut-over compares everything. So does the end of an import by notifications, since some writes send none.
The end of an import by replication compares only what the stream does not vouch for.
"""

import re
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial

from ctl.backup.plan.backup import TransferProgress
from ctl.backup.plan.selection import EVERYTHING
from ctl.core.execute.connect.fleet import concurrently
from ctl.core.execute.keys.scan import Scan
from ctl.core.plan.loss_signs import calls_in
from ctl.errors import CtlError
from ctl.importing.execute.apply import ApplyContext
from ctl.importing.execute.follower import Follower
from ctl.importing.execute.leftovers import leftover_definitions
from ctl.importing.execute.notifications import NotifiedFollower
from ctl.importing.execute.run import ImportOptions
from ctl.importing.execute.source import LiveSource
from ctl.importing.execute.target import SCAN_KEYS, ResyncError
from ctl.importing.plan import History
from ctl.sources.execute.clocks import Clocks
from ctl.sources.execute.defaults import check_defaults
from ctl.sources.plan.origin import databases_to_scan
from ctl.text import count, listed, name_of
from ctl.verify.execute.comparison import Comparison
from ctl.verify.execute.run import COMPARISONS_MAX, VerifyOptions, comparing
from ctl.verify.execute.side import NodeLostError
from ctl.verify.plan import LISTED_MAX, Difference, VerifyReport

VERIFICATIONS_MAX = 3
_MAY_BE_SILENT = re.compile(r"swapdb|x(?!add$).*|v.*|(?!json\.).*\..*").fullmatch
"""The writes that some server sends no notification for: to consumer groups, vector sets and modules."""


@dataclass(kw_only=True)
class SyncVerifier:
    """Verifies one sync, which provides `catch_up`, `require_unchanged` and `is_ending`.

    `resynced_for` has the differences for which an earlier sync has started over. All methods raise CtlError.
    """

    order: ImportOptions
    source: LiveSource
    followers: Sequence[Follower]
    into: ApplyContext
    clocks: Clocks
    first_histories: Sequence[History]
    catch_up: Callable[[], Awaitable[None]]
    require_unchanged: Callable[[], Awaitable[None]]
    is_ending: Callable[[], bool]
    resynced_for: set[Difference]
    on_progress: Callable[[TransferProgress], None]
    is_comparing: bool = field(default=False, init=False)

    @asynccontextmanager
    async def _comparing(self) -> AsyncIterator[Comparison]:
        order, own_keys = self.order, self.into.target.own_keys
        is_shared = any(own_keys.values())
        job = VerifyOptions(
            order.into.seeds, order.into.credentials, order.selection, is_shared, order.timeout_s
        )
        async with comparing(
            job, self.source.origin.nodes[0], order.credentials, self.catch_up
        ) as comparison:
            comparison.shift_of = self.clocks.by_key(self.source.origin)
            comparison.imported = self.into.journal.keys
            if await self.into.target.count_evicted():
                comparison.may_lack = self.into.target.may_evict_from
            self.is_comparing = True
            yield comparison
            self.is_comparing = False

    async def _compare_keys(self, comparison: Comparison) -> list[Difference]:
        """Compares again after a flush, which may have hit keys that were already found equal."""
        for _ in range(COMPARISONS_MAX):
            await self.into.target.ping()
            self.into.target.flushed_node, comparison.report = None, VerifyReport()
            differences = _differences(await comparison.run(self.on_progress))
            await self.into.target.ping()
            if differences or self.into.target.flushed_node is None:
                break
        return differences

    def require_no_flush(self) -> None:
        """Raises CtlError if no comparison has followed the last flush in the cluster."""
        if (node := self.into.target.flushed_node) is not None and self.into.outcome.is_complete:
            raise CtlError(
                f"{node} may have received FLUSHDB, SWAPDB or CONFIG RESETSTAT, so keys may be missing",
                "Try again while nobody sends these commands.",
            )

    async def verify(self, conclude: Callable[[Comparison], Awaitable[list[Difference]]]) -> list[Difference]:
        """Compares and repairs until `conclude` finds no difference either, or something was left out.

        So it returns none. Raises CtlError if they persist.
        """
        for attempt in range(1, VERIFICATIONS_MAX + 1):
            try:
                async with self._comparing() as comparison:
                    differences = await self._compare_keys(comparison)
                    await self.require_unchanged()
                    if not differences and self.into.outcome.is_complete:
                        differences = await conclude(comparison)
            except NodeLostError:
                if self.is_ending() or attempt == VERIFICATIONS_MAX:
                    raise
                await self.catch_up()  # the source may be failing over
                continue
            if not differences or not self.into.outcome.is_complete:
                break
            await self._repair(differences, is_final=attempt == VERIFICATIONS_MAX)
        return []

    async def verify_at_rest(self) -> None:
        """Nothing stops the source's clients, so the result holds only if none of them writes.

        With a filter they may write other keys. No counter names keys, so a second comparison decides.
        """
        called = await self._writes_during(partial(self.verify, self.settle))
        if called and self.order.selection == EVERYTHING:
            raise _still_written(f"with {min(called).upper()}")
        if self.into.outcome.is_complete and any(map(_MAY_BE_SILENT, called)):
            called = await self._writes_during(self._require_equal_keys)
            if name := min(filter(_MAY_BE_SILENT, called), default=""):
                self.into.outcome.notes.append(
                    f"Clients of the source still run {name.upper()}, which may send no notification. "
                    "No selected key has changed between two comparisons."
                )

    async def _require_equal_keys(self) -> None:
        async with self._comparing() as comparison:
            changed = await self._compare_keys(comparison) or comparison.report.undecided
        if changed:
            raise _still_written(f"to {name_of(changed[0].name)!r}")

    async def _writes_during(self, compare: Callable[[], Awaitable[object]]) -> Counter[str]:
        """The source's write commands. Raises CtlError if a notification names a selected key."""
        notified = [each for each in self.followers if isinstance(each, NotifiedFollower)]
        for follower in notified:
            follower.last_written = None
        before = await self._write_calls()
        await compare()
        await self.catch_up()
        for follower in notified:
            if follower.last_written is not None:
                raise _still_written(f"to {name_of(follower.last_written)!r}")
        return await self._write_calls() - before

    async def _write_calls(self) -> Counter[str]:
        calls = Counter[str]()
        names = [name.decode() for name, info in self.into.table.items() if b"write" in info.flags]
        for history in await self.source.look():
            calls.update({name: calls_in(history.counters, [name]) for name in names})
        return calls

    async def recopy_vector_sets(self) -> None:
        """Copies those that may have changed outside the stream. Also raises LinkError, ReplyError."""
        if self.order.scans or not any(each.hides_vectors for each in self.first_histories):
            return
        histories = await self.source.look()
        for follower, first, now in zip(self.followers, self.first_histories, histories, strict=True):
            if not now.may_have_run_vadd(first):
                continue
            for db in databases_to_scan(now.counters):
                if self.into.databases.goal(db) is not None:
                    call = partial(self.source.fleet.call, follower.node, db=db)
                    async for keys in Scan(call, SCAN_KEYS, ("TYPE", "vectorset")):
                        for key in keys:
                            follower.mark_stale(db, key)
            await follower.next_pass()

    async def verify_unstreamed(self) -> None:
        """Compares what a stream does not vouch for: the search definitions of a Shoal cluster, libraries
        that only some shards may have changed, and the keys if commands may have depended on defaults that
        ctl cannot read, or the cluster was flushed or `needs_comparison`.
        """
        target = self.into.target
        await target.ping()
        may_differ = bool(target.needs_comparison or target.flushed_node) or (
            target.has_used_defaults
            and not await check_defaults(
                self.order.credentials, self.source.origin.nodes, target.fleet, target.primaries
            )
        )
        shards_may_differ = self.into.functions.has_followed and len(self.source.origin.nodes) > 1
        if not (may_differ or shards_may_differ or self.source.origin.is_shoal_cluster):
            return
        await self._remove_deleted_definitions()
        async with self._comparing() as comparison:
            if may_differ:
                await self._compare_keys(comparison)
            else:
                await comparison.compare_definitions()
        if differences := _differences(comparison.report):
            raise CtlError(_differs(differences), "`ctl cluster verify` lists all differences.")
        if comparison.report.undecided:
            raise _still_written(f"to {name_of(comparison.report.undecided[0].name)!r}")

    async def try_notifications(self) -> None:
        """Verifies while the source still serves, so that missing notifications show before clients stop."""
        async with self._comparing() as comparison:
            differences = _differences(await comparison.run(self.on_progress))
        await self.require_unchanged()
        if differences and self.into.outcome.is_complete:
            await self._repair(differences, is_final=len(differences) >= LISTED_MAX)

    async def _repair(self, differences: list[Difference], *, is_final: bool) -> None:
        if is_final or any(each.kind == "extra" for each in differences):
            notified = ", and that the source sends all keyspace notifications" * self.order.scans
            raise CtlError(
                _differs(differences),
                f"Check that no client writes to the cluster{notified}. "
                "`ctl cluster verify` lists all differences.",
            )
        if definition := next((each for each in differences if each.subject != "key"), None):
            text = f"the cluster differs from the source: {definition}"
            if definition in self.resynced_for:
                raise CtlError(
                    text, "Without --replace, an index that the cluster has already stays as it is."
                )
            self.resynced_for.add(definition)
            raise ResyncError(text)
        for each in differences:
            owner = self.source.origin.owner_of(each.db, each.name)
            follower = next(follower for follower in self.followers if follower.node == owner)
            follower.mark_stale(each.db, each.name)
        self.into.outcome.notes.append(
            f"{count(len(differences), 'key')} differed and had to be copied again, such as {differences[0]}."
        )
        await concurrently(follower.next_pass for follower in self.followers)

    async def settle(self, comparison: Comparison) -> list[Difference]:
        """Compares the keys that kept changing, and definitions, which a Shoal cluster does not stream."""
        report = comparison.report
        await self._remove_deleted_definitions()
        for difference in await comparison.different_definitions() if self.source.origin.snapshot else ():
            report.add(difference)
        await comparison.settle()
        if differences := _differences(report):
            return differences
        if report.undecided:
            raise _still_written(f"to {name_of(report.undecided[0].name)!r}")
        self.into.outcome.verified = True
        self.into.outcome.keys_in_cluster = sum(map(len, self.into.journal.keys.values()))
        self.into.outcome.keys_in_cluster -= comparison.evicted_count
        self.into.outcome.notes += [
            f"{count(number, 'value')} may differ in {part}, which the source does not replicate exactly."
            for part, number in report.tolerated.items()
        ]
        if report.unlisted:
            self.into.outcome.notes.append(f"Not compared: {report.unlisted}.")
        return []

    async def _remove_deleted_definitions(self) -> None:
        """Neither notifications nor the streams of a Shoal cluster report them."""
        if self.order.scans or self.source.origin.is_shoal_cluster:
            deleted = await leftover_definitions(
                self.order, self.source.origin, self.into.journal.definitions
            )
            if deleted:
                await self.catch_up()  # which fails if the source has lost them
                await self.into.target.remove_definitions(deleted)


def _differs(differences: list[Difference]) -> str:
    return f"the cluster differs from the source: {listed(map(str, differences), limit=3)}"


def _still_written(example: str) -> CtlError:
    return CtlError(
        f"the cluster is not verified: clients still write to the source, such as {example}",
        "Stop them all before you end the import.",
    )


def _differences(report: VerifyReport) -> list[Difference]:
    """Selects the differences that prevent a cut-over.

    The cluster may have libraries and search definitions of its own.
    """
    return [each for each in report.differences if each.subject == "key" or each.kind != "extra"]
