"""Imports keys into a cluster: from a file, or from a server or cluster that keeps serving.

    files    `ctl.sources.execute.files`
    copy     a snapshot of each source, streamed into the cluster as it comes
    scan     SCAN, DUMP and PTTL, for servers that do not allow replication
    live     `ctl.importing.execute.live`

Nothing is ever written to a source, or deleted there.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import trio

from ctl.backup.execute.filters import matching, served
from ctl.backup.execute.restore.load import FunctionLoader, KeyLoader, RdbFeeder, libraries_in
from ctl.backup.execute.restore.run import (
    RestoreTarget,
    databases_of,
    require_writes_kept,
    stoppable,
    target_of,
)
from ctl.backup.execute.take import TransferMeter
from ctl.backup.plan.backup import OwnedKeyFilter, TransferProgress, changed, choose_sources, unelected
from ctl.backup.plan.restore import DatabaseMap, RestoreResult
from ctl.backup.plan.selection import KeySelection
from ctl.core.execute.connect.call import read_info
from ctl.core.execute.connect.fleet import Credentials, Fleet, concurrently
from ctl.core.execute.connect.redirects import REDIRECTS
from ctl.core.execute.keys.batches import dump_batches, dumps, exchange_for
from ctl.core.execute.keys.losses import PossibleLoss, noting_losses
from ctl.core.execute.keys.rdb import Cutter, Item, Library
from ctl.core.execute.keys.replication_link import link_errors, open_link
from ctl.core.execute.keys.routes import SlotRouter
from ctl.core.execute.keys.scan import BatchScan, read_page
from ctl.core.execute.read.definitions import means_none
from ctl.core.execute.read.gather import gather, hint_for, past_proxy, refused
from ctl.core.plan.engines import SHOAL_AS_REPLICA
from ctl.core.plan.evictions import Evictions
from ctl.core.plan.loss_signs import is_stale
from ctl.core.plan.steps import PlanError
from ctl.errors import CtlError, UnreachableError
from ctl.importing.execute.cutover import refusing, replicas_of
from ctl.importing.execute.optional_types import rare_at
from ctl.importing.execute.target import CHANGING, ResyncError
from ctl.importing.execute.users import copy_users
from ctl.importing.plan import Leftovers, Mode
from ctl.local.execute.cluster import LocalCluster
from ctl.pin import Answer, Pin, server_ids
from ctl.snapshot import Address, ClusterSnapshot, keys_by_database, parse_info
from ctl.sources.execute.clocks import Shift, read_clocks
from ctl.sources.execute.hints import require_data_server
from ctl.sources.plan.origin import DataSource, databases_to_scan, is_keydb
from ctl.text import count, name_of
from ctl.verify.execute.reading import read_index
from ctl.verify.execute.run import VerifyOptions, verify_server
from ctl.verify.execute.side import open_server
from ctl.verify.plan import VerifyReport, compare
from node.formats.batches.keys import KeyBatch
from node.formats.batches.names import NameTable
from node.formats.batches.replies import Replies
from node.resp.client import Client, LinkError, Reply, ReplyError

SCAN_KEYS = 2000
SENTINEL_CHANNEL = "__sentinel__:hello"
NO_INDEXES = "--scan does not copy search indexes: create them again with FT.CREATE"
_CREATE_FIRST = "--scan does not copy it: create it in the cluster"
GO_ON = "To continue, import again with --skip-existing or --replace."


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
    leftovers: Leftovers | None = None
    local: LocalCluster | None = None

    @property
    def follows(self) -> bool:
        return self.mode not in ("copy", "scan")

    @property
    def scans(self) -> bool:
        return self.mode.startswith("scan")

    @property
    def cuts_over(self) -> bool:
        return self.mode.endswith("cutover")

    @property
    def stops_expiry(self) -> bool:
        """Whether it wants import mode. That stops eviction too, and only repeated commands need it."""
        return self.follows and not self.scans and not self.into.ignore_maxmemory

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
            require_data_server(node, info)
            [listening] = await fleet.pipeline(node, [("PUBSUB", "NUMSUB", SENTINEL_CHANNEL)])
            closed = await _refuses(fleet, node)
            if info.get("cluster_enabled") == "1":
                origin = _cluster(node, await gather(fleet, [node]), closed=closed)
                assert origin.snapshot is not None
                infos = [member.view.info for member in origin.snapshot.primaries if member.view]
                rare = await rare_at(fleet, node, infos, 0)
                return replace(
                    origin, rare=rare, is_keydb=is_keydb(info), has_tls=bool(order.credentials.tls)
                )
            rare = await rare_at(fleet, node, [info], order.first_db)
        except LinkError as error:
            raise UnreachableError(str(error), hint_for(error.reason)) from error
        except ReplyError as error:
            raise refused(node, "INFO", error) from error
    if order.follows and "proxy_missing_shards" in info:
        raise PlanError(
            f"{node} is a proxy port, which hides a shard's loss of data",
            "Name a node; ctl must reach them all. Or stop the clients, and copy once with --scan.",
        )
    if order.cuts_over and info.get("role") == "slave":
        primary = Address(info["master_host"], int(info["master_port"]))
        raise PlanError(
            f"{node} is a replica, but a cut-over must stop writes on the primary", f"Import from {primary}."
        )
    if order.follows and not order.scans and info.get("slave_read_only") == "0":
        raise PlanError(
            f"{node} is a writable replica, which does not pass on the writes of its own clients",
            "Set replica-read-only yes there, import from its primary, or add --scan.",
        )
    node = node.expecting(None)  # a replica that has taken over gets new replication IDs from now on
    counts = keys_by_database(info)
    keys = sum(keys for db, keys in counts.items() if order.selection.target_db(db) is not None)
    watched = listening[1:] not in ([], [0]) if isinstance(listening, list) else None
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
        is_keydb=is_keydb(info),
        is_stale=is_stale(info),
        has_tls=bool(order.credentials.tls),
        closed=closed,
        server_ids=server_ids(info),
    )


async def require_same_server(order: ImportOptions, origin: DataSource) -> None:
    """Raises CtlError if a standalone source now has another history, or a durable one waits."""
    if origin.snapshot is not None:
        async with Fleet(order.credentials) as fleet:
            require_elected(await gather(fleet, origin.nodes))
    if origin.node and origin.server_ids:
        now = await inspect_server(order, origin.node)
        Pin(origin.server_ids).require(str(origin.node), [Answer(now.server_ids)], "server")


def require_elected(source: ClusterSnapshot) -> None:
    """Raises PlanError if a durable shard waits for its election."""
    if waiting := unelected(source):
        raise PlanError(
            waiting[0],
            "Bring its shard back first. `ctl cluster backup --addr SOURCE` saves what it has now.",
        )


def _cluster(node: Address, snapshot: ClusterSnapshot, *, closed: bool) -> DataSource:
    sources = choose_sources(snapshot, replicas=False, other=node)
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
            async with (
                noting_losses(routes.fleet, routes.primaries) as of_cluster,
                noting_losses(fleet, origin.nodes if order.scans else ()) as of_source,
            ):
                await read_servers(fleet, order, origin, loader, functions, databases, meter)
                await unmoved(fleet, origin)
                await copy_users(
                    order.users,
                    fleet,
                    origin,
                    order.selection,
                    routes,
                    order.into.existing,
                    outcome,
                    local=order.local,
                )
                await require_writes_kept(routes, target, outcome)
            await require_no_loss(
                order,
                outcome,
                of_cluster + of_source,
                lambda job: verify_server(
                    replace(job, allows_extra=not of_source), origin.nodes[0], order.credentials, on_progress
                ),
            )

        await stoppable(work, outcome, GO_ON)
        outcome.took_ms = round((trio.current_time() - meter.started) * 1000)
    return outcome


async def require_no_loss(
    order: ImportOptions,
    outcome: RestoreResult,
    losses: Sequence[PossibleLoss],
    verify: Callable[[VerifyOptions], Awaitable[VerifyReport]],
) -> None:
    """Raises CtlError if a single copy may lack keys.

    With --db, other applications may flush databases of their own at any time, so a comparison decides.
    So it does if the counters were reset. Nothing says which keys were skipped, so they must be equal too.
    """
    for loss in losses:
        if loss.is_of_all or not ((order.selection.databases or loss.is_hidden) and outcome.is_complete):
            raise CtlError(f"{loss.text}, so keys may be missing")
    if not losses:
        return
    into = order.into
    report = await verify(VerifyOptions(into.seeds, into.credentials, order.selection, True, order.timeout_s))
    if of_keys := [each for each in (*report.differences, *report.undecided) if each.subject == "key"]:
        raise CtlError(f"{losses[0].text}, and the cluster differs from the source: {of_keys[0]}")
    if report.losses:
        raise CtlError(f"{report.losses[0]}, so keys may be missing")
    outcome.notes.append(f"{losses[0].text}. A comparison has found all keys.")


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

    clocks = await read_clocks(fleet, origin.nodes, loader.routes.fleet, loader.routes.primaries)
    loader.clock_offset_ms = clocks.offset_ms

    async def report_evictions(node: Address, before: Mapping[str, str]) -> None:
        evictions = Evictions(node, before, await read_info(fleet, node))
        loader.outcome.skipped |= evictions.losses
        loader.outcome.notes += evictions.notes

    async def one(shard: int, node: Address) -> None:
        shift, owned = clocks.shift(shard), owned_by(origin, node)
        before = await read_info(fleet, node)
        if order.scans:
            await copy_by_scan(
                fleet, node, loader, functions, order, databases, meter, shift=shift, owned=owned
            )
            await report_evictions(node, before)
            return
        with link_errors(node, ""):
            link = await open_link(fleet, node, timeout_s=order.timeout_s, version=SHOAL_AS_REPLICA)
            try:
                await link.begin()
                await report_evictions(node, before)  # the snapshot has the keys that are evicted later
                reading = RdbFeeder(loader, functions, databases)
                reading.cutter = ShiftingCutter(shift)
                await reading.feed(_metered(link.snapshot(), meter), owned)
            finally:
                await link.aclose()

    await loader.run(partial(concurrently, [partial(one, *each) for each in enumerate(origin.nodes)]))
    if order.follows:
        report_split_rules(order, loader)
    if order.scans and databases.goal(0) == 0:
        with link_errors(origin.nodes[0], ""):
            await _report_aliases_and_words(fleet, origin.nodes[0], loader, order)


def report_split_rules(order: ImportOptions, loader: KeyLoader) -> None:
    """No command names the destination of a compaction rule, so it cannot be followed without its source.
    The source alone can be followed, but not verified.
    """
    matches = order.selection.matches
    for _, source, destination in loader.series.rules:
        if matches(source) != matches(destination) and (matches(destination) or order.cuts_over):
            rule = f"compaction rule from {name_of(source)!r} to {name_of(destination)!r}"
            loader.outcome.skipped[rule] = "the filters must select both series, or neither"


def owned_by(origin: DataSource, node: Address) -> OwnedKeyFilter | None:
    """The keys that a cluster's primary serves. An abandoned move may have left old copies of others."""
    if origin.snapshot is None:
        return None
    line = origin.line_of(node)
    assert line is not None, node
    return OwnedKeyFilter(line.slots, has_unsharded=bool(origin.snapshot.unsharded))


class ShiftingCutter(Cutter):
    """Gives the keys of a snapshot their expiry times on the cluster's clock."""

    def __init__(self, shift: Shift) -> None:
        super().__init__()
        self._shift = shift

    def feed(self, data: bytes) -> Iterator[Item]:
        return self._shifted(super().feed(data))

    def close(self) -> Iterator[Item]:
        return self._shifted(super().close())

    def _shifted(self, items: Iterator[Item]) -> Iterator[Item]:
        if not self._shift.by_ms:
            return items
        return (self._shift.applied(item) if isinstance(item, KeyBatch) else item for item in items)


async def unmoved(fleet: Fleet, origin: DataSource) -> None:
    """Raises CtlError if slots of a source cluster have changed owner meanwhile, or their shard waits."""
    if origin.snapshot is None:
        return
    after = await gather(fleet, origin.nodes)
    require_elected(after)
    if (why := changed(origin.snapshot, after)) is not None:
        raise CtlError(
            f"the source's slot map changed: {why}; keys may be missing", "Import again with --replace."
        )


async def _metered(pieces: AsyncIterator[bytes], meter: TransferMeter) -> AsyncIterator[bytes]:
    async for piece in pieces:
        meter.add(len(piece))
        yield piece


async def copy_by_scan(
    fleet: Fleet,
    node: Address,
    loader: KeyLoader,
    functions: FunctionLoader,
    order: ImportOptions,
    databases: DatabaseMap,
    meter: TransferMeter,
    *,
    shift: Shift,
    owned: OwnedKeyFilter | None,
) -> None:
    """Copies the functions, and exactly once each key that exists throughout the scan."""

    async def copy_database(db: int, goal: int) -> None:
        client = await fleet.client(node, db=db)
        absolute = await knows_deadlines(client)
        seen = NameTable()  # SCAN may return a key twice
        async for page in BatchScan(partial(read_page, client), db, SCAN_KEYS):
            names = page.where(seen.add(page))
            own = served(names, owned)
            wanted = matching(own, order.selection)
            loader.outcome.foreign += len(names) - len(own)
            loader.outcome.filtered += len(own) - len(wanted)
            batches = dumped(node, client, wanted, order, goal, shift, absolute=absolute)
            async with aclosing(batches):
                async for keys in batches:
                    meter.add(keys.size_bytes)
                    await loader.add(keys)

    with link_errors(node, ""):
        for library in await _libraries(fleet, node):
            await functions.load(library)
        info = parse_info(_bulk(await fleet.call(node, "INFO")).decode(errors="replace"))
        require_data_server(node, info)
        if "shoal_version" in info:
            [templates] = await fleet.pipeline(node, [("_TEMPLATES",)])
            loader.templates.add(map(_bulk, templates) if isinstance(templates, list) else (), owned)
        for db, keys in databases_to_scan(info).items():
            if (goal := databases.goal(db)) is not None:
                await copy_database(db, goal)
            elif keys:
                loader.outcome.others[db, "key"] += keys
        if databases.goal(0) == 0:
            await _report_indexes(fleet, node, loader, order)


async def _report_indexes(fleet: Fleet, node: Address, loader: KeyLoader, order: ImportOptions) -> None:
    outcome = loader.outcome
    [names] = await fleet.pipeline(node, [("FT._LIST",)])
    if isinstance(names, ReplyError) and not await means_none(
        partial(fleet.pipeline, node), "FT._LIST", names
    ):
        outcome.definitions["search indexes, if there are any"] = refused(node, "FT._LIST", names).text
    for name in map(_bulk, names if isinstance(names, list) else ()):
        [info] = await loader.routes.fleet.pipeline(loader.routes.owner(0), [("FT.INFO", name)])
        if isinstance(info, ReplyError):
            outcome.definitions[f"search index {name_of(name)!r}"] = NO_INDEXES
        elif order.into.existing != "skip" and await _index_differs(
            fleet, node, loader.routes, name, order.timeout_s
        ):
            outcome.definitions[f"search index {name_of(name)!r}"] = (
                f"the cluster has another definition; {NO_INDEXES}"
            )
        elif f"{NO_INDEXES}." not in outcome.notes:
            outcome.notes.append(f"{NO_INDEXES}.")


async def _report_aliases_and_words(
    fleet: Fleet, node: Address, loader: KeyLoader, order: ImportOptions
) -> None:
    """Only Shoal lists them. A live import leaves this to its verification."""
    ask = partial(loader.routes.fleet.pipeline, loader.routes.owner(0))
    replies: list[Any] = await fleet.pipeline(node, [("FT._NAMES",)])
    aliases, dictionaries = replies[0] if isinstance(replies[0], list) else ((), ())
    for alias, index in aliases:
        [info] = await ask([("FT.INFO", alias)])
        if not isinstance(info, list) or (info[1] != index and order.into.existing != "skip"):
            loader.outcome.definitions[f"search alias {name_of(alias)!r}"] = _CREATE_FIRST
    for name in dictionaries:
        dump = [("FT.DICTDUMP", name)]
        [words], [there] = await fleet.pipeline(node, dump), await ask(dump)
        if not (isinstance(words, list) and isinstance(there, list) and set(words) <= set(there)):
            loader.outcome.definitions[f"dictionary {name_of(name)!r}"] = _CREATE_FIRST


async def _index_differs(
    fleet: Fleet, node: Address, routes: SlotRouter, name: bytes, timeout_s: float
) -> bool:
    """It compares as `verify` does, on connections of its own."""
    async with Fleet(fleet.credentials) as theirs, Fleet(routes.fleet.credentials) as ours:
        sides = (
            await open_server(theirs, node, timeout_s),
            await open_server(ours, routes.owner(0), timeout_s),
        )
        source, copy = [await read_index(side, side.nodes[0], name) for side in sides]
    return compare(source, copy, exact=all(side.is_shoal for side in sides)) is not None


def _bulk(reply: Reply) -> bytes:
    assert isinstance(reply, bytes), reply
    return reply


async def _libraries(fleet: Fleet, node: Address) -> list[Library]:
    """The server's function libraries; empty before Redis 7.0."""
    try:
        dump = await fleet.call(node, "FUNCTION", "DUMP")
    except ReplyError as error:
        if await means_none(partial(fleet.pipeline, node), "FUNCTION", error):
            return []
        raise refused(node, "FUNCTION DUMP", error) from error
    assert isinstance(dump, bytes), dump
    return libraries_in(dump)


async def knows_deadlines(client: Client) -> bool:
    """Whether the server has PEXPIRETIME."""
    try:
        await client.call("PEXPIRETIME", "")
    except ReplyError as error:
        return error.code in REDIRECTS
    return True


async def dumped(
    node: Address,
    client: Client,
    names: KeyBatch,
    order: ImportOptions,
    goal: int,
    shift: Shift,
    *,
    absolute: bool,
) -> AsyncGenerator[KeyBatch]:
    """The keys with their values; keys that no longer exist are left out. Raises CtlError, LinkError."""
    ask = partial(exchange_for, client, timeout_s=order.timeout_s)
    try:
        for batch in await dump_batches(ask, names):
            yield values_of(batch, await ask(batch, dumps(absolute=absolute)), goal, shift, absolute=absolute)
    except ReplyError as error:
        if error.code in CHANGING:
            raise ResyncError(f"the source is changing: {node} answered {error.text}") from error
        raise refused(node, "to let ctl read a key", error) from error


def values_of(names: KeyBatch, replies: Replies, goal: int, shift: Shift, *, absolute: bool) -> KeyBatch:
    """The keys that exist, by the replies to `dumps`, for the database `goal`. Raises ReplyError."""
    for error in replies.errors().values():
        raise error
    if not absolute:
        replies.add_to_times(shift.now_ms())
    return shift.applied(replies.as_values(names, goal))
