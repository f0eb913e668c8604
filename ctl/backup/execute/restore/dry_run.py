"""A dry run: reads the source as a restore or an import does, and predicts the cluster's replies.

The cluster is asked which keys and libraries it has. For a Shoal cluster, the node's reader checks the values
of modules, and a temporary node checks function libraries and search definitions.
"""

from collections.abc import AsyncIterator, Callable, Collection, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field

import trio

from ctl.backup.execute.keys import commands_of
from ctl.backup.execute.restore.footprint import MemoryEstimate
from ctl.backup.execute.restore.indexes import IndexLoader
from ctl.backup.execute.restore.load import Failures, FunctionLoader, KeyLoader, mask_of
from ctl.backup.execute.restore.preconditions import require_commands, require_writes
from ctl.backup.execute.restore.run import (
    RestoreTarget,
    databases_of,
    existing_definitions,
    load_source,
)
from ctl.backup.execute.restore.trial import serve_all_slots, start_temporary_node, temporary_home
from ctl.backup.execute.take import TransferMeter
from ctl.backup.plan.backup import TransferProgress
from ctl.backup.plan.restore import Existing, RestoreResult, RestoreSource, check_target
from ctl.backup.plan.selection import KeySelection
from ctl.changes.execute.journal.context import primary_addresses
from ctl.changes.execute.journal.lock import require_unlocked
from ctl.core.execute.connect.call import call_each
from ctl.core.execute.connect.fleet import Fleet, as_ctl_errors
from ctl.core.execute.keys.batches import EXISTS, each_key
from ctl.core.execute.keys.rdb import Entry, kinds_in, of_kind
from ctl.core.execute.keys.routes import CALL_TIMEOUT_S, RoutedReply, SlotRouter
from ctl.core.execute.read.gather import gather
from ctl.core.plan.optional_types import command_for
from ctl.errors import CtlError
from ctl.slots.plan.capacity import shortage_remedy, shortage_risks
from ctl.snapshot import Address, ClusterSnapshot
from node.formats.batches.keys import KeyBatch, positions
from node.formats.rdb.errors import RdbError
from node.formats.rdb.foreign import CODES
from node.formats.rdb.search import Argv
from node.formats.rdb.value import load_payload
from node.resp.client import Reply, ReplyError


@dataclass
class Prediction:
    """The result of a dry run.

    `outcome` has what would be left out, and `shortages` the nodes that would run out of memory.
    `remedy` is the hint for those.
    """

    outcome: RestoreResult = field(default_factory=RestoreResult)
    shortages: list[str] = field(default_factory=list)
    remedy: str = ""
    warnings: list[str] = field(default_factory=list)

    def warn(self, text: str) -> None:
        if text not in self.warnings:
            self.warnings.append(text)


class _TemporaryNode:
    """Starts when it is first needed, and `stack` stops it. Like the target, it is in cluster mode."""

    def __init__(self, stack: AsyncExitStack) -> None:
        self._stack = stack
        self._starting = trio.Lock()
        self._node: tuple[Fleet, Address] | None = None

    async def open(self) -> tuple[Fleet, Address]:
        async with self._starting:
            if self._node is None:
                home = await self._stack.enter_async_context(temporary_home())
                node = await start_temporary_node(home, [])
                self._node = await self._stack.enter_async_context(Fleet(node.credentials)), node.addresses[0]
                await serve_all_slots(*self._node)
        return self._node

    async def call(self, *args: str | bytes) -> Reply:
        fleet, address = await self.open()
        return await fleet.call(address, *args, timeout_s=CALL_TIMEOUT_S)


@dataclass(frozen=True, slots=True)
class DryRunTarget:
    routes: SlotRouter
    commands: Collection[bytes] | None  # None: the cluster does not say
    stand_in: _TemporaryNode
    footprint: MemoryEstimate
    prediction: Prediction
    is_shoal: bool
    has_keys: bool
    snapshot: ClusterSnapshot
    verb: str

    def lacks(self, command: bytes) -> bool:
        return self.commands is not None and command not in self.commands


@asynccontextmanager
async def dry_run_target(into: RestoreTarget, verb: str) -> AsyncIterator[DryRunTarget]:
    """Its prediction is complete when the block ends. Raises CtlError."""
    prediction = Prediction()
    async with Fleet(into.credentials) as fleet, AsyncExitStack() as stack:
        snapshot = await gather(fleet, into.seeds)
        routes, footprint = SlotRouter(fleet, snapshot, lambda: None), MemoryEstimate(snapshot, into)
        with as_ctl_errors():
            await require_unlocked(fleet, tuple(primary_addresses(snapshot)))
            try:
                commands = await commands_of(fleet, routes.owner(0))
            except CtlError as error:  # the run itself does not need COMMAND
                commands = None
                prediction.warn(f"Whether the cluster has all data types was not checked: {error.text}")
        yield DryRunTarget(
            routes,
            commands,
            _TemporaryNode(stack),
            footprint,
            prediction,
            is_shoal=all(view.info.get("server_name") == "shoal" for view in snapshot.views),
            has_keys=check_target(snapshot, "skip", 0) > 0,
            snapshot=snapshot,
            verb=verb,
        )
    for note in prediction.outcome.notes:
        prediction.warn(note)
    found = list(footprint.shortages())
    for shortage, is_certain in found:
        if is_certain:
            prediction.shortages.append(shortage.text)
        elif not shortage.is_accepted:
            prediction.warn(f"The keys may not fit. By an estimate, {shortage.text}.")
    prediction.warnings += shortage_risks([shortage for shortage, _ in found if shortage.is_accepted])
    if prediction.shortages:
        prediction.remedy = shortage_remedy(snapshot, [shortage for shortage, _ in found])


async def predict_restore(
    into: RestoreTarget,
    source: RestoreSource,
    selection: KeySelection,
    on_progress: Callable[[TransferProgress], None],
) -> Prediction:
    """Returns how a restore would end now. Raises CtlError."""
    meter = TransferMeter(on_progress, "reading", source.size_bytes)
    async with dry_run_target(into, "restore") as target:
        await require_writes(target.routes.fleet, target.snapshot)
        databases = await databases_of(target.routes.fleet, target.snapshot, selection)
        loader = DryRunLoader(target, into.existing, meter)
        functions = DryRunFunctions(target, existing_definitions(into, selection))
        await load_source(source, target.snapshot, loader, functions, databases, meter)
    target.prediction.outcome.skipped |= source.missing
    return target.prediction


class DryRunLoader(KeyLoader):
    def __init__(self, target: DryRunTarget, existing: Existing, meter: TransferMeter) -> None:
        super().__init__(
            target.routes, existing, target.prediction.outcome, lambda _, keys: meter.add(0, keys)
        )
        self._target = target

    async def _send_templates(self, _node: Address, /) -> None:
        pass

    async def _write(self, keys: KeyBatch) -> Failures:
        failures: dict[int, Reply] = {}
        for kind in kinds_in(keys):
            failures |= self._refusals(keys, kind)
        may_be_restricted = self.routes.fleet.credentials.user is not None
        needs_answer = self._target.has_keys and self._existing != "replace"
        if may_be_restricted or needs_answer:
            found = await self.routes.for_keys(keys, EXISTS)
            if self._existing != "replace":
                failures |= dict.fromkeys(positions(found.equal_to(1)))
            errors = found.errors().items()
            failures |= {at: error for at, error in errors if needs_answer or "to run" not in error.text}
        if may_be_restricted:  # the syntax is refused after the ACL check, so nothing is written
            errors = (await self.routes.for_keys(keys, each_key("SET key value NX XX"))).errors().items()
            failures |= {at: error for at, error in errors if "permissions to access" in error.text}
        for owner, part in self.routes.split(keys.without(mask_of(keys, failures))).items():
            self._target.footprint.add(owner, part)
        return {at: RoutedReply(reply, again=False) for at, reply in failures.items()}

    def _refusals(self, keys: KeyBatch, kind: str) -> dict[int, ReplyError]:
        places, refusals = positions(of_kind(keys, kind)), {}
        if (command := command_for(kind)) and self._target.lacks(command):
            return dict.fromkeys(places, ReplyError(f"ERR the cluster has no {kind}"))
        for at in places if self._target.is_shoal else ():
            if (payload := Entry.at(keys, at).payload)[0] in CODES:
                try:
                    load_payload(payload, relaxed=True)
                except RdbError as error:
                    refusals[at] = ReplyError(f"ERR {error.text}")
        return refusals


class DryRunFunctions(FunctionLoader):
    """Loads each library beside those that a primary would have by then, since function names may collide."""

    def __init__(self, target: DryRunTarget, existing: Existing) -> None:
        super().__init__(target.routes, existing, target.prediction.outcome)
        self._target = target
        self.indexes = _DryRunIndexes(target, existing)
        self._dumps: dict[Address, bytes] | None = None
        self._loaded = b""  # the dump of the temporary node

    async def _create(
        self, name: bytes, command: Sequence[str | bytes], /
    ) -> list[tuple[Address, ReplyError]]:
        fleet, primaries = self._routes.fleet, self._routes.primaries
        if self._dumps is None:
            await require_commands(fleet, primaries[0], ["FUNCTION RESTORE payload"], self._target.verb)
            answers = await call_each(fleet, primaries, ("FUNCTION", "DUMP"))
            self._dumps = {each.node: each.reply for each in answers if isinstance(each.reply, bytes)}
        if not self._target.is_shoal or len(self._dumps) < len(primaries):
            why = "does not answer FUNCTION DUMP" if self._target.is_shoal else "does not run Shoal"
            self._target.prediction.warn(
                f"The code of function libraries was not checked: the cluster {why}."
            )
            return await self._conflicts(name, command)
        results = {dump: await self._dump_after(dump, command) for dump in set(self._dumps.values())}
        errors = []
        for node, dump in self._dumps.items():
            if isinstance(result := results[dump], ReplyError):
                errors.append((node, result))
            else:
                self._dumps[node] = result
        return errors

    async def _dump_after(self, dump: bytes, command: Sequence[str | bytes]) -> bytes | ReplyError:
        call = self._target.stand_in.call
        try:
            if dump != self._loaded:
                await call("FUNCTION", "RESTORE", dump, "FLUSH")
                self._loaded = dump
            await call(*command)
        except ReplyError as error:
            return error
        after = await call("FUNCTION", "DUMP")
        assert isinstance(after, bytes), after
        self._loaded = after
        return after

    async def _conflicts(
        self, name: bytes, command: Sequence[str | bytes]
    ) -> list[tuple[Address, ReplyError]]:
        listing = ("FUNCTION", "LIST", "LIBRARYNAME", name)
        exists = ReplyError(f"ERR Library '{name.decode(errors='backslashreplace')}' already exists")
        return [
            (each.node, each.reply if isinstance(each.reply, ReplyError) else exists)
            for each in await call_each(self._routes.fleet, self._routes.primaries, listing)
            if isinstance(each.reply, ReplyError) or (each.reply and command[-1] != "REPLACE")
        ]


class _DryRunIndexes(IndexLoader):
    def __init__(self, target: DryRunTarget, existing: Existing) -> None:
        super().__init__(target.routes, existing, target.prediction.outcome, lambda _command: None)
        self._target = target
        self._permitted: set[bytes] = set()

    async def _send(self, argv: Argv) -> None:
        if self._target.lacks(argv[0].lower()):
            raise ReplyError(f"ERR unknown command '{argv[0].decode()}'")
        if argv[0] not in self._permitted:
            line = argv[0].decode() + " x" * (len(argv) - 1)
            await require_commands(self._routes.fleet, self._routes.owner(0), [line], self._target.verb)
            self._permitted.add(argv[0])
        if self._target.is_shoal:
            await super()._send(argv)

    async def _receiver(self) -> tuple[Fleet, Address]:
        return await self._target.stand_in.open()

    async def _create(self, argv: Argv, synonyms: set[tuple[bytes, ...]]) -> None:
        """If the cluster has an index or an alias of that name, the temporary node gets one first."""
        [names] = await self._routes.fleet.pipeline(self._routes.owner(0), [("FT._LIST",)])
        if isinstance(names, list) and argv[1] in names:
            await self._refusal(argv)
        elif self._target.is_shoal and await self._leads_elsewhere(argv[1], argv[1]):
            other = b"shoal-ctl-aliased"
            for command in ([b"FT.CREATE", other, b"SCHEMA", b"t", b"TAG"], [b"FT.ALIASADD", argv[1], other]):
                with suppress(ReplyError):  # it exists already
                    await self._target.stand_in.call(*command)
        await super()._create(argv, synonyms)
