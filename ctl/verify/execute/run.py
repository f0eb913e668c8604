"""Verifies a cluster against a server or another cluster, or its replicas against their primaries."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial

import trio

from ctl.backup.plan.backup import TransferProgress, changed, opened
from ctl.backup.plan.selection import EVERYTHING, KeySelection
from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.keys.losses import noting_losses
from ctl.core.execute.read.gather import gather, some_are_silent
from ctl.core.plan.evictions import is_evicting
from ctl.core.plan.loss_signs import is_stale
from ctl.errors import CtlError, UsageError
from ctl.snapshot import Address
from ctl.sources.execute.clocks import AGREEING_MS, read_clocks
from ctl.sources.execute.hints import at_source
from ctl.sources.execute.pauses import without_transactions
from ctl.sources.plan.formats import FileFormat
from ctl.sources.plan.origin import STALE, DataSource, is_keydb
from ctl.text import listed
from ctl.verify.execute.comparison import Comparison
from ctl.verify.execute.side import ClusterReader, Info, ServerReader, open_cluster, open_server, open_source
from ctl.verify.plan import VerifyReport

UNPAUSE_S = 5.0
COMPARISONS_MAX = 3


@dataclass(frozen=True, slots=True)
class VerifyOptions:
    """The cluster to verify, and how. With `allows_extra` it may have more than the source. `pause_s` is how
    long the source's writes may be paused to compare the keys that keep changing.
    """

    seeds: tuple[Address, ...]
    credentials: Credentials
    selection: KeySelection = EVERYTHING
    allows_extra: bool = False
    timeout_s: float = 60.0
    pause_s: float | None = None
    ttl_tolerance_ms: int = 0
    file_format: FileFormat | None = None

    def comparison(
        self, source: ServerReader, copy: ServerReader, caught_up: Callable[[], Awaitable[None]]
    ) -> Comparison:
        return Comparison(source, copy, caught_up, self.selection, self.allows_extra, self.ttl_tolerance_ms)


@asynccontextmanager
async def comparing(
    job: VerifyOptions,
    node: Address,
    credentials: Credentials,
    caught_up: Callable[[], Awaitable[None]] | None = None,
) -> AsyncIterator[Comparison]:
    """A comparison of the server or cluster at `node` with the cluster, on connections of its own.

    An import passes its own `caught_up` (see `Comparison`), and cuts over like this:

        async with comparing(job, node, credentials, caught_up) as comparison:
            report = await comparison.run(on_progress)  # stop if report.differences
            ...                                         # pause the source's writes
            report = await comparison.settle()          # stop unless report.is_equal
    """
    async with Fleet(credentials) as theirs, Fleet(job.credentials) as ours:
        with at_source(credentials):
            source = await open_source(theirs, node, job.timeout_s)
        cluster = await open_cluster(ours, job.seeds, job.timeout_s)
        if isinstance(source, ClusterReader) and source.snapshot.identities & cluster.snapshot.identities:
            raise UsageError(
                "source and target are the same cluster",
                "Name the target with --addr or --dir. Leave the source out to verify replicas.",
            )
        caught_up = caught_up or partial(_imports_caught_up, source)
        yield job.comparison(source, cluster, caught_up)


async def _allow_for_clocks(comparison: Comparison, job: VerifyOptions, credentials: Credentials) -> None:
    """Compares the remaining TTLs if the two sides disagree on the time."""
    source = comparison.source
    snapshot = source.snapshot if isinstance(source, ClusterReader) else None
    origin = DataSource("", source.nodes[0], source.nodes, snapshot=snapshot)
    async with Fleet(credentials) as theirs, Fleet(job.credentials) as ours:
        clocks = await read_clocks(theirs, source.nodes, ours, comparison.copy.nodes)
    comparison.report.notes += clocks.notes(source.nodes)
    comparison.shift_of = clocks.by_key(origin)
    if comparison.shift_of is not None:  # an import may have rounded the difference the other way
        comparison.ttl_tolerance_ms += AGREEING_MS


async def until_undisturbed(compare: Callable[[], Awaitable[VerifyReport]]) -> VerifyReport:
    """Compares again if keys may have been lost after they were found equal. Raises CtlError."""
    notes: list[str] = []
    for _ in range(COMPARISONS_MAX):
        report = await compare()
        if not (report.losses and report.is_equal):
            report.notes += [*notes, *(f"{loss}." for loss in report.losses)]
            return report
        notes.append(f"{report.losses[0]}, so all was compared again.")
    raise CtlError(
        f"none of {COMPARISONS_MAX} comparisons is certain: {report.losses[0]}, so keys may be missing",
        "Try again while no database is flushed or swapped.",
    )


async def verify_server(
    job: VerifyOptions,
    node: Address,
    credentials: Credentials,
    on_progress: Callable[[TransferProgress], None],
) -> VerifyReport:
    """Compares the cluster with a server or another cluster. Raises CtlError."""
    return await until_undisturbed(partial(_compare_server, job, node, credentials, on_progress))


async def _compare_server(
    job: VerifyOptions,
    node: Address,
    credentials: Credentials,
    on_progress: Callable[[TransferProgress], None],
) -> VerifyReport:
    async with comparing(job, node, credentials) as comparison:
        await _allow_for_clocks(comparison, job, credentials)
        async with (
            Fleet(credentials) as theirs,
            Fleet(job.credentials) as ours,
            noting_losses(theirs, comparison.source.nodes) as of_source,
            noting_losses(ours, comparison.copy.nodes) as of_cluster,
        ):
            await comparison.run(on_progress)
            await settle(comparison, job.pause_s)
        by_node = await comparison.source.infos()
        infos = by_node.values()
        if comparison.report.counts["extra"] and any(is_evicting(*each) for each in by_node.items()):
            comparison.report.notes.append(
                "The source is a full cache. To accept keys that it has evicted, use --ignore-extra."
            )
        if any(map(is_stale, infos)):
            comparison.report.notes.append(STALE)
        if any(map(is_keydb, infos)):
            comparison.report.notes.append("KeyDB's TTLs of members are not compared. Its RDB file has them.")
        comparison.report.losses = [loss.text for loss in of_cluster + of_source]
        return comparison.report


async def verify_replicas(
    job: VerifyOptions, on_progress: Callable[[TransferProgress], None]
) -> VerifyReport:
    """Compares each replica with its primary. Raises CtlError, also if a replica cannot be compared."""
    report = VerifyReport()
    async with Fleet(job.credentials) as fleet:
        snapshot = await gather(fleet, job.seeds)
        members = {member.address for member in snapshot.members}  # a seed may have left the cluster
        if silent := {address: why for address, why in snapshot.unreachable.items() if address in members}:
            raise some_are_silent(silent)
        if not snapshot.replicas:
            raise CtlError("the cluster has no replicas to compare", "Name a source to compare it with.")
        _require_stable(opened(snapshot))
        for primary in snapshot.primaries:
            for replica in snapshot.replicas_of(primary.node_id):
                if primary.address is None or replica.address is None or replica.link_state != "up":
                    raise CtlError(
                        f"{replica.name} is not in sync with {primary.name}", "`ctl cluster check` says more."
                    )
                # It refuses clocks that disagree: the later one would hide keys from the comparison.
                await read_clocks(fleet, (), fleet, (primary.address, replica.address))
                source = await open_server(fleet, primary.address, job.timeout_s)
                copy = await open_server(fleet, replica.address, job.timeout_s)
                comparison = job.comparison(source, copy, partial(replica_caught_up, source, copy))
                comparison.node, comparison.report = replica.name, report
                await comparison.run(on_progress, f"verifying {replica.name}")
                await settle(comparison, job.pause_s)
        _require_stable(changed(snapshot, await gather(fleet, job.seeds)))
    if alone := [m.name for m in snapshot.primaries if m.line.slots and not snapshot.replicas_of(m.node_id)]:
        report.notes.append(f"{listed(alone, 'has')} no replica to compare.")
    return report


def _require_stable(change: str | None) -> None:
    if change is not None:
        raise CtlError(f"replicas cannot be compared while the cluster changes: {change}", "Try again later.")


async def settle(comparison: Comparison, pause_s: float | None) -> None:
    if pause_s is None or comparison.is_settled:
        return
    source = comparison.source
    snapshot = source.snapshot if isinstance(source, ClusterReader) else None
    async with without_transactions(source.fleet, snapshot, pause_s):
        try:
            await source.on_each(
                lambda node: source.call(node, "CLIENT", "PAUSE", round(pause_s * 1000), "WRITE")
            )
            await comparison.settle()
        finally:
            with trio.move_on_after(UNPAUSE_S, shield=True), suppress(CtlError):  # it also ends by itself
                await source.on_each(lambda node: source.ask(node, [("CLIENT", "UNPAUSE")]))


async def replica_caught_up(primary: ServerReader, replica: ServerReader) -> None:
    [goal] = (await primary.infos("replication")).values()
    await _wait(replica, lambda _, info: _offset(info) >= _offset(goal), f"the replica {replica.nodes[0]}")


async def _imports_caught_up(source: ServerReader) -> None:
    """Waits for the imports that other ctl processes run. The source lists them as replicas on port 0."""
    goals = await source.infos("replication")

    def is_done(node: Address, info: Info) -> bool:
        lines = (text for name, text in info.items() if name.startswith("slave") and ",port=0," in text)
        offsets = (int(line.partition("offset=")[2].partition(",")[0] or 0) for line in lines)
        return not any(0 < offset < _offset(goals.get(node, {})) for offset in offsets)

    await _wait(source, is_done, "the running import")


def _offset(info: Info) -> int:
    return int(info.get("master_repl_offset", 0))


async def _wait(side: ServerReader, is_done: Callable[[Address, Info], bool], who: str) -> None:
    async for _ in Polling(side.timeout_s, every_s=0.005):  # writes may be paused
        if all(is_done(*each) for each in (await side.infos("replication")).items()):
            return
    raise CtlError(f"{who} has not caught up within {side.timeout_s:g} s", "Give a longer --timeout.")
