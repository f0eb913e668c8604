"""Loads keys into a cluster: pipelined, to all primaries at once, in bounded memory.

Keys are written by RESTORE, and plain strings by SET, which is faster. Nodes that compress strings get those
by RESTORE too: SET leaves them to the background, so they would need their full size for a while.

Keys are batched per node. A full batch goes to that node's worker, and the producer waits while the worker
has one queued. So a file is read at the pace of the slowest node that it has keys for.

An existing key does not stop the load: it is counted as a conflict or as skipped, as requested. Nor does a
value that the cluster accepts in no format (`ctl.backup.execute.restore.reencode`): its key is left out and
reported with the reason. If a batch is sent again after a lost link, keys that already exist are taken to be
our own only if the cluster `was_empty`.
"""

from collections import Counter
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Collection,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from functools import partial

import trio

from ctl.backup.execute.filters import served, without_ctl_keys
from ctl.backup.execute.restore.compaction_rules import NEEDS_ONE_SLOT, SERIES, RuleTracker, source_of
from ctl.backup.execute.restore.indexes import IndexLoader
from ctl.backup.execute.restore.reencode import WAYS, Reencoder, is_unreadable, rewritten
from ctl.backup.execute.restore.templates import TemplateSender
from ctl.backup.plan.backup import OwnedKeyFilter
from ctl.backup.plan.restore import CHOOSE_DATABASE, DatabaseMap, Existing, RestoreResult
from ctl.core.execute.connect.call import call_each
from ctl.core.execute.connect.fleet import as_ctl_errors, primary_exception
from ctl.core.execute.connect.large_requests import SMALL_BYTES, size_refusal
from ctl.core.execute.connect.steady_time import steady_ms
from ctl.core.execute.keys.batches import KeyCommands
from ctl.core.execute.keys.rdb import (
    Catalog,
    Cutter,
    Entry,
    Item,
    Library,
    entries_in,
    functions_payload,
    kinds_in,
    of_kind,
    revised,
)
from ctl.core.execute.keys.routes import RoutedReply, SlotRouter
from ctl.core.execute.read.memory import memory_remedy
from ctl.core.plan.optional_types import EXPIRING_FIELDS
from ctl.errors import CtlError
from ctl.slots.plan.capacity import COMPRESSIBLE_BYTES
from ctl.snapshot import Address
from ctl.text import name_of
from gossip.slots import SlotSet
from node.base.tokens import split_args
from node.engine.hashes.object import Hash
from node.formats.batches.keys import KeyBatch, positions
from node.formats.batches.requests import writes
from node.formats.rdb.errors import RdbError
from node.formats.rdb.foreign import ModuleAux
from node.formats.rdb.primitives import RdbDialect, Reader
from node.formats.rdb.value import FOOTER_BYTES, load_payload
from node.resp.client import ReplyError

BATCH_KEYS = 4000
SAMPLE_KEYS = 500
BATCH_BYTES = 1 << 19
QUEUED_BATCHES = 1
IN_THREAD_BYTES = 16 << 20
EXPIRY_STEP_MS = 60_000


type Failures = dict[int, RoutedReply]
"""The replies other than OK, by the positions of their keys in a batch."""
_INVERSION = bytes.maketrans(b"\0\1", b"\1\0")


class KeyLoader:
    """Writes keys to the cluster in batches.

    Any number of tasks may `add` keys inside `run`; all are written when `run` returns.
    """

    never_deletes = True

    def __init__(
        self,
        routes: SlotRouter,
        existing: Existing,
        outcome: RestoreResult,
        on_written: Callable[[int, int], None] = lambda _bytes, _keys: None,
    ) -> None:
        self.routes = routes
        self.outcome = outcome
        self.expiring = Counter[int]()  # written keys, by the step of time in which they may expire
        self.keeps_expired = self.was_empty = False
        self.clock_offset_ms = 0  # how far the cluster's clock is ahead of ours
        self.first_keys: dict[tuple[Address, int], dict[bytes, int | None]] = {}
        """The first keys of each node and database, with expiry times. A later flush removes these."""
        self.series = RuleTracker()
        self.templates = TemplateSender(routes)
        self._existing = existing
        self._on_written = on_written
        self._refits = Reencoder()
        self._batches: dict[tuple[Address, int], KeyBatch] = {}
        self._queues: dict[Address, trio.MemorySendChannel[KeyBatch]] = {}

    async def run(self, fill: Callable[[], Awaitable[None]]) -> None:
        """Runs `fill`, which adds keys, and the workers until all is written. Raises CtlError."""
        try:
            async with trio.open_nursery() as self._nursery:
                await self._fill(fill)
        except BaseExceptionGroup as group:
            raise primary_exception(group) from None
        await self.routes.check_evictions()

    async def _fill(self, fill: Callable[[], Awaitable[None]]) -> None:
        await fill()
        for address, db in list(self._batches):
            await self._flush(address, self._batches.pop((address, db)))
        for queue in self._queues.values():
            await queue.aclose()

    def expired_until_ms(self) -> int:
        """Keys that expire by this time are left out."""
        return 0 if self.keeps_expired else steady_ms() + self.clock_offset_ms

    def possibly_expired(self, now_ms: int) -> int:
        """How many of the written keys may be gone by `now_ms`."""
        return sum(keys for step, keys in self.expiring.items() if step * EXPIRY_STEP_MS <= now_ms)

    async def add(self, keys: KeyBatch) -> None:
        """Queues the keys for their database, and waits while too many are pending."""
        keys = without_ctl_keys(await self._unexpired(keys))
        for series in entries_in(keys.where(of_kind(keys, SERIES))):
            self._track_rule(series)
        for address, part in self.routes.split(keys).items():
            if len(part) == 1 and part.size_bytes >= BATCH_BYTES:  # too large to be copied
                await self._flush(address, part)
                continue
            start = 0
            while start < len(part):
                batch = self._batches.setdefault((address, keys.db), KeyBatch(keys.db))
                start = batch.fill(part, start, BATCH_KEYS, BATCH_BYTES)
                if len(batch) >= BATCH_KEYS or batch.size_bytes >= BATCH_BYTES:
                    await self._flush(address, self._batches.pop((address, keys.db)))

    async def _unexpired(self, keys: KeyBatch) -> KeyBatch:
        """Replacing a key with a hash whose fields have all expired would delete it."""
        now_ms = self.expired_until_ms()
        expired = keys.expired(now_ms)
        if self.never_deletes and self._existing == "replace":
            for at in positions(of_kind(keys, EXPIRING_FIELDS)):
                is_empty = partial(_has_expired, Entry.at(keys, at).payload, now_ms)
                is_large = keys.largest_bytes > BATCH_BYTES
                expired[at] |= await trio.to_thread.run_sync(is_empty) if is_large else is_empty()
        self.outcome.expired += expired.count(1)
        return keys.without(expired)

    def _track_rule(self, series: Entry) -> None:
        if (source := source_of(series.payload)) is None:
            return
        slot_of = partial(self.routes.slot_of, series.db)
        if slot_of(source) != slot_of(series.key) and not self.routes.is_one_shard:
            rule = f"compaction rule from {name_of(source)!r} to {name_of(series.key)!r}"
            self.outcome.skipped[rule] = NEEDS_ONE_SLOT
        else:
            self.series.rules.append((series.db, source, series.key))

    async def _flush(self, address: Address, keys: KeyBatch) -> None:
        if (address, keys.db) not in self.first_keys:
            lasting = keys.without(of_kind(keys, EXPIRING_FIELDS))
            sample = range(min(len(lasting), SAMPLE_KEYS))
            self.first_keys[address, keys.db] = {lasting.name(at): lasting.expiry(at) for at in sample}
        queue = self._queues.get(address)
        if queue is None:
            queue, receiver = trio.open_memory_channel[KeyBatch](QUEUED_BATCHES)
            self._queues[address] = queue
            self._nursery.start_soon(self._work, address, receiver)
        await queue.send(keys)

    async def _work(self, node: Address, receiver: trio.MemoryReceiveChannel[KeyBatch]) -> None:
        async for keys in receiver:
            await self._send_templates(node)
            failures = await self._send(await self._refits.fit(node, keys))
            for way in WAYS:
                await self._send_anew(node, keys, failures, way)
            lost = bytearray(len(keys))
            try:
                for at, answer in sorted(failures.items()):
                    lost[at] = not await self._known(Entry.at(keys, at), answer)
            except CtlError:
                self.outcome.restored += len(keys) - len(failures)
                raise
            self._count(keys.without(lost))
            self._on_written(keys.size_bytes, len(keys))

    def _count(self, written: KeyBatch) -> None:
        self.outcome.restored += len(written)
        self.outcome.size_bytes += written.size_bytes
        self.series.written.update(
            (written.db, key) for key in written.where(of_kind(written, SERIES)).names()
        )
        with_fields = of_kind(written, EXPIRING_FIELDS)
        self.expiring[0] += with_fields.count(1)
        written.without(with_fields).count_expiries(self.expiring, EXPIRY_STEP_MS)

    async def _send_templates(self, node: Address, /) -> None:
        """A dry run overrides this."""
        await self.templates.send(node)

    async def _send(self, keys: KeyBatch) -> Failures:
        """Writes the keys, except for the large ones that would be sent in vain."""
        refusals = {
            at: RoutedReply(refusal, again=False)
            for at in positions(keys.larger_than(SMALL_BYTES))
            if (refusal := await self._refusal(Entry.at(keys, at)))
        }
        return refusals | await write_some(keys, inverse(mask_of(keys, refusals)), self._write)

    def _slot_of(self, entry: Entry) -> int:
        return self.routes.slot_of(entry.db, entry.key)

    async def _refusal(self, entry: Entry) -> ReplyError | None:
        slot = self._slot_of(entry)
        [exists] = await self.routes.send([slot], [("EXISTS", entry.key)], db=entry.db)  # finds the owner
        if exists.reply == 1 and self._existing != "replace":
            return ReplyError("BUSYKEY Target key name already exists.")
        with as_ctl_errors():
            client = await self.routes.fleet.client(self.routes.owner(slot))
            return await size_refusal(client, (entry.key, entry.value))

    async def _write(self, keys: KeyBatch) -> Failures:
        """A dry run and a live import override this."""
        return await self._store(keys, replace=self._existing == "replace")

    async def _store(self, keys: KeyBatch, *, replace: bool) -> Failures:
        restored = COMPRESSIBLE_BYTES if self.routes.any_compress else range(0)
        replies = await self.routes.for_keys(
            keys, KeyCommands(partial(writes, replace=replace, restored=restored))
        )
        return {at: RoutedReply(reply, at in replies.repeated) for at, reply in replies.failures().items()}

    async def _send_anew(
        self, node: Address, keys: KeyBatch, failures: Failures, dialect: RdbDialect
    ) -> None:
        """Resends the unreadable values encoded in `dialect`; their new answers replace the old ones."""
        if not (unreadable := [at for at, answer in failures.items() if is_unreadable(answer.reply)]):
            return
        mask = mask_of(keys, unreadable)
        new = await trio.to_thread.run_sync(revised, keys, mask, partial(rewritten, dialect=dialect))
        answers = await write_some(new, mask, self._send)
        for at in unreadable:
            if at not in answers:
                del failures[at]
            elif not is_unreadable(answers[at].reply):
                failures[at] = answers[at]
            else:
                continue
            self._refits.took(node, Entry.at(keys, at).payload, dialect)

    async def _known(self, entry: Entry, answer: RoutedReply) -> bool:
        """Whether the key counts as written anyway. Raises CtlError if every other key would fail too."""
        reply = answer.reply
        if isinstance(reply, ReplyError) and reply.code == "OOM":
            owner = self.routes.owner(self._slot_of(entry))
            hint = await memory_remedy(self.routes.fleet, owner, len(entry.value))
            raise CtlError(f"the cluster has no room for {_named(entry.key)} (OOM)", hint)
        if isinstance(reply, ReplyError) and reply.code != "BUSYKEY":
            if reply.code != "ERR" or "unknown command" in reply.text:
                raise refused_key(entry.key, reply)
            why = reply.text.removeprefix("ERR ")
            self.outcome.record_refusal(
                entry.db, entry.key, why if entry.kind in why else f"{why} ({entry.kind})"
            )
            return False
        if answer.again and self.was_empty:
            return True
        if self._existing == "skip":
            self.outcome.record_existing(entry.db, entry.key)
        else:
            self.outcome.conflict(entry.key)
        return False


def _has_expired(payload: bytes, now_ms: int) -> bool:
    """Whether a hash has no field left. RESTORE judges a payload that cannot be decoded."""
    try:
        value = load_payload(payload, relaxed=True)
    except RdbError:
        return False
    return isinstance(value, Hash) and not any(value.steps(now_ms))


def mask_of(keys: KeyBatch, chosen: Iterable[int]) -> bytearray:
    mask = bytearray(len(keys))
    for at in chosen:
        mask[at] = 1
    return mask


def inverse(mask: bytearray) -> bytearray:
    return mask.translate(_INVERSION)


async def write_some(
    keys: KeyBatch, mask: bytearray, write: Callable[[KeyBatch], Awaitable[Failures]]
) -> Failures:
    """Has `write` write the keys of the `mask`. The failures are by the positions in `keys`."""
    failures = await write(keys.where(mask)) if 1 in mask else {}
    places = positions(mask) if failures else []
    return {places[at]: answer for at, answer in failures.items()}


def _named(key: bytes) -> str:
    return f"key {key.decode(errors='backslashreplace')!r:.100}"


def refused_key(key: bytes, reply: ReplyError) -> CtlError:
    hint = "The user needs the command RESTORE, and all keys." if reply.code == "NOPERM" else ""
    return CtlError(f"{_named(key)} was refused: {reply.text}", hint)


class FunctionLoader:
    """Loads function libraries, each once, on every primary. `indexes` loads what else belongs to no key.

    `on_created` gets the command that would remove each new library or definition.
    """

    def __init__(
        self,
        routes: SlotRouter,
        existing: Existing,
        outcome: RestoreResult,
        on_created: Callable[[Sequence[bytes]], None] = lambda _command: None,
    ) -> None:
        self.has_followed = False
        self._on_created = on_created
        self._names: set[bytes] = set()  # of the source's libraries
        self._outdated: set[bytes] = set()  # from an earlier copy, and not loaded again yet
        self._routes = routes
        self._existing = existing
        self._outcome = outcome
        self.indexes = IndexLoader(routes, existing, outcome, on_created)
        self._known: dict[bytes, bytes] = {}  # the code of each library in the snapshots
        self._lock = trio.Lock()

    def take_over(self, imported: Collection[tuple[bytes, ...]]) -> None:
        """Lets this copy replace what `on_created` got during earlier ones."""
        self.indexes.imported = imported
        self._outdated = {each[-1] for each in imported if each[0] == b"FUNCTION"}

    async def load(self, library: Library) -> None:
        """Loads a function library.

        An existing library is replaced, or else kept and reported if it differs. Raises CtlError.
        """
        code = Reader(library.record, 1).read_string()
        name = _library_name(code)
        async with self._lock:
            if name not in self._known:
                self._known[name] = code
                await self._load(library)
            elif code != self._known[name]:
                what = f"another version of the function library {name_of(name)}"
                self._outcome.skipped[what] = "it differs between the source's shards"

    async def follow(self, argv: Sequence[bytes]) -> None:
        """Applies a FUNCTION command of a stream to the source's libraries only. Raises CtlError."""
        action, self.has_followed = argv[1].lower(), True
        async with self._lock:
            if action == b"flush" or (action == b"restore" and argv[-1].lower() == b"flush"):
                await self._delete(set(self._names))
            if action == b"delete":
                await self._delete(self._names & {argv[2]})
            elif action == b"load":
                await self._load(argv[-1])
            elif action == b"restore":
                for library in libraries_in(argv[2]):
                    await self._load(library)

    async def _delete(self, names: set[bytes]) -> None:
        self._names -= names
        for name in names:
            for node, reply in await self._to_all("FUNCTION", "DELETE", name):
                if "not found" not in reply.text:
                    raise CtlError(f"{node} refused FUNCTION DELETE: {reply.text}")

    async def _to_all(self, *args: str | bytes) -> list[tuple[Address, ReplyError]]:
        """Sends a command to all primaries, and returns the errors."""
        answers = await call_each(self._routes.fleet, self._routes.primaries, args)
        return [(each.node, each.reply) for each in answers if isinstance(each.reply, ReplyError)]

    async def _load(self, library: Library | bytes) -> None:
        """Loads a library from its record or its code."""
        code = library if isinstance(library, bytes) else Reader(library.record, 1).read_string()
        name = _library_name(code)
        policy = ["REPLACE"] * (self._existing == "replace" or name in self._names | self._outdated)
        self._outdated.discard(name)
        command: list[str | bytes] = ["FUNCTION", "LOAD", *policy, code]
        if isinstance(library, Library):
            command = ["FUNCTION", "RESTORE", functions_payload([library]), *policy]
        there, errors = {}, await self._create(name, command)
        if self._outdated and any(error.text.startswith("ERR Function ") for _, error in errors):
            await self._delete(self._outdated)  # the function may have moved here from one of them
            errors = await self._create(name, command)
        for node, error in errors:
            if "already exists" not in error.text:
                reason = error.text.partition(", with args")[0]  # it repeats the library
                raise CtlError(f"{node} refused a function library: {reason}")
            there[node] = error.text.removeprefix("ERR ")
        if len(there) < len(self._routes.primaries) and name not in self._names:
            self._outcome.functions += 1
            self._names.add(name)
            self._on_created((b"FUNCTION", b"DELETE", name))
        await self._compare(name, code, there)

    async def _create(
        self, _name: bytes, command: Sequence[str | bytes], /
    ) -> list[tuple[Address, ReplyError]]:
        """Sends the command that loads a library. A dry run overrides this."""
        return await self._to_all(*command)

    async def _compare(self, name: bytes, code: bytes, there: Mapping[Address, str]) -> None:
        """Records why the library was skipped, unless the nodes that have it have identical code."""
        listing = ("FUNCTION", "LIST", "LIBRARYNAME", name, "WITHCODE")
        for answer in await call_each(self._routes.fleet, list(there), listing):
            known = answer.reply[0] if isinstance(answer.reply, list) and answer.reply else []
            if isinstance(known, list) and code in known:
                continue
            text = name.decode(errors="backslashreplace")
            if self._existing == "skip":
                self._outcome.notes.append(f"Function library {text} was skipped: {there[answer.node]}.")
            else:
                self._outcome.libraries[text] = there[answer.node]
            return


def libraries_in(dump: bytes) -> list[Library]:
    """The libraries in a reply to FUNCTION DUMP."""
    reader, libraries = Reader(dump), []
    while (start := reader.pos) < len(dump) - FOOTER_BYTES:
        reader.read_byte()
        reader.read_string()
        libraries.append(Library(dump[start : reader.pos]))
    return libraries


def _library_name(code: bytes) -> bytes:
    """Empty if the header has none, which the cluster then refuses."""
    args = split_args(code.partition(b"\n")[0]) or []
    return next((arg[5:] for arg in args if arg[:5].lower() == b"name="), b"")


class RdbFeeder:
    """Reads an RDB file into a loader; `databases` says where its keys go."""

    def __init__(self, loader: KeyLoader, functions: FunctionLoader, databases: DatabaseMap) -> None:
        self.cutter = Cutter()
        self._loader = loader
        self._functions = functions
        self._databases = databases
        self._has_catalog = False
        self._pending_bytes = 0  # fed since the last item

    async def feed(self, pieces: AsyncIterator[bytes], owned: OwnedKeyFilter | None = None) -> None:
        """Reads the whole file. Raises RdbError if it is damaged or truncated; also CtlError."""
        async for piece in pieces:
            self._pending_bytes += len(piece)
            await self._take(await self._cut(self.cutter.feed(piece)), owned)
        await self._take(await self._cut(self.cutter.close()), owned)
        self._loader.outcome.skipped |= self._databases.selection.lost_member_ttls(
            self.cutter.with_member_ttls
        )

    async def _cut(self, items: Iterator[Item]) -> list[Item]:
        """A large value is cut in a thread, or ctl's lock would expire meanwhile."""
        is_large = self._pending_bytes > IN_THREAD_BYTES
        found = await trio.to_thread.run_sync(lambda: list(items)) if is_large else list(items)
        if found:
            self._pending_bytes = 0
        return found

    async def _take(self, items: list[Item], owned: OwnedKeyFilter | None) -> None:
        self._loader.templates.add(self.cutter.templates, owned)
        self.cutter.templates.clear()
        for item in items:
            if isinstance(item, Library):
                await self._functions.load(item)
            elif isinstance(item, Catalog | ModuleAux):
                if self._databases.goal(0) == 0 and not self._has_catalog:  # which has all, and comes first
                    await self._functions.indexes.load(item)
                elif not self._has_catalog:
                    self._functions.indexes.leave_out()
                self._has_catalog |= isinstance(item, Catalog)
            else:
                await self._add(without_ctl_keys(item), owned)

    async def _add(self, found: KeyBatch, owned: OwnedKeyFilter | None) -> None:
        outcome, selection = self._loader.outcome, self._databases.selection
        if owned is None and self.cutter.importing:  # the file of the slot's owner has those keys
            owned = OwnedKeyFilter(SlotSet.all() - SlotSet(self.cutter.importing), has_unsharded=False)
        own = served(found, owned)
        wanted = own.matching(selection.patterns, selection.excluded)
        keys = own.where(wanted)
        outcome.foreign += len(found) - len(own)
        outcome.filtered += len(own) - len(keys)
        if SERIES in kinds_in(own):
            excluded = own.without(wanted)
            for series in entries_in(excluded.where(of_kind(excluded, SERIES))):
                self._track_excluded_series(series)
        if not keys:
            return
        if (goal := self._databases.goal(keys.db)) is not None:
            keys.db = goal
            await self._loader.add(keys)
        elif not selection.databases:
            raise CtlError(f"there are keys in database {keys.db}, {self._databases.limit}", CHOOSE_DATABASE)
        else:
            outcome.others[keys.db, "key"] += len(keys)

    def _track_excluded_series(self, entry: Entry) -> None:
        source, goal = source_of(entry.payload), self._databases.goal(entry.db)
        if source is not None and goal is not None:
            self._loader.series.rules.append((goal, source, entry.key))
