"""Imports keys into a cluster: from a file, or from a server or cluster that keeps serving.

    files    `ctl.sources.execute.files`
    copy     a snapshot of each source, streamed into the cluster as it comes
    scan     SCAN, DUMP and PTTL, for servers that do not allow replication
    live     `ctl.importing.execute.live`

Nothing is ever written to a source, or deleted there.
"""

from __future__ import annotations

import re
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

import trio

from ctl.backup.execute.keys import commands_of
from ctl.backup.execute.restore.load import FunctionLoader, KeyLoader, RdbFeeder, libraries_in
from ctl.backup.execute.restore.run import RestoreTarget, databases_of, stoppable, target_of
from ctl.backup.execute.take import TransferMeter
from ctl.backup.plan.backup import TransferProgress, changed, choose_sources
from ctl.backup.plan.restore import DatabaseMap, RestorePlan, RestoreResult
from ctl.backup.plan.selection import KeySelection
from ctl.backup.plan.stream import CommandInfo
from ctl.errors import CtlError, UnreachableError
from ctl.execute.call import call_each
from ctl.execute.context import primary_addresses
from ctl.execute.fleet import Credentials, Fleet, concurrently
from ctl.execute.gather import gather, hint_for, past_proxy, refused
from ctl.execute.rdb import Entry, Library, kind_in
from ctl.execute.redirects import REDIRECTS
from ctl.execute.replication_link import link_errors, open_link
from ctl.execute.scan import Scan
from ctl.importing.execute.cutover import SourceWrites, refusing, replicas_of
from ctl.importing.execute.journal import ImportJournal
from ctl.importing.execute.optional_types import count_rare, rare_at
from ctl.importing.execute.users import copy_users, source_users
from ctl.importing.plan import Mode, plan_import
from ctl.plan.engines import SHOAL_AS_REPLICA
from ctl.plan.optional_types import command_for
from ctl.plan.steps import PlanError
from ctl.snapshot import Address, ClusterSnapshot, keys_by_database, parse_info
from ctl.sources.execute.defaults import check_defaults
from ctl.sources.plan.origin import DataSource
from ctl.text import count, name_of
from node.resp.client import Client, LinkError, Reply, ReplyError

SCAN_KEYS = 500
SENTINEL_CHANNEL = "__sentinel__:hello"
NO_INDEXES = "--scan does not copy search indexes: create them again with FT.CREATE"
GO_ON = "To continue, import again with --skip-existing or --replace."
_REPLICATING = ("REPLCONF capa eof", "PSYNC ? -1")
_READING = ("SCAN 0", "DUMP key")
_NEEDED_AT_SOURCE = {
    "copy": _REPLICATING,
    "scan": _READING,
    "live": (*_REPLICATING, "DUMP key"),
    "cutover": (*_REPLICATING, *_READING, "CLIENT PAUSE 0 WRITE"),
}
_WRITING = ("SET key value", "RESTORE key 0 value")
_NEEDED_AT_TARGET = {
    "copy": _WRITING,
    "scan": _WRITING,
    "live": (*_WRITING, "SCAN 0", "UNLINK key", "COMMAND"),
    "cutover": (*_WRITING, *_READING, "UNLINK key", "COMMAND"),
}
_REFUSAL = re.compile("unknown command|no permissions to run").search


@dataclass(frozen=True, slots=True)
class ImportOptions:
    """The options of an import. With `users`, ACL users are copied too."""

    into: RestoreTarget
    credentials: Credentials
    mode: Mode
    selection: KeySelection
    timeout_s: float
    pause_s: float = 30.0
    users: bool = False

    @property
    def follows(self) -> bool:
        return self.mode in ("live", "cutover")

    @property
    def first_db(self) -> int:
        return min((db for db, _ in self.selection.databases), default=0)


async def inspect_server(order: ImportOptions, node: Address) -> DataSource:
    """Describes the source: a standalone server, or the cluster that it belongs to. Raises CtlError."""
    async with Fleet(order.credentials) as fleet:
        node = await past_proxy(fleet, node)
        try:
            reply = await fleet.call(node, "INFO")
            assert isinstance(reply, bytes), reply
            info = parse_info(reply.decode(errors="replace"))
            [listening] = await fleet.pipeline(node, [("PUBSUB", "NUMSUB", SENTINEL_CHANNEL)])
            closed = await _refuses(fleet, node)
            if info.get("cluster_enabled") == "1":
                origin = _cluster(node, await gather(fleet, [node]), closed=closed)
                assert origin.snapshot is not None
                infos = [member.view.info for member in origin.snapshot.primaries if member.view]
                return replace(origin, rare=await rare_at(fleet, node, infos, 0))
            rare = await rare_at(fleet, node, [info], order.first_db)
        except LinkError as error:
            raise UnreachableError(str(error), hint_for(error.reason)) from error
        except ReplyError as error:
            raise refused(node, "INFO", error) from error
    if order.mode == "cutover" and info.get("role") == "slave":
        primary = Address(info["master_host"], int(info["master_port"]))
        raise PlanError(
            f"{node} is a replica, but a cut-over must stop writes on the primary", f"Import from {primary}."
        )
    counts = keys_by_database(info)
    keys = sum(keys for db, keys in counts.items() if order.selection.target_db(db) is not None)
    watched = isinstance(listening, list) and listening[1:] not in ([], [0])
    return DataSource(
        str(node),
        node,
        (node,),
        replicas_of(info),
        keys=keys,
        databases=frozenset(counts),
        rare=rare,
        watched=watched,
        is_replica=info.get("role") == "slave",
        closed=closed,
    )


def _cluster(node: Address, snapshot: ClusterSnapshot, *, closed: bool) -> DataSource:
    sources = choose_sources(snapshot, replicas=False)
    return DataSource(
        f"the cluster of {node} ({count(len(sources), 'primary')})",
        node,
        tuple(source.address for source in sources),
        tuple(member.address for member in snapshot.replicas if member.address is not None),
        snapshot,
        keys=sum(source.primary.view.key_count for source in sources if source.primary.view),
        databases=frozenset(
            db
            for source in sources
            if source.primary.view
            for db in keys_by_database(source.primary.view.info)
        ),
        closed=closed,
    )


async def _refuses(fleet: Fleet, node: Address) -> bool:
    """Whether a cut-over has made the node refuse writes; False if this user may not ask."""
    try:
        return await refusing(fleet, node)
    except ReplyError:
        return False


async def inspect_target(order: ImportOptions, origin: DataSource) -> RestorePlan:
    """Plans the import. Raises CtlError if it is not possible."""
    async with Fleet(order.into.credentials) as fleet:
        snapshot = await gather(fleet, order.into.seeds)
        if origin.snapshot is not None:
            ours = {member.node_id for member in snapshot.members}
            if ours & {member.node_id for member in origin.snapshot.members}:
                raise PlanError(
                    "source and target are the same cluster",
                    "The argument is the source. Name the target with --addr or --dir.",
                )
        table: dict[bytes, CommandInfo] = {}
        if origin.rare:
            table = await commands_of(fleet, snapshot.views[0].address)
        if origin.contents is None:
            origin = await _counted(order, origin, table)
        databases = await databases_of(fleet, snapshot, order.selection)
        resumes, keeps_expired = False, True
        if order.follows:
            await check_defaults(order.credentials, origin.nodes, fleet, primary_addresses(snapshot))
            resumes = ImportJournal(origin, snapshot, order.selection).exists
            modes = await call_each(fleet, primary_addresses(snapshot), ("CONFIG", "GET", "import-mode"))
            keeps_expired = not order.into.ignore_maxmemory and all(m.reply and not m.failed for m in modes)
        plan = plan_import(
            snapshot, origin, order.into.existing, databases, order.mode, table,
            resumes=resumes, keeps_expired=keeps_expired,
        )  # fmt: skip
        await require_commands(fleet, snapshot.views[0].address, _NEEDED_AT_TARGET[order.mode])
    await _check_source(order, origin)
    return plan


async def _check_source(order: ImportOptions, origin: DataSource) -> None:
    """Raises CtlError for what the source would refuse later."""
    async with Fleet(order.credentials) as fleet:
        for node in origin.nodes:
            await require_commands(fleet, node, _NEEDED_AT_SOURCE[order.mode])
        if order.users:
            await source_users(fleet, origin, are_wanted=True)
        if order.mode == "cutover":
            await SourceWrites(fleet, origin.nodes, origin.replicas).prepare()


async def require_commands(fleet: Fleet, node: Address, lines: Sequence[str]) -> None:
    """Raises CtlError if a command is unknown or forbidden. None of them runs: each is queued in a
    transaction, which is discarded. ACL DRYRUN answers for those that a transaction cannot have.
    """
    try:
        async with await fleet.connect(node) as client:
            for argv in map(str.split, lines):
                user = fleet.credentials.user or "default"
                verdict, begun = await client.pipeline([("ACL", "DRYRUN", user, *argv), ("MULTI",)])
                if begun == b"OK":
                    queued, _ = await client.pipeline([argv, ("DISCARD",)])
                    verdict = (
                        queued.text.encode()
                        if _REFUSAL(str(queued)) and isinstance(queued, ReplyError)
                        else verdict
                    )
                if isinstance(verdict, bytes) and _REFUSAL(why := verdict.decode(errors="replace")):
                    hint = "--scan needs no replication." if argv[0] in ("PSYNC", "REPLCONF") else ""
                    why = why.partition(", with args")[0]
                    raise CtlError(f"the import needs {argv[0]}, which {node} refuses: {why}", hint)
    except LinkError as error:
        raise UnreachableError(str(error), hint_for(error.reason)) from error


async def offsets_of(fleet: Fleet, origin: DataSource) -> dict[Address, int]:
    """The replication offset of each source. Raises UnreachableError if one is lost, or has failed over."""
    offsets = {}
    for answer in await call_each(fleet, origin.nodes, ("INFO", "replication")):
        if not isinstance(answer.reply, bytes):
            raise UnreachableError(
                f"lost the connection to {answer.node} before all data was read: {answer.reply}"
            )
        info = parse_info(answer.reply.decode(errors="replace"))
        if info["role"] != "master" and not origin.is_replica:
            raise UnreachableError(f"{answer.node} has become a replica")
        offsets[answer.node] = int(info["master_repl_offset"])
    return offsets


async def _counted(
    order: ImportOptions, origin: DataSource, table: Mapping[bytes, CommandInfo]
) -> DataSource:
    """Returns `origin` with counts of its values of types that the cluster lacks. Raises CtlError."""
    kinds = [kind for kind, rare in origin.rare.items() if not rare.number and command_for(kind) not in table]
    if not kinds:
        return origin
    async with Fleet(order.credentials) as fleet:
        try:
            counted = await count_rare(fleet, origin.nodes, kinds, order.first_db)
        except LinkError as error:
            raise UnreachableError(str(error), hint_for(error.reason)) from error
    return replace(origin, rare={**origin.rare, **counted})


async def run_import(
    order: ImportOptions, origin: DataSource, on_progress: Callable[[TransferProgress], None]
) -> RestoreResult:
    """Copies once, in mode `copy` or `scan`. Raises CtlError with a hint on how to continue."""
    outcome = RestoreResult()
    async with target_of(order.into, "import") as (routes, target), Fleet(order.credentials) as fleet:
        databases = await databases_of(routes.fleet, target, order.selection)
        meter = TransferMeter(on_progress, origin.title)
        loader = KeyLoader(routes, order.into.existing, outcome, lambda _, keys: meter.add(0, keys))
        functions = FunctionLoader(routes, order.into.existing, outcome)

        async def work() -> None:
            await read_servers(fleet, order, origin, loader, functions, databases, meter)
            await unmoved(fleet, origin)
            await copy_users(order.users, fleet, origin, routes, order.into.existing, outcome)

        await stoppable(work, outcome, GO_ON)
        outcome.took_ms = round((trio.current_time() - meter.started) * 1000)
    return outcome


async def read_servers(
    fleet: Fleet,
    order: ImportOptions,
    origin: DataSource,
    loader: KeyLoader,
    functions: FunctionLoader,
    databases: DatabaseMap,
    meter: TransferMeter,
) -> None:
    """Passes the data of all sources to `loader` and `functions`. Raises CtlError."""

    async def one(node: Address) -> None:
        if order.mode == "scan":
            await _scan(fleet, node, loader, functions, order, databases, meter)
            return
        with link_errors(node, ""):
            link = await open_link(fleet, node, timeout_s=order.timeout_s, version=SHOAL_AS_REPLICA)
            try:
                await link.begin()
                await RdbFeeder(loader, functions, databases).feed(_metered(link.snapshot(), meter))
            finally:
                await link.aclose()

    await loader.run(partial(concurrently, [partial(one, node) for node in origin.nodes]))


async def unmoved(fleet: Fleet, origin: DataSource) -> None:
    """Raises CtlError if slots of a source cluster have changed owner meanwhile."""
    if origin.snapshot is None:
        return
    after = await gather(fleet, origin.nodes)
    if (why := changed(origin.snapshot, after)) is not None:
        raise CtlError(
            f"the source's slot map changed: {why}; keys may be missing", "Import again with --replace."
        )


async def _metered(pieces: AsyncIterator[bytes], meter: TransferMeter) -> AsyncIterator[bytes]:
    async for piece in pieces:
        meter.add(len(piece))
        yield piece


async def _scan(
    fleet: Fleet,
    node: Address,
    loader: KeyLoader,
    functions: FunctionLoader,
    order: ImportOptions,
    databases: DatabaseMap,
    meter: TransferMeter,
) -> None:
    """Copies the functions, and exactly once each key that exists throughout the scan."""
    with link_errors(node, ""):
        keyspace = parse_info(_bulk(await fleet.call(node, "INFO", "keyspace")).decode())
        for db, keys in keys_by_database(keyspace).items():
            if (goal := databases.goal(db)) is not None:
                await _scan_database(await fleet.client(node, db=db), loader, order, goal, meter)
            else:
                loader.outcome.others[db, "key"] += keys
        for library in await _libraries(await fleet.client(node)):
            await functions.load(library)
        with suppress(ReplyError):  # it has no search
            names = await fleet.call(node, "FT._LIST")
            for name in names if isinstance(names, list) and databases.goal(0) == 0 else ():
                [info] = await loader.routes.fleet.pipeline(
                    loader.routes.owner(0), [("FT.INFO", _bulk(name))]
                )
                if isinstance(info, ReplyError):
                    loader.outcome.definitions[f"search index {name_of(_bulk(name))!r}"] = NO_INDEXES
                elif f"{NO_INDEXES}." not in loader.outcome.notes:
                    loader.outcome.notes.append(f"{NO_INDEXES}.")


async def _scan_database(
    client: Client, loader: KeyLoader, order: ImportOptions, goal: int, meter: TransferMeter
) -> None:
    """Copies the database that `client` has selected."""
    absolute = await knows_deadlines(client)
    seen: set[bytes] = set()  # SCAN may return a key twice
    async for keys in Scan(client.call, SCAN_KEYS):
        names = [key for key in dict.fromkeys(keys) if key not in seen]
        seen.update(names)
        wanted = list(filter(order.selection.matches, names))
        loader.outcome.filtered += len(names) - len(wanted)
        entries = await _dumped(client, wanted, order, goal, absolute=absolute)
        meter.add(sum(len(entry.payload) for entry in entries))
        await loader.add(entries)


def _bulk(reply: Reply) -> bytes:
    assert isinstance(reply, bytes), reply
    return reply


async def _libraries(client: Client) -> list[Library]:
    """The server's function libraries; empty before Redis 7.0."""
    try:
        dump = await client.call("FUNCTION", "DUMP")
    except ReplyError as error:
        if error.code == "ERR":
            return []
        raise
    assert isinstance(dump, bytes), dump
    return libraries_in(dump)


async def knows_deadlines(client: Client) -> bool:
    """Whether the server has PEXPIRETIME (Redis 7.0). A PTTL reply is slightly stale when it arrives."""
    try:
        await client.call("PEXPIRETIME", "")
    except ReplyError as error:
        return error.code in REDIRECTS
    return True


async def _dumped(
    client: Client, keys: list[bytes], order: ImportOptions, goal: int, *, absolute: bool
) -> list[Entry]:
    """The keys with their values; keys that no longer exist are left out. Raises ReplyError."""
    if not keys:
        return []
    names = ("DUMP", "PEXPIRETIME" if absolute else "PTTL")
    commands = [(name, key) for key in keys for name in names]
    replies = await client.pipeline(commands, timeout_s=order.timeout_s)
    now_ms = 0 if absolute else round(time.time() * 1000)
    entries = []
    for key, payload, time_ms in zip(keys, replies[::2], replies[1::2], strict=True):
        for reply in (payload, time_ms):
            if isinstance(reply, ReplyError):
                raise reply
        if isinstance(payload, bytes) and isinstance(time_ms, int) and time_ms >= -1:
            at_ms = now_ms + time_ms if time_ms >= 0 else None
            entries.append(Entry(key, payload, at_ms, None, None, goal, kind=kind_in(payload)))
    return entries
