"""Imports keys into a cluster: from a file, or from a server or cluster that keeps serving.

    files    `ctl.execute.importing.file`
    copy     a snapshot of each source, streamed into the cluster as it comes
    scan     SCAN, DUMP and PTTL, for servers that do not allow replication
    live     `ctl.execute.importing.live`

Nothing is ever written to a source, or deleted there.
"""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial

import trio

from ctl.errors import CtlError, UnreachableError
from ctl.execute.backup.link import open_link
from ctl.execute.backup.rdb import Entry, Library
from ctl.execute.backup.take import Meter, naming
from ctl.execute.databases import filled_databases
from ctl.execute.fleet import Credentials, Fleet, concurrently
from ctl.execute.gather import NO_PASSWORD, gather, hint_for, refused
from ctl.execute.importing.apply import key_table
from ctl.execute.importing.cutover import refusing, replicas_of
from ctl.execute.importing.rare import count_rare, rare_at
from ctl.execute.restore.load import Functions, Loader, Reading, libraries_in
from ctl.execute.restore.run import Into, databases_of, stoppable, target_of
from ctl.plan.backup import Transfer, changed, choose_sources
from ctl.plan.engines import SHOAL_AS_REPLICA
from ctl.plan.import_ import Keys, Mode, Origin, plan_import
from ctl.plan.import_rare import command_for
from ctl.plan.restore import Databases, Outcome, Restore
from ctl.plan.steps import PlanError
from ctl.snapshot import Address, ClusterSnapshot, keys_by_database, parse_info
from ctl.text import count
from node.resp.client import Client, LinkError, Reply, ReplyError

SCAN_KEYS = 500
SENTINEL_CHANNEL = "__sentinel__:hello"
NO_INDEXES = "--scan does not copy search indexes: create them again with FT.CREATE."
GO_ON = "To continue, import again with --skip-existing or --replace."
SOURCE_HINTS = {
    "NOAUTH": "Give --source-password (and --source-user), or set SHOAL_SOURCE_PASSWORD.",
    "WRONGPASS": "Check --source-user and --source-password (or SHOAL_SOURCE_USER, SHOAL_SOURCE_PASSWORD).",
    NO_PASSWORD: "The source has no password: leave --source-password out.",
    "connection refused": "Check the source's address, and that it is running.",
}
"""Hints, keyed by a substring of the error's text."""
SOURCE_TLS_HINTS = {"no answer": "Check the address. If this is not a TLS port, leave --source-tls out."}
SOURCE_PLAIN_HINTS = {
    "no answer": "Check the source's address, and that no firewall is in the way.",
    "closed the connection": "If this is the source's TLS port, give --source-tls.",
}


@dataclass(frozen=True, slots=True)
class Order:
    """The options of an import. `db` is None if it was not given, which means 0."""

    into: Into
    credentials: Credentials
    mode: Mode
    db: int | None
    timeout_s: float
    pause_s: float = 30.0


@contextmanager
def at_source(credentials: Credentials) -> Iterator[None]:
    """Errors in this block come from the source, so their hints name its options, not the cluster's."""
    try:
        yield
    except CtlError as error:
        hints = SOURCE_HINTS | (SOURCE_TLS_HINTS if credentials.tls else SOURCE_PLAIN_HINTS)
        error.hint = next((hint for sign, hint in hints.items() if sign in error.text), error.hint)
        raise


async def look_at_server(order: Order, node: Address) -> Origin:
    """Describes the source: a standalone server, or the cluster that it belongs to. Raises CtlError."""
    async with Fleet(order.credentials) as fleet:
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
            rare = await rare_at(fleet, node, [info], order.db or 0)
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
    keys = sum(counts.values()) if order.db is None else counts.get(order.db, 0)
    watched = isinstance(listening, list) and listening[1:] not in ([], [0])
    return Origin(
        str(node),
        node,
        (node,),
        replicas_of(info),
        keys=keys,
        databases=frozenset(counts),
        rare=rare,
        watched=watched,
        closed=closed,
    )


def _cluster(node: Address, snapshot: ClusterSnapshot, *, closed: bool) -> Origin:
    sources = choose_sources(snapshot, replicas=False)
    return Origin(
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


async def look_at_target(order: Order, origin: Origin) -> Restore:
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
        table: dict[bytes, Keys] = {}
        if origin.rare or (origin.contents is not None and origin.contents.commands):
            table = await key_table(fleet, snapshot.views[0].address)
        if origin.contents is None:
            origin = await _counted(order, origin, table)
        databases = await databases_of(fleet, snapshot, order.db)
        return plan_import(snapshot, origin, order.into.existing, databases, order.mode, table)


async def _counted(order: Order, origin: Origin, table: Mapping[bytes, Keys]) -> Origin:
    """`origin` with counts of its values of types that the cluster lacks. Raises CtlError."""
    kinds = [kind for kind, rare in origin.rare.items() if not rare.number and command_for(kind) not in table]
    if not kinds:
        return origin
    async with Fleet(order.credentials) as fleet:
        try:
            counted = await count_rare(fleet, origin.nodes, kinds, order.db or 0)
        except LinkError as error:
            raise UnreachableError(str(error), hint_for(error.reason)) from error
    return replace(origin, rare={**origin.rare, **counted})


async def run_import(order: Order, origin: Origin, on_progress: Callable[[Transfer], None]) -> Outcome:
    """Copies once, in mode `copy` or `scan`. Raises CtlError with a hint on how to continue."""
    outcome = Outcome()
    async with target_of(order.into, "import") as (routes, target), Fleet(order.credentials) as fleet:
        databases = await databases_of(routes.fleet, target, order.db)
        meter = Meter(on_progress, origin.title)
        loader = Loader(routes, order.into.existing, outcome, lambda _, keys: meter.add(0, keys))
        functions = Functions(routes, order.into.existing, outcome)

        async def one(node: Address) -> None:
            if order.mode == "scan":
                await _scan(fleet, node, loader, functions, order, databases, meter)
                return
            with naming(node, ""):
                link = await open_link(fleet, node, timeout_s=order.timeout_s, version=SHOAL_AS_REPLICA)
                try:
                    await link.begin()
                    await Reading(loader, functions, databases).feed(_metered(link.snapshot(), meter))
                finally:
                    await link.aclose()

        async def fill() -> None:
            await concurrently(partial(one, node) for node in origin.nodes)

        async def work() -> None:
            await loader.run(fill)
            await unmoved(fleet, origin)

        await stoppable(work, outcome, GO_ON)
        outcome.took_ms = round((trio.current_time() - meter.started) * 1000)
    return outcome


async def unmoved(fleet: Fleet, origin: Origin) -> None:
    """Raises CtlError if slots of a source cluster have changed owner meanwhile."""
    if origin.snapshot is None:
        return
    after = await gather(fleet, origin.nodes)
    if (why := changed(origin.snapshot, after)) is not None:
        raise CtlError(
            f"the source's slot map changed: {why}; keys may be missing", "Import again with --replace."
        )


async def _metered(pieces: AsyncIterator[bytes], meter: Meter) -> AsyncIterator[bytes]:
    async for piece in pieces:
        meter.add(len(piece))
        yield piece


async def _scan(
    fleet: Fleet,
    node: Address,
    loader: Loader,
    functions: Functions,
    order: Order,
    databases: Databases,
    meter: Meter,
) -> None:
    """Copies the functions, and exactly once each key that exists throughout the scan."""
    with naming(node, ""):
        for db in await filled_databases(fleet, node):
            if (goal := databases.goal(db)) is not None:
                await _scan_database(await fleet.client(node, db=db), loader, order, goal, meter)
        for library in await _libraries(await fleet.client(node)):
            await functions.load(library)
        with suppress(ReplyError):  # it has no search
            if await fleet.call(node, "FT._LIST") and NO_INDEXES not in loader.outcome.notes:
                loader.outcome.notes.append(NO_INDEXES)


async def _scan_database(client: Client, loader: Loader, order: Order, goal: int, meter: Meter) -> None:
    """Copies the database that `client` has selected."""
    absolute = await _knows_deadlines(client)
    cursor: Reply = b"0"
    seen: set[bytes] = set()  # SCAN may return a key twice
    while True:
        reply = await client.call("SCAN", _bulk(cursor), "COUNT", SCAN_KEYS)
        assert isinstance(reply, list), reply
        cursor, keys = reply
        assert isinstance(keys, list), keys
        names = [key for key in dict.fromkeys(keys) if isinstance(key, bytes) and key not in seen]
        seen.update(names)
        entries = await _dumped(client, names, order, goal, absolute=absolute)
        meter.add(sum(len(entry.payload) for entry in entries))
        await loader.add(entries)
        if cursor == b"0":
            return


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


async def _knows_deadlines(client: Client) -> bool:
    """Whether the server has PEXPIRETIME (Redis 7.0). A PTTL reply is slightly stale when it arrives."""
    try:
        await client.call("PEXPIRETIME", "")
    except ReplyError:
        return False
    return True


async def _dumped(
    client: Client, keys: list[bytes], order: Order, goal: int, *, absolute: bool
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
        if isinstance(payload, bytes) and isinstance(time_ms, int):
            at_ms = now_ms + time_ms if time_ms >= 0 else None
            entries.append(Entry(key, payload, at_ms, None, None, goal))
    return entries
