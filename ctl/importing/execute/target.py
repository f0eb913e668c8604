"""The cluster as the target of a live import: fixed connections, no expiry, and a record of what is written.

Each command is sent once. A missing reply, a restart or a redirection means that the cluster may lack writes,
even acknowledged ones, so each raises ResyncError. A connection that ends between two pipelines is replaced.

Only the source may expire keys, since it may have renewed one that looks expired here. Shoal and Valkey have
`import-mode` for that. Shoal ends the mode when the import's announcement ends. See also
`ctl.importing.execute.import_mode`.
"""

import re
from collections import defaultdict
from collections.abc import (
    Awaitable,
    Callable,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import contextmanager
from functools import partial

import trio

from ctl.backup.execute.filters import matching, without_ctl_keys
from ctl.backup.execute.restore.load import (
    Failures,
    KeyLoader,
    inverse,
    mask_of,
    refused_key,
    write_some,
)
from ctl.backup.plan.restore import Existing, RestoreResult
from ctl.backup.plan.selection import KeySelection
from ctl.core.execute.connect.call import call_each
from ctl.core.execute.connect.fleet import PASSING_ERRORS, Command, Fleet, concurrently
from ctl.core.execute.connect.large_requests import pipeline_of_any_size
from ctl.core.execute.connect.redirects import REDIRECTS
from ctl.core.execute.keys.batches import EXISTS, KeyCommands, each_key, exchange_for
from ctl.core.execute.keys.eviction_watch import GROWTH, KEY_BYTES, MARK, needed_bytes, needed_for
from ctl.core.execute.keys.rdb import of_kind
from ctl.core.execute.keys.routes import CALL_TIMEOUT_S, RoutedReply, SlotRouter
from ctl.core.execute.keys.scan import BatchScan, read_page
from ctl.core.execute.read.announcements import Announcer
from ctl.core.execute.read.databases import filled_databases
from ctl.core.execute.read.gather import gather, refused
from ctl.core.plan.loss_signs import FLUSHES, OF_SOME_DATABASES, calls_in, has_reset_statistics
from ctl.core.plan.optional_types import EXPIRING_FIELDS
from ctl.errors import CtlError, UnreachableError
from ctl.importing.execute.import_mode import ModeMarks, in_import_mode
from ctl.importing.execute.journal import ImportJournal, Removal
from ctl.importing.plan import DECIDE
from ctl.slots.plan.capacity import caches, evicted_between
from ctl.snapshot import Address, ClusterSnapshot, keys_by_database, parse_info
from node.formats.batches.keys import KeyBatch
from node.formats.batches.names import NameTable
from node.formats.batches.replies import Replies
from node.formats.rdb.search_commands import was_done_before
from node.resp.client import Client, LinkError, Reply, ReplyError

CLIENT_NAME = "shoal-ctl-import"
"""Also the topic of the announcement, which node/housekeeping/import_mode.py looks for."""
CHANGING = (*REDIRECTS, "READONLY", *PASSING_ERRORS, "UNCONFIRMED")
"""The errors of a cluster that is resharding or failing over."""
SCAN_KEYS = 5000
_IMPORTING_CLIENT = re.compile(rb"^id=(\d+) .* name=%b " % CLIENT_NAME.encode(), re.MULTILINE)


class ResyncError(UnreachableError):
    """The import cannot continue exactly where it is, and needs a full sync."""


class SourceLostDataError(CtlError):
    """The import stops, because following the source could destroy the only copy."""

    def __init__(self, why: str) -> None:
        super().__init__(f"{why}, so the cluster may have the only copy of its data", DECIDE)


class LiveTarget(SlotRouter):
    """The cluster that a live import writes to.

    `own_keys` has, by database, the keys of the cluster that did not come from the source: those that were
    there when the sync started, and those that the import has found in its way since. Unless it
    `keeps_expired`, `with_field_ttls` has the databases and names of the hashes whose fields may expire.
    """

    def __init__(
        self,
        fleet: Fleet,
        snapshot: ClusterSnapshot,
        selection: KeySelection,
        hold_lock: Callable[[], Awaitable[None]],
        *,
        may_evict: bool,
    ) -> None:
        super().__init__(fleet, snapshot, lambda: None, may_evict=may_evict)
        self.own_keys: dict[int, NameTable] = defaultdict(NameTable)
        self.replaced_count, self.last_replaced = 0, b""  # of own keys
        self.keeps_expired = False
        self.has_used_defaults = False  # of filters or time series, in a repeated command
        self.has_transactions = False  # or scripts, whose writes are replicated as one
        self.needs_comparison = False  # its keys may differ although all commands were applied
        self.flushed_node: Address | None = None  # since the last comparison began; in an unknown database
        self.with_field_ttls: set[tuple[int, bytes]] = set()
        self.clock_offset_ms = 0
        self._selection = selection
        self._at_start = snapshot
        self._infos: dict[Address, Mapping[str, str]] = {}
        self._hold_lock = hold_lock
        self._run_ids = {view.address: view.info.get("run_id") for view in snapshot.views}
        self._clients: dict[tuple[Address, int], Client] = {}
        self._connecting = trio.Lock()
        self._looking = trio.Lock()  # an older INFO after a newer one would look like CONFIG RESETSTAT
        self.marks = ModeMarks(snapshot)
        self._in_import_mode: set[Address] = set()
        self._turned_on: set[Address] = set()

    async def open(self, *, ends_any_mode: bool) -> None:
        """Ends the mode and the connections of an earlier run, whose last commands may still be waiting."""
        for answer in await call_each(self.fleet, self.primaries, ("CLIENT", "LIST")):
            found = _IMPORTING_CLIENT.findall(answer.reply) if isinstance(answer.reply, bytes) else []
            await self.fleet.pipeline(answer.node, [("CLIENT", "KILL", "ID", each) for each in found])
        await self.marks.end_mode(self.fleet.credentials, self._seeds if ends_any_mode else ())
        await self._require_no_flush()

    async def stop_expiry(self, announcer: Announcer) -> None:
        """Turns import mode on, where that is possible. It must precede the first pipeline."""
        await announcer.announce(self.primaries, "live")
        self._in_import_mode = set(self.primaries)  # a node whose reply is lost stays among them
        self._turned_on = self._in_import_mode - await in_import_mode(self.fleet, self.primaries)
        self.marks.add(self._turned_on)

        async def one(node: Address) -> None:
            try:
                await self.fleet.call(node, "CONFIG", "SET", "import-mode", "yes")
            except ReplyError:
                self._in_import_mode.remove(node)
                self._turned_on.discard(node)
                self.marks.remove(node)

        await concurrently(partial(one, node) for node in self.primaries)
        self.keeps_expired = self._in_import_mode == set(self.primaries)

    async def close(self) -> list[Address]:
        """Lets keys expire again. Returns the nodes on which that failed."""
        for client in self._clients.values():
            await client.aclose()
        return await self.marks.end_mode(self.fleet.credentials, self._turned_on)

    async def require_room(self) -> None:
        """Raises CtlError if a primary has evicted keys or is about to, by its present settings."""
        if self._watch is not None:
            await concurrently(partial(self._watch.check_anew, node) for node in self.primaries)

    def may_fill_caches(self, source_bytes: int) -> bool:
        """Whether a cache may have to evict for that much data, which import mode would prevent."""
        return any(each.shortage(GROWTH * max(source_bytes, 1)) for each in caches(self._at_start))

    def may_evict_from(self, db: int) -> bool:
        return any(db not in each.protected for each in caches(self._at_start))

    async def count_evicted(self) -> int:
        """The keys that a cluster of caches has evicted since this sync began."""
        if not caches(self._at_start):
            return 0
        return evicted_between(self._at_start, await gather(self.fleet, self._seeds))

    async def ping(self) -> None:
        """Uses all connections. Raises ResyncError if a primary has restarted, was flushed, or expires
        keys again.
        """

        async def one(node: Address, db: int) -> None:
            [reply] = await self.pipeline(node, db, [("CONFIG", "GET", "import-mode")])
            if self.keeps_expired and reply == [b"import-mode", b"no"]:
                raise ResyncError(f"import-mode was turned off on {node}")

        await concurrently(
            partial(one, *each) for each in {*self._clients, *((node, 0) for node in self.primaries)}
        )
        async with self._looking:
            await self._require_no_flush()

    async def _require_no_flush(self) -> None:
        """With --db, other applications may flush databases of their own at any time. Nothing says which
        one it was, so a new sync starts only if a selected one has shrunk by half.
        """
        selected = [db for _, db in self._selection.databases]
        for answer in await call_each(self.fleet, self.primaries, ("INFO", "all")):
            if not isinstance(answer.reply, bytes):
                continue
            now = parse_info(answer.reply.decode(errors="replace"))
            before, self._infos[answer.node] = self._infos.get(answer.node, now), now
            names = FLUSHES | OF_SOME_DATABASES
            if called := {name for name in names if calls_in(now, [name]) > calls_in(before, [name])}:
                had, has = keys_by_database(before), keys_by_database(now)
                has_shrunk = any(2 * has.get(db, 0) < had.get(db, 0) for db in selected)
                if has_shrunk or not selected or called - OF_SOME_DATABASES:
                    raise ResyncError(f"the cluster was flushed on {answer.node}")
            if called or has_reset_statistics(before, now):
                self.flushed_node = answer.node

    async def _client(self, node: Address, db: int) -> Client:
        async with self._connecting:
            if (client := self._clients.get((node, db))) is not None:
                await client.close_if_hung_up()
            if client is None or client.closed:
                client = self._clients[node, db] = await self.fleet.connect(node)
                try:
                    await self._prepare(client, node, db)
                except BaseException:
                    await client.aclose()
                    raise
            return client

    async def _prepare(self, client: Client, node: Address, db: int) -> None:
        marks = [MARK] if self._watch else []
        *_, info = await client.pipeline([("CLIENT", "SETNAME", CLIENT_NAME), *marks, ("INFO", "server")])
        run_id = parse_info(info.decode(errors="replace")).get("run_id") if isinstance(info, bytes) else None
        if run_id != self._run_ids.get(node, run_id):
            raise ResyncError(f"{node} has restarted")
        if db:
            await client.call("SELECT", db)
        if node in self._in_import_mode:
            try:
                await client.call("CLIENT", "IMPORT-SOURCE", "ON")
            except ReplyError as error:
                if error.code != "ERR":
                    raise
                raise ResyncError(f"import-mode was turned off on {node}") from error

    async def pipeline(self, node: Address, db: int, commands: Sequence[Command]) -> list[Reply]:
        """Sends commands to one node. Raises CtlError, ReplyError."""
        client = await self._client_for(node, db, needed_bytes(commands))
        with _resync_if_lost(node):
            replies = await pipeline_of_any_size(client, commands, CALL_TIMEOUT_S)
        _require_stable(node, replies)
        return replies

    async def _ask_owner(self, commands: KeyCommands, node: Address, keys: KeyBatch) -> Replies:
        client = await self._client_for(node, keys.db, needed_for(keys))
        with _resync_if_lost(node):
            replies = await exchange_for(client, keys, commands, CALL_TIMEOUT_S)
        _require_stable(node, replies.errors().values())
        return replies

    async def _client_for(self, node: Address, db: int, size_bytes: int) -> Client:
        """Raises CtlError if commands that need so much memory may not be sent."""
        await self._hold_lock()
        if self._watch is not None:
            await self._watch.check(node, size_bytes)
        with _resync_if_lost(node):
            return await self._client(node, db)

    async def run(self, db: int, slots: Sequence[int], commands: Sequence[Command]) -> list[Reply]:
        """Sends each command to its slot's owner, and returns the replies in order."""
        replies: list[Reply] = [None] * len(commands)
        shares: dict[Address, list[int]] = defaultdict(list)
        for at, slot in enumerate(slots):
            shares[self._owners[slot]].append(at)

        async def one(node: Address, share: list[int]) -> None:
            answers = await self.pipeline(node, db, [commands[at] for at in share])
            for at, answer in zip(share, answers, strict=True):
                replies[at] = answer

        await concurrently(partial(one, *each) for each in shares.items())
        return replies

    async def send(
        self, slots: Sequence[int], commands: Sequence[Command], *, db: int = 0
    ) -> list[RoutedReply]:
        return [RoutedReply(reply, again=False) for reply in await self.run(db, slots, commands)]

    async def existing(self, keys: KeyBatch) -> set[bytes]:
        """Those of `keys` that the cluster has. Raises CtlError."""
        replies = await self.for_keys(keys, EXISTS)
        for at, error in replies.errors().items():
            raise refused(self.owner(self.slot_of(keys.db, keys.name(at))), "EXISTS", error)
        return set(keys.without(replies.equal_to(0)).names())

    async def gone(self, keys: KeyBatch) -> tuple[KeyBatch, KeyBatch]:
        """Those that clients cannot see: the absent ones, and the expired ones that import mode keeps."""
        replies = await self.for_keys(keys, each_key("PTTL key"))
        return keys.where(replies.equal_to(-2)), keys.where(replies.equal_to(0))

    def count_replaced(self, own: KeyBatch) -> None:
        self.replaced_count += len(own)
        self.last_replaced = min(own.names(), default=self.last_replaced)

    async def remove_definitions(self, removals: Iterable[Removal]) -> None:
        """They may be gone already. Raises CtlError."""
        for command in sorted(removals):
            for node in self.primaries if command[0] == b"FUNCTION" else (self.owner(0),):
                [reply] = await self.pipeline(node, 0, [command])
                if isinstance(reply, ReplyError) and not (
                    was_done_before(reply.text) or "not found" in reply.text
                ):
                    raise refused(node, command[0].decode(), reply)

    async def find_own_keys(self) -> None:
        selection = self._selection

        async def exchange(node: Address, db: int, request: bytes) -> Replies:
            client = await self._client_for(node, db, KEY_BYTES)
            with _resync_if_lost(node):
                page = await read_page(client, request, CALL_TIMEOUT_S)
            _require_stable(node, page.errors().values())
            return page

        async def one(node: Address) -> None:
            for db in await filled_databases(self.fleet, node):
                if selection.source_db(db) is not None:
                    async for keys in BatchScan(partial(exchange, node, db), db, SCAN_KEYS):
                        self.own_keys[db].update(matching(without_ctl_keys(keys), selection))

        await concurrently(partial(one, node) for node in self.primaries)


@contextmanager
def _resync_if_lost(node: Address) -> Iterator[None]:
    try:
        yield
    except LinkError as error:
        raise ResyncError(f"lost the connection to {node}: {error.reason}") from error


def _require_stable(node: Address, replies: Iterable[Reply]) -> None:
    for reply in replies:
        if type(reply) is ReplyError and reply.code in CHANGING:
            raise ResyncError(f"the cluster is changing: {node} answered {reply.text}")


class LiveLoader(KeyLoader):
    """Replaces an old copy of keys by a new one, and records them in the journal before it writes them.

    `old` has, by database, the keys of the old copy. Each is overwritten in place. Those that the new copy
    lacks are deleted only once all of it has arrived, and `before_removal` has had them.
    `existing` applies to the cluster's own keys.
    A client may create one at any time, so a key that is not in the journal is written only if it is absent.
    """

    never_deletes = False

    def __init__(
        self,
        target: LiveTarget,
        journal: ImportJournal,
        existing: Existing,
        outcome: RestoreResult,
        old: Mapping[int, NameTable],
        *,
        on_written: Callable[[int, int], None] = lambda _bytes, _keys: None,
        before_removal: Callable[[dict[int, NameTable]], Awaitable[None]] | None = None,
    ) -> None:
        super().__init__(target, "replace", outcome, on_written)
        self.keeps_expired, self.clock_offset_ms = target.keeps_expired, target.clock_offset_ms
        self._target = target
        self._own_keys = target.own_keys
        self._with_field_ttls = target.with_field_ttls
        self._old = defaultdict(NameTable, old)
        self._journal = journal
        self._before_removal = before_removal
        self._replaces_own = existing == "replace"

    async def run(self, fill: Callable[[], Awaitable[None]]) -> None:
        await super().run(fill)
        if self._before_removal is not None:
            await self._before_removal(self._old)
        for db, names in self._old.items():
            for keys in names.batches(db):
                for at, error in (await self._target.for_keys(keys, each_key("UNLINK key"))).errors().items():
                    raise refused_key(keys.name(at), error)
            self._journal.forget_keys(db, names)

    async def add(self, keys: KeyBatch) -> None:
        keys, db = without_ctl_keys(keys), keys.db
        own_keys = self._own_keys[db]
        if colliding := keys.where(own_keys.has(keys)):
            for gone in await self._target.gone(colliding):
                own_keys.difference_update(gone)
            own = keys.where(are_own := own_keys.has(keys))
            if self._replaces_own:
                self._take_over(own)
                self._old[db].update(own)
            else:
                for key in sorted(own.names()):
                    self.outcome.conflict(key)
                keys = keys.without(are_own)
        if not self.keeps_expired:
            self._with_field_ttls.update(
                (db, key) for key in keys.where(of_kind(keys, EXPIRING_FIELDS)).names()
            )
        await super().add(keys)
        self._old[db].difference_update(keys.without(keys.expired(self.expired_until_ms())))

    def _take_over(self, own: KeyBatch) -> None:
        self._journal.record_keys(own)
        self._own_keys[own.db].difference_update(own)
        self._target.count_replaced(own)

    async def _write(self, keys: KeyBatch) -> Failures:
        known = self._journal.record_keys(keys)
        failures = await write_some(keys, inverse(known), partial(self._store, replace=False))
        self._journal.forget_keys(keys.db, map(keys.name, failures))
        failures |= await write_some(keys, known, partial(self._store, replace=True))
        busy = (
            at
            for at, (why, _) in failures.items()
            if not isinstance(why, ReplyError) or why.code == "BUSYKEY"
        )
        if not (own := keys.where(mask_of(keys, busy))):
            return failures
        absent, expired = await self._target.gone(own)
        if absent or expired:
            self._journal.record_keys(expired)
            return await self._write(keys)
        if self._replaces_own:
            self._take_over(own)
            return await self._write(keys)
        self._own_keys[keys.db].update(own)
        return failures
