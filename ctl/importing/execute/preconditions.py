"""Checks both sides before an import. A dry run makes the same checks, so it refuses what the run would."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from trio.lowlevel import checkpoint

from ctl.backup.execute.keys import commands_of
from ctl.backup.execute.restore.preconditions import require_commands, require_writes
from ctl.backup.execute.restore.run import databases_of
from ctl.backup.plan.backup import opened
from ctl.backup.plan.restore import RestorePlan
from ctl.backup.plan.stream import CommandInfo
from ctl.changes.execute.journal.context import primary_addresses
from ctl.core.execute.connect.call import call_each
from ctl.core.execute.connect.fleet import Fleet, as_ctl_errors
from ctl.core.execute.read.gather import gather, hint_for
from ctl.core.plan.optional_types import command_for
from ctl.core.plan.steps import PlanError
from ctl.errors import CtlError, UnreachableError
from ctl.health.plan.findings.imports import EXPIRY_ON
from ctl.importing.execute.cutover import SourceWrites, script_calls, script_warnings
from ctl.importing.execute.import_mode import ModeMarks, in_import_mode
from ctl.importing.execute.journal import ImportJournal
from ctl.importing.execute.leftovers import check_leftovers, imported_keys, leftover_definitions
from ctl.importing.execute.notifications import check_notifications
from ctl.importing.execute.optional_types import count_rare
from ctl.importing.execute.run import ImportOptions, require_elected
from ctl.importing.execute.source import LiveSource
from ctl.importing.execute.users import source_users
from ctl.importing.plan import OLDER_VALUES, plan_import
from ctl.snapshot import Address, ClusterSnapshot
from ctl.sources.execute.clocks import read_clocks
from ctl.sources.execute.defaults import check_defaults
from ctl.sources.plan.origin import DataSource
from ctl.text import listed
from ctl.verify.execute.run import VerifyOptions, comparing
from node.resp.client import LinkError

_REPLICATING = ("REPLCONF capa eof", "PSYNC ? -1")
_READING = ("SCAN 0", "DUMP key", "PTTL key")
_NEEDED_AT_SOURCE = {
    "copy": _REPLICATING,
    "scan": _READING,
    "live": (*_REPLICATING, "DUMP key"),
    "cutover": (*_REPLICATING, *_READING, "CLIENT PAUSE 0 WRITE"),
    "scan live": _READING,
    "scan cutover": (*_READING, "CLIENT PAUSE 0 WRITE"),
}
_WRITING = ("SET key value", "RESTORE key 0 value")
_VERIFYING = (*_WRITING, *_READING, "EXISTS key", "UNLINK key", "COMMAND")
_NEEDED_AT_TARGET = {
    "copy": _WRITING,
    "scan": _WRITING,
    "live": (*_WRITING, "SCAN 0", "EXISTS key", "UNLINK key", "COMMAND"),
    "cutover": _VERIFYING,
    "scan live": _VERIFYING,
    "scan cutover": _VERIFYING,
}
_HINTS = {
    "PSYNC": "--scan needs no replication.",
    "REPLCONF": "--scan needs no replication.",
    "CLIENT": "Follow with --live instead, stop your clients, and then press Ctrl-C.",
}


async def inspect_target(order: ImportOptions, origin: DataSource) -> RestorePlan:
    """Plans the import. Raises CtlError if it is not possible."""
    async with Fleet(order.into.credentials) as fleet, Fleet(order.credentials) as source:
        snapshot = await gather(fleet, order.into.seeds)
        if origin.snapshot is not None:
            ours = {member.node_id for member in snapshot.members}
            if ours & {member.node_id for member in origin.snapshot.members}:
                raise PlanError(
                    "source and target are the same cluster",
                    "The argument is the source. Name the target with --addr or --dir.",
                )
            require_elected(origin.snapshot)
        table: dict[bytes, CommandInfo] = {}
        if origin.rare:
            table = await commands_of(fleet, snapshot.views[0].address)
        if origin.contents is None:
            origin = await _counted(source, order, origin, table)
        databases = await databases_of(fleet, snapshot, order.selection)
        primaries = primary_addresses(snapshot)
        resumes, keeps_expired = False, True
        if order.follows:
            if (moving := opened(snapshot)) is not None:
                raise PlanError(moving, "Wait for the move to end, or finish it with `ctl cluster fix`.")
            journal = ImportJournal(origin, snapshot, order.selection)
            journal.require_writable()
            if order.leftovers == "remove" and not journal.exists:
                raise PlanError(
                    "no journal of an earlier live import says which keys are leftovers",
                    "Resume on the same machine, with the same address and filters. Or empty the cluster.",
                )
            resumes = bool(await imported_keys(order, journal)) if journal.is_finished else journal.exists
            resumes |= order.into.existing == "replace" and bool(journal.definitions)
        if order.follows and not order.scans:
            await check_defaults(order.credentials, origin.nodes, fleet, primaries)
            keeps_expired = order.stops_expiry and await _has_import_mode(fleet, primaries)
        plan = plan_import(
            snapshot, origin, order.into.existing, databases, order.mode, table,
            resumes=resumes, leftovers=order.leftovers, keeps_expired=keeps_expired,
        )  # fmt: skip
        saving = _READING if resumes and order.leftovers is None else ()
        for node in primaries:
            await require_commands(
                fleet, node, [*dict.fromkeys((*_NEEDED_AT_TARGET[order.mode], *saving))], "import", _HINTS
            )
        await require_writes(fleet, snapshot)
        risks = await _check_source(source, order, origin)
        if order.follows:
            risks += await _earlier_import_mode(fleet, snapshot, journal)
        if resumes and order.leftovers != "keep":  # the run must be able to list them
            await leftover_definitions(order, origin, journal.definitions)
        live = LiveSource(source, order, origin, lambda _: None)
        if resumes and order.leftovers is None:
            await check_leftovers(order, live, journal)
        if resumes and not journal.is_finished and (doubt := await live.doubt_since(journal.histories())):
            risks.append(f"Since the earlier import, {doubt}. {OLDER_VALUES}")
        clocks = await read_clocks(source, origin.nodes, fleet, primaries)
        risks += clocks.notes(origin.nodes)
    return replace(plan, risks=(*plan.risks, *risks))


async def _earlier_import_mode(fleet: Fleet, snapshot: ClusterSnapshot, journal: ImportJournal) -> list[str]:
    found = await in_import_mode(fleet, [view.address for view in snapshot.views])
    left = found if journal.predates_marks else found & ModeMarks(snapshot).nodes
    fates = (
        (left, "An earlier import seems to have left it, so this one ends it."),
        (found - left, f"This import leaves it on; `{EXPIRY_ON}` ends it."),
    )
    return [
        f"{listed(sorted(map(str, nodes)), 'is')} in import mode already. {fate}"
        for nodes, fate in fates
        if nodes
    ]


async def _has_import_mode(fleet: Fleet, primaries: Sequence[Address]) -> bool:
    """Raises CtlError if the user may turn it on, but not use it."""
    for answer in await call_each(fleet, primaries, ("CONFIG", "GET", "import-mode")):
        if answer.failed or not answer.reply:
            return False
        try:
            await require_commands(fleet, answer.node, ["CONFIG SET import-mode yes"], "import")
        except CtlError:
            return False
        await require_commands(fleet, answer.node, ["CLIENT IMPORT-SOURCE ON"], "import")
    return True


async def _check_source(fleet: Fleet, order: ImportOptions, origin: DataSource) -> list[str]:
    """Raises CtlError for what the source would refuse later. Returns what could not be checked."""
    for node in origin.nodes:
        await require_commands(fleet, node, _NEEDED_AT_SOURCE[order.mode], "import", _HINTS)
    if order.users:
        await source_users(fleet, origin, are_wanted=True)
    risks = []
    if order.cuts_over:
        await SourceWrites(fleet, origin.nodes, origin.replicas).prepare()
        with as_ctl_errors():
            risks = script_warnings(await script_calls(fleet, origin.nodes))
    compares_keys = order.cuts_over or order.scans
    if order.follows and (compares_keys or origin.is_shoal_cluster):
        job = VerifyOptions(
            order.into.seeds, order.into.credentials, order.selection, timeout_s=order.timeout_s
        )
        async with comparing(job, origin.nodes[0], order.credentials, checkpoint) as comparison:
            if compares_keys:
                await comparison.require_access()
            await comparison.different_definitions()
    if order.follows:
        risks += await (check_notifications if order.scans else _check_transactions)(fleet, origin.nodes)
    return risks


async def _check_transactions(fleet: Fleet, nodes: Sequence[Address]) -> list[str]:
    for node in nodes:
        async with await fleet.connect(node) as client:
            if await client.pipeline([("MULTI",), ("EXEC",)]) != [b"OK", []]:
                return [f"{node} refuses MULTI or EXEC, so the import fails if it must copy a key again."]
    return []


async def _counted(
    fleet: Fleet, order: ImportOptions, origin: DataSource, table: Mapping[bytes, CommandInfo]
) -> DataSource:
    """Returns `origin` with counts of its values of types that the cluster lacks. Raises CtlError."""
    kinds = [kind for kind, rare in origin.rare.items() if not rare.number and command_for(kind) not in table]
    if not kinds:
        return origin
    try:
        counted = await count_rare(fleet, origin.nodes, kinds, order.first_db)
    except LinkError as error:
        raise UnreachableError(str(error), hint_for(error.reason)) from error
    return replace(origin, rare={**origin.rare, **counted})
