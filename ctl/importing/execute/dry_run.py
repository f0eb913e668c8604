"""An import's dry run. Beyond what a restore's checks, a temporary node checks ACL rules."""

from collections.abc import Callable
from functools import partial

from ctl.backup.execute.keys import commands_of
from ctl.backup.execute.restore.dry_run import (
    DryRunFunctions,
    DryRunLoader,
    DryRunTarget,
    Prediction,
    dry_run_target,
)
from ctl.backup.execute.restore.load import RdbFeeder
from ctl.backup.execute.restore.preconditions import require_commands
from ctl.backup.execute.restore.run import databases_of, pieces_of
from ctl.backup.execute.take import TransferMeter
from ctl.backup.plan.backup import TransferProgress
from ctl.core.execute.connect.fleet import Fleet
from ctl.importing.execute.files import cluster_offset_ms
from ctl.importing.execute.run import ImportOptions, read_servers, unmoved
from ctl.importing.execute.users import copy_users, give_user
from ctl.sources.plan.origin import DataSource


async def predict(
    order: ImportOptions,
    origin: DataSource,
    on_progress: Callable[[TransferProgress], None],
) -> Prediction:
    """Returns how an import would end now. Raises CtlError."""
    meter, existing = TransferMeter(on_progress, f"reading {origin.title}"), order.into.existing
    async with dry_run_target(order.into, "import") as target:
        routes, outcome = target.routes, target.prediction.outcome
        databases = await databases_of(routes.fleet, target.snapshot, order.selection)
        loader, functions = DryRunLoader(target, existing, meter), DryRunFunctions(target, existing)
        functions.indexes.skips_temporary = not order.cuts_over  # which compares the definitions
        if (contents := origin.contents) is None:
            async with Fleet(order.credentials) as source:
                await read_servers(source, order, origin, loader, functions, databases, meter)
                await unmoved(source, origin)
                await copy_users(
                    order.users,
                    source,
                    origin,
                    order.selection,
                    routes,
                    existing,
                    outcome,
                    _DryRunUsers(target).refusal,
                )
        else:
            if contents.snapshot:
                loader.clock_offset_ms = await cluster_offset_ms(routes)
                reading = RdbFeeder(loader, functions, databases)
                await loader.run(partial(reading.feed, pieces_of(contents.snapshot, meter)))
            outcome.torn = contents.torn
            outcome.skipped |= contents.skipped
    return target.prediction


class _DryRunUsers:
    def __init__(self, target: DryRunTarget) -> None:
        self._target = target
        self._can_check: bool | None = None

    async def refusal(self, name: str, rules: str) -> str:
        target = self._target
        if self._can_check is None:
            await require_commands(
                target.routes.fleet, target.routes.owner(0), ["ACL SETUSER name"], target.verb
            )
            self._can_check = (
                target.is_shoal
                and target.commands is not None
                and set(target.commands).issubset(await commands_of(*await target.stand_in.open()))
            )
        if not self._can_check:
            why = "has commands that ctl does not know" if target.is_shoal else "does not run Shoal"
            target.prediction.warn(f"The rules of ACL users were not checked: the cluster {why}.")
            return ""
        fleet, address = await target.stand_in.open()
        return await give_user(fleet, {address: "shoal"}, name, f"{rules} off")  # nobody may log in there
