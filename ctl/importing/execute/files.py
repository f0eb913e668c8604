"""Imports the keys of files that `ctl.sources.execute.files` has read."""

from collections.abc import Callable
from functools import partial

import trio

from ctl.backup.execute.restore.load import FunctionLoader, KeyLoader, RdbFeeder
from ctl.backup.execute.restore.run import databases_of, pieces_of, require_writes_kept, stoppable, target_of
from ctl.backup.execute.take import TransferMeter
from ctl.backup.plan.backup import TransferProgress
from ctl.backup.plan.restore import RestoreResult
from ctl.core.execute.keys.losses import noting_losses
from ctl.core.execute.keys.routes import SlotRouter
from ctl.importing.execute.run import GO_ON, ImportOptions, require_no_loss
from ctl.sources.execute.clocks import read_clocks
from ctl.sources.plan.origin import DataSource
from ctl.verify.execute.files import verify_path


async def import_files(
    order: ImportOptions, origin: DataSource, on_progress: Callable[[TransferProgress], None]
) -> RestoreResult:
    """Loads the files' keys into the cluster. Raises CtlError with a hint on how to continue."""
    contents, outcome = origin.contents, RestoreResult()
    assert contents is not None
    async with target_of(order.into, "import") as (routes, target):
        databases = await databases_of(routes.fleet, target, order.selection)
        meter = TransferMeter(
            on_progress, origin.title, contents.snapshot.stat().st_size if contents.snapshot else 0
        )
        loader = KeyLoader(routes, order.into.existing, outcome, lambda _, keys: meter.add(0, keys))
        loader.clock_offset_ms = await cluster_offset_ms(routes)
        reading = RdbFeeder(loader, FunctionLoader(routes, order.into.existing, outcome), databases)

        async def work() -> None:
            async with noting_losses(routes.fleet, routes.primaries) as losses:
                if contents.snapshot:
                    await loader.run(partial(reading.feed, pieces_of(contents.snapshot, meter)))
                await require_writes_kept(routes, target, outcome)
            if contents.snapshot:
                verify = partial(verify_path, path=contents.snapshot, on_progress=on_progress)
                await require_no_loss(order, outcome, losses, verify)

        await stoppable(work, outcome, GO_ON)
        outcome.commands, outcome.torn = contents.commands, contents.torn
        outcome.skipped |= contents.skipped
        outcome.took_ms = round((trio.current_time() - meter.started) * 1000)
    return outcome


async def cluster_offset_ms(routes: SlotRouter) -> int:
    """How far the cluster's clock is ahead of ours. It decides which keys of a file have expired."""
    return (await read_clocks(routes.fleet, (), routes.fleet, routes.primaries)).offset_ms
