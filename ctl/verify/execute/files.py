"""Verifies a cluster against files or a backup.

A temporary node on this machine loads the data, one shard of a backup at a time, and is then compared like
any other source. Files are read as `import` reads them. All functions raise CtlError.
"""

from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path

import trio
from trio.lowlevel import checkpoint

from ctl.backup.execute import files as backup
from ctl.backup.execute.filters import served
from ctl.backup.execute.restore.memory import KEY_BYTES, loaded_bytes
from ctl.backup.execute.restore.trial import start_temporary_node, temporary_home
from ctl.backup.execute.take import TransferMeter
from ctl.backup.plan.backup import MANIFEST, ShardFile, TransferProgress
from ctl.backup.plan.selection import EVERYTHING, KeySelection
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.keys.losses import noting_losses
from ctl.core.execute.keys.rdb import Cutter, entries_in
from ctl.errors import CtlError
from ctl.local.execute.cluster import LocalCluster
from ctl.sources.execute.clocks import read_clocks
from ctl.sources.execute.files import ReplayOptions, files_of, inspect_files
from ctl.text import name_of
from ctl.verify.execute.content import content_of
from ctl.verify.execute.reading import read_definitions, read_documents
from ctl.verify.execute.run import VerifyOptions, until_undisturbed
from ctl.verify.execute.side import ClusterReader, ServerReader, open_cluster, open_server
from ctl.verify.plan import NOT_IN_SOURCE, Subject, VerifyReport
from node.base.free_memory import free_bytes
from node.formats.batches.keys import KeyBatch
from node.formats.rdb.errors import RdbError
from node.formats.rdb.foreign import MODULE, ModuleAux
from node.formats.rdb.value import load_payload
from node.search.catalog.definitions import lost_definitions

KEEP_EXPIRED = ("import-mode", "yes")
"""For a temporary node: the cluster's clock decides what has expired, not this machine's."""
SKIP_MODULES = ("rdb-skip-module-values", "yes")

OnProgress = Callable[[TransferProgress], None]


async def verify_path(job: VerifyOptions, path: Path, on_progress: OnProgress) -> VerifyReport:
    return await until_undisturbed(partial(_compare_path, job, path, on_progress))


async def _compare_path(job: VerifyOptions, path: Path, on_progress: OnProgress) -> VerifyReport:
    async with Fleet(job.credentials) as fleet:
        cluster = await open_cluster(fleet, job.seeds, job.timeout_s)
        # It refuses clocks that disagree: the latest would hide the keys of the other nodes.
        await read_clocks(fleet, (), fleet, cluster.nodes)
        verify = _verify_backup if (path / MANIFEST).is_file() else _verify_files
        async with noting_losses(fleet, cluster.nodes) as losses:
            report = await verify(job, cluster, path, on_progress)
    report.losses = [loss.text for loss in losses]
    return report


async def _verify_files(
    job: VerifyOptions, cluster: ClusterReader, path: Path, on_progress: OnProgress
) -> VerifyReport:
    async with temporary_home() as scratch:
        replay = ReplayOptions(job.seeds, job.credentials, job.file_format, content_of)
        origin = await inspect_files(str(path), files_of(path), job.selection, scratch, on_progress, replay)
        contents = origin.contents
        assert contents is not None
        TransferMeter(on_progress, "loading").add(0)
        async with _loaded(
            cluster, job.selection, path, contents.snapshot, origin.keys or 0, origin.databases
        ) as source:
            report = await job.comparison(source, cluster, checkpoint).run(on_progress)
    report.unread += [contents.torn] if contents.torn else []
    report.unread += [f"{what}: {why}" for what, why in contents.skipped.items()]
    return report


async def _verify_backup(
    job: VerifyOptions, cluster: ClusterReader, path: Path, on_progress: OnProgress
) -> VerifyReport:
    manifest, report = backup.read_manifest(path), VerifyReport()
    await TransferMeter(on_progress, "checking", manifest.size_bytes).in_thread(
        partial(backup.verify, path, manifest)
    )
    defined: set[tuple[Subject, bytes]] = set()
    documents = Counter[bytes]()

    async def documents_in_backup(index: bytes) -> int:
        await checkpoint()
        return documents[index]

    for number, shard in enumerate(manifest.shards, 1):
        title, file = f"shard {number} of {len(manifest.shards)}", path / shard.file
        if not shard.has_unsharded and not cluster.snapshot.unsharded:
            cluster.slots = shard.slot_set  # keys have the same slots on both sides
        TransferMeter(on_progress, f"loading {title}").add(0)
        async with _loaded(
            cluster, job.selection, file, file, shard.keys, map(int, shard.databases), shard
        ) as source:
            comparison = job.comparison(source, cluster, checkpoint)
            comparison.only, comparison.report = partial(served, owned=shard.ownership), report
            comparison.is_whole = False
            await comparison.run(on_progress, f"verifying {title}")
            for index in comparison.indexes:
                documents[index] += await read_documents(source, index) or 0
            defined.update((await read_definitions(source, source.nodes[0], indexes=True)).contents)
    # A restore gives every primary the definitions of all shards.
    extra = [each for each in report.differences if (each.kind, each.detail) == NOT_IN_SOURCE]
    for difference in [each for each in extra if each[:2] in defined]:
        report.differences.remove(difference)
        report.counts["extra"] -= 1
    await comparison.compare_indexes(documents_in_backup)
    return report


@asynccontextmanager
async def _loaded(
    cluster: ClusterReader,
    selection: KeySelection,
    name: Path,
    rdb: Path | None,
    keys: int,
    databases: Iterable[int],
    shard: ShardFile | None = None,
) -> AsyncIterator[ServerReader]:
    server, settings = (shard.server, shard.memory_settings) if shard else ("", {})
    needed, free = loaded_bytes(rdb, keys, server) if rdb else KEY_BYTES * keys, free_bytes()
    if free is not None and needed > free:
        raise CtlError(
            f"loading {name} takes about {needed >> 20:,} MB of memory, and {free >> 20:,} MB are free",
            "Run ctl on a larger machine, or load the file into a server and name that as the source.",
        )
    directives = [("cluster-enabled", "no"), ("rdb-version-check", "relaxed"), *settings.items()]
    directives.append(("databases", str(1 + max([15, *databases]))))
    if cluster.is_behind_us:
        directives.append(KEEP_EXPIRED)
    async with AsyncExitStack() as stack:

        async def start(*more: tuple[str, str]) -> LocalCluster:
            home = await stack.enter_async_context(temporary_home())
            try:
                return await start_temporary_node(home, [*directives, *more], rdb)
            except CtlError as error:
                raise CtlError(
                    f"{name} cannot be loaded: {error.text.rpartition('cannot be loaded: ')[2]}"
                ) from error

        try:
            node = await start()
        except CtlError as error:
            may_skip = selection != EVERYTHING and SKIP_MODULES[0] in error.text
            if not (
                rdb and may_skip and await trio.to_thread.run_sync(_excludes_unreadable, name, rdb, selection)
            ):
                raise
            node = await start(SKIP_MODULES)
        async with Fleet(node.credentials) as fleet:
            source = await open_server(fleet, node.addresses[0], cluster.timeout_s)
            if KEEP_EXPIRED in directives:
                source.adopt_clock(cluster)
            yield source


def _excludes_unreadable(name: Path, rdb: Path, selection: KeySelection) -> bool:
    """Whether the file has values of modules that a node cannot read. It would skip them without a trace in
    the comparison, so this raises CtlError if one is selected.
    """
    has_any = False
    try:
        for item in Cutter().read(rdb):
            if isinstance(item, ModuleAux) and selection.target_db(0) == 0:
                for loss in lost_definitions(item):
                    raise CtlError(f"{name} cannot be loaded: {loss}")
            elif isinstance(item, KeyBatch):
                for entry in entries_in(item.where(item.with_heads([bytes([MODULE])]))):
                    if not (why := _why_unreadable(entry.payload)):
                        continue
                    if selection.target_db(entry.db) is not None and selection.matches(entry.key):
                        text = f"{name} cannot be loaded: in the key {name_of(entry.key)!r}, {why}"
                        raise CtlError(text, "--exclude leaves it out.")
                    has_any = True
    except (RdbError, OSError) as error:
        raise CtlError(f"{name} cannot be loaded: {error}") from error
    return has_any


def _why_unreadable(payload: bytes) -> str:
    try:
        load_payload(payload, relaxed=True)
    except RdbError as error:
        return error.text
    return ""
