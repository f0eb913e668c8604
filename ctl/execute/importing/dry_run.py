"""A dry run: reads the source as an import does, and predicts the cluster's replies in place of writing.

The cluster is asked which keys and libraries it has. For a Shoal cluster, the node's reader checks the values
of modules, and a temporary node checks the search definitions.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial

from ctl.execute.backup.rdb import Entry
from ctl.execute.backup.take import Meter
from ctl.execute.call import call_each
from ctl.execute.fleet import Fleet
from ctl.execute.gather import gather
from ctl.execute.importing.keys import commands_of
from ctl.execute.importing.run import Order, read_servers
from ctl.execute.importing.users import copy_users
from ctl.execute.restore.indexes import Indexes
from ctl.execute.restore.load import Functions, Loader, Reading
from ctl.execute.restore.routes import CALL_TIMEOUT_S, Answer, Routes
from ctl.execute.restore.run import databases_of, pieces_of
from ctl.execute.restore.trial import start_temporary_node, temporary_home
from ctl.plan.backup import Transfer
from ctl.plan.import_ import Origin
from ctl.plan.import_rare import command_for
from ctl.plan.restore import Existing, Outcome, check_target
from ctl.snapshot import Address
from node.rdb.errors import RdbError
from node.rdb.foreign import CODES
from node.rdb.search import Argv
from node.rdb.value import load_payload
from node.resp.client import Reply, ReplyError


@dataclass(frozen=True, slots=True)
class _Target:
    routes: Routes
    commands: Collection[bytes]
    is_shoal: bool
    has_keys: bool


async def predict(order: Order, origin: Origin, on_progress: Callable[[Transfer], None]) -> Outcome:
    """Returns what an import would leave out now. Raises CtlError."""
    outcome, existing, meter = Outcome(), order.into.existing, Meter(on_progress, f"reading {origin.title}")
    async with Fleet(order.into.credentials) as fleet, AsyncExitStack() as stack:
        snapshot = await gather(fleet, order.into.seeds)
        routes = Routes(fleet, snapshot, lambda: None)
        target = _Target(
            routes,
            await commands_of(fleet, routes.owner(0)),
            is_shoal=all(view.info.get("server_name") == "shoal" for view in snapshot.views),
            has_keys=check_target(snapshot, "skip", 0) > 0,
        )
        databases = await databases_of(fleet, snapshot, order.selection)
        loader, functions = _Loader(target, existing, outcome, meter), _Functions(routes, existing, outcome)
        functions.indexes = _Indexes(target, existing, outcome, stack)
        if (contents := origin.contents) is None:
            source = await stack.enter_async_context(Fleet(order.credentials))
            await read_servers(source, order, origin, loader, functions, databases, meter)
            await copy_users(order.users, source, origin, routes, existing, outcome, dry_run=True)
            return outcome
        if contents.snapshot:
            reading = Reading(loader, functions, databases)
            await loader.run(partial(reading.feed, pieces_of(contents.snapshot, meter)))
        outcome.torn = contents.torn
        outcome.skipped |= contents.skipped
    return outcome


class _Loader(Loader):
    def __init__(self, target: _Target, existing: Existing, outcome: Outcome, meter: Meter) -> None:
        super().__init__(target.routes, existing, outcome, lambda _, keys: meter.add(0, keys))
        self._target = target

    async def _send(self, slots: Sequence[int], entries: Sequence[Entry], db: int) -> list[Answer]:
        found = [Answer(0, again=False)] * len(entries)
        if self._target.has_keys and self._existing != "replace":
            found = await self.routes.send(slots, [("EXISTS", entry.key) for entry in entries], db=db)
        return [
            Answer(None if exists.reply == 1 else exists.reply or self._reply_to(entry), again=False)
            for entry, exists in zip(entries, found, strict=True)
        ]

    def _reply_to(self, entry: Entry) -> Reply:
        if not entry.kind:
            return b"OK"
        if (command := command_for(entry.kind)) and command not in self._target.commands:
            return ReplyError(f"ERR the cluster has no {entry.kind}")
        if self._target.is_shoal and entry.payload[0] in CODES:
            try:
                load_payload(entry.payload, relaxed=True)
            except RdbError as error:
                return ReplyError(f"ERR {error.text}")
        return b"OK"


class _Functions(Functions):
    async def _create(
        self, name: bytes, command: Sequence[str | bytes], /
    ) -> list[tuple[Address, ReplyError]]:
        listing = ("FUNCTION", "LIST", "LIBRARYNAME", name)
        exists = ReplyError(f"ERR Library '{name.decode(errors='backslashreplace')}' already exists")
        return [
            (each.node, each.reply if isinstance(each.reply, ReplyError) else exists)
            for each in await call_each(self._routes.fleet, self._routes.primaries, listing)
            if isinstance(each.reply, ReplyError) or (each.reply and command[-1] != "REPLACE")
        ]


class _Indexes(Indexes):
    """The temporary node starts with the first definition, and `stack` stops it."""

    def __init__(self, target: _Target, existing: Existing, outcome: Outcome, stack: AsyncExitStack) -> None:
        super().__init__(target.routes, existing, outcome, lambda _command: None)
        self._target = target
        self._stack = stack
        self._node: tuple[Fleet, Address] | None = None

    async def _send(self, argv: Argv) -> None:
        if argv[0].lower() not in self._target.commands:
            raise ReplyError(f"ERR unknown command '{argv[0].decode()}'")
        if not self._target.is_shoal:
            return
        if self._node is None:
            home = await self._stack.enter_async_context(temporary_home())
            node = await start_temporary_node(home, [("cluster-enabled", "no")])
            self._node = await self._stack.enter_async_context(Fleet(node.credentials)), node.addresses[0]
        fleet, address = self._node
        await fleet.call(address, *argv, timeout_s=CALL_TIMEOUT_S)
