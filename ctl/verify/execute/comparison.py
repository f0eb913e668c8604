"""Compares a source with its copy, while clients may write to the source.

The source is scanned for keys to compare, and then the copy for keys that only it has. Keys are compared in
chunks, so memory does not depend on their number. A *round* compares a chunk:

    read the source → wait until the copy has caught up → read the copy → read the source again

It says something about a key only if both reads of the source agree: a counter that lags may equal its source
by chance. While INFO shows no write at all, the source is *idle* and the first read is skipped. Compiled code
finds the equal keys of a batch, and only the others are looked at here.

A key that is not found equal gets further rounds. It differs once the same two values have been seen several
times in a row; once is not enough, since a key may change and change back. A key that keeps changing remains
*undecided*, until `settle` compares it while the source's writes are paused.
"""

from array import array
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial

import trio

from ctl.backup.execute.filters import matching, without_ctl_keys
from ctl.backup.execute.take import TransferMeter
from ctl.backup.plan.backup import TransferProgress
from ctl.backup.plan.selection import EVERYTHING, KeySelection
from ctl.core.execute.connect.fleet import concurrently
from ctl.core.execute.keys.batches import in_database
from ctl.core.plan.evictions import Evictions
from ctl.errors import CtlError
from ctl.snapshot import Address, keys_by_database
from ctl.sources.execute.clocks import AGREEING_MS, shifted_payload, shifted_time
from ctl.verify.execute.content import content_of
from ctl.verify.execute.reading import (
    State,
    States,
    ask_keys,
    in_batches,
    read_definitions,
    read_documents,
    read_states,
)
from ctl.verify.execute.side import ServerReader
from ctl.verify.plan import (
    NOT_IN_SOURCE,
    Difference,
    Mismatch,
    ValueSummary,
    VerifyReport,
    compare,
    compare_documents,
    compare_expiry,
)
from node.formats.batches.equality import changed, fingerprints, unequal
from node.formats.batches.keys import KeyBatch
from node.formats.batches.names import NameTable
from node.formats.rdb.value import TYPE_NAMES

CHUNK_KEYS = 20_000
UNDECIDED_MAX = 100_000
ROUNDS, ROUNDS_IF_HUGE = 12, 3
SIGHTINGS, SIGHTINGS_IF_IDLE = 7, 2
ROUND_PAUSE_S = 0.02
DEFINITIONS_PAUSE_S = 0.1  # primaries pass index definitions on to each other
PTTL_TOLERANCE_MS = 2000
_SAMPLE_KEYS = 100
_HUGE_BYTES = 8 << 20
_THREAD_BYTES = 1 << 16  # a larger payload is decoded in a thread, so that an import goes on meanwhile
_WRITE_COUNTERS = (
    "rdb_changes_since_last_save",
    "rdb_last_save_time",
    "expired_keys",
    "evicted_keys",
    "run_id",
)
_STREAMS = frozenset(bytes([code]) for code, name in TYPE_NAMES.items() if name.startswith("stream"))

Location = tuple[int, bytes]
"""A database of the source, and a key."""


@dataclass(slots=True)
class _SuspectKey:
    """A key that is not known to be equal. `seen` identifies the two values that gave the `mismatch`."""

    rounds: int = 0
    sightings: int = 0
    seen: tuple[int, int] | None = None
    mismatch: Mismatch | None = None
    is_huge: bool = False


@dataclass
class Comparison:
    """Compares a source with its copy.

    Call `run`; if keys remain undecided, pause the source's writes and call `settle`. Both raise CtlError.

    `caught_up` returns once the copy has applied every write that the source had taken when it was called.
    `only` takes keys of the source, and narrows them beyond what `selection` does. With
    `allows_extra`, the copy may have keys and definitions of its own, but no extra key of those that are
    `imported`, by the copy's databases. `node` names the copy in differences.
    `may_lack` says whether keys may be missing from a database of the copy, which has evicted some.
    `shift_of` says for keys by how many milliseconds the copy's clock is ahead of the source's.
    Unless the source `is_whole`, it is one shard of several, and its indexes have only some documents.
    """

    source: ServerReader
    copy: ServerReader
    caught_up: Callable[[], Awaitable[None]]
    selection: KeySelection = EVERYTHING
    allows_extra: bool = False
    ttl_tolerance_ms: int = 0
    only: Callable[[KeyBatch], KeyBatch] | None = None
    may_lack: Callable[[int], bool] | None = None
    node: str = ""
    shift_of: Callable[[KeyBatch], bytearray] | None = None
    is_whole: bool = True
    imported: Mapping[int, NameTable] = field(default_factory=dict)
    report: VerifyReport = field(default_factory=VerifyReport)
    indexes: list[bytes] = field(default_factory=list, init=False)
    evicted_count: int = field(default=0, init=False)
    _is_idle: bool = field(default=True, init=False)
    _chunk: dict[int, KeyBatch] = field(default_factory=dict, init=False)
    _suspects: dict[Location, _SuspectKey] = field(default_factory=dict, init=False)
    _undecided: dict[Location, Difference] = field(default_factory=dict, init=False)

    async def run(
        self, on_progress: Callable[[TransferProgress], None], title: str = "verifying"
    ) -> VerifyReport:
        before = await self._evicting_infos()
        await self._scan(
            self.source, self.selection.target_db, self._on_source_keys, TransferMeter(on_progress, title)
        )
        if self.imported or not self.allows_extra:
            meter = TransferMeter(on_progress, f"{title}: extra keys")
            await self._scan(self.copy, self.selection.source_db, self._on_copy_keys, meter)
        await self._recheck()
        await self.compare_definitions()
        if self.is_whole:
            await self.compare_indexes(partial(read_documents, self.source))
        self.report.undecided += self._undecided.values()
        for node, info in (await self._evicting_infos()).items():
            evictions = Evictions(node, before.get(node, info), info)
            self.report.evicted += map(": ".join, evictions.losses.items())
            self.report.notes += evictions.notes
        return self.report

    async def _evicting_infos(self) -> dict[Address, Mapping[str, str]]:
        """Those of the servers that may evict for a reader."""
        sides = [await side.infos() for side in (self.source, self.copy) if side.evicts_for_replies]
        return {node: info for infos in sides for node, info in infos.items()}

    async def require_access(self) -> None:
        """Reads the TTLs of a few keys, so that a missing permission shows at once."""
        for node, info in (await self.source.infos("keyspace")).items():
            for db in keys_by_database(info):
                if (goal := self.selection.target_db(db)) is not None:
                    _, names = await self.source.call(node, "SCAN", 0, "COUNT", _SAMPLE_KEYS, db=db)
                    if keys := self._selected(KeyBatch(db, names)):
                        await ask_keys(self.source, keys, "EXISTS", self.source.expiry_command)
                        await ask_keys(self.copy, in_database(keys, goal), self.copy.expiry_command)

    @property
    def is_settled(self) -> bool:
        return not self._undecided

    async def settle(self) -> VerifyReport:
        """Compares the undecided keys again. It reads nothing else."""
        ours = set(self._undecided.values())
        self._suspects = {location: _SuspectKey() for location in self._undecided}
        self._undecided, self._is_idle = {}, True
        await self._recheck()
        others = [each for each in self.report.undecided if each not in ours]
        self.report.undecided = [*others, *self._undecided.values()]
        return self.report

    # --- finding keys

    async def _scan(
        self,
        side: ServerReader,
        counterpart: Callable[[int], int | None],
        on_keys: Callable[[KeyBatch], Awaitable[None]],
        meter: TransferMeter,
    ) -> None:
        def wants(db: int) -> bool:
            return counterpart(db) is not None

        async def take(keys: KeyBatch) -> None:
            await on_keys(keys)
            if sum(map(len, self._chunk.values())) >= CHUNK_KEYS:
                await self._compare_chunk()
            meter.add(0, len(keys))

        counts = map(keys_by_database, (await side.infos("keyspace")).values())
        meter.keys_total = sum(keys for each in counts for db, keys in each.items() if wants(db))
        await side.scan(wants, take)
        await self._compare_chunk()

    def _selected(self, keys: KeyBatch) -> KeyBatch:
        keys = without_ctl_keys(matching(keys, self.selection))
        return self.only(keys) if self.only else keys

    def _add_to_chunk(self, keys: KeyBatch) -> None:
        if keys:
            chunk = self._chunk.setdefault(keys.db, KeyBatch(keys.db))
            chunk.fill(keys, 0, len(chunk) + len(keys))

    async def _on_source_keys(self, keys: KeyBatch) -> None:
        keys = self._selected(keys)
        self.report.keys += len(keys)
        self._add_to_chunk(keys)

    async def _on_copy_keys(self, keys: KeyBatch) -> None:
        db = self.selection.source_db(keys.db)
        assert db is not None
        if self.allows_extra:
            keys = keys.where(self.imported.get(keys.db, NameTable()).has(keys))
        keys = self._selected(in_database(keys, db))
        if keys and await self.source.has_database(db):
            keys = keys.where((await ask_keys(self.source, keys, "EXISTS")).equal_to(0))
        self._add_to_chunk(keys)

    # --- rounds

    async def _compare_chunk(self) -> None:
        if self._chunk:
            self._suspects |= await self._round(self._chunk.values())
            self._chunk = {}
        if len(self._suspects) >= CHUNK_KEYS // 2:
            await self._recheck()

    async def _recheck(self) -> None:
        while self._suspects:
            for (db, key), suspect in list(self._suspects.items()):
                is_brief = self._is_idle or suspect.is_huge
                if self._may_be_evicted(db, suspect.mismatch):
                    self.evicted_count += 1
                elif suspect.mismatch and suspect.sightings >= (SIGHTINGS_IF_IDLE if is_brief else SIGHTINGS):
                    its_db = self.selection.target_db(db) if suspect.mismatch == NOT_IN_SOURCE else db
                    self.report.add(Difference("key", key, *suspect.mismatch, its_db or 0, self.node))
                elif suspect.rounds >= (ROUNDS_IF_HUGE if suspect.is_huge else ROUNDS):
                    self._undecided[db, key] = Difference(
                        "key", key, "undecided", "keeps changing", db, self.node
                    )
                else:
                    continue
                del self._suspects[db, key]
            if self._suspects:
                if not self._is_idle:
                    await trio.sleep(ROUND_PAUSE_S)
                self._suspects = await self._round(
                    KeyBatch(db, (key for its_db, key in self._suspects if its_db == db))
                    for db in {db for db, _ in self._suspects}
                )
        if len(self._undecided) > UNDECIDED_MAX:
            raise CtlError(
                f"more than {UNDECIDED_MAX:,} keys change too often to be compared",
                "Try again when there are fewer writes.",
            )

    def _may_be_evicted(self, db: int, mismatch: Mismatch | None) -> bool:
        is_missing = mismatch is not None and mismatch.kind == "missing"
        return is_missing and self.may_lack is not None and self.may_lack(self.selection.target_db(db) or 0)

    async def _round(self, chunk: Iterable[KeyBatch]) -> dict[Location, _SuspectKey]:
        """Returns the keys that were not found equal."""
        batches = []
        for keys in chunk:
            sides = (self.source, keys.db), (self.copy, self.selection.target_db(keys.db) or 0)
            batches += await in_batches(sides, keys)
        while True:
            was_idle, writes = self._is_idle, await self._writes()
            first_reads = [
                None if was_idle else self._fingerprints(await read_states(self.source, batch))
                for batch in batches
            ]
            await self.caught_up()
            suspects: dict[Location, _SuspectKey] = {}
            tolerated: list[str] = []
            for batch, first_read in zip(batches, first_reads, strict=True):
                suspects |= await self._compare_batch(batch, first_read, tolerated)
            self._is_idle = writes is not None and writes == await self._writes()
            if self._is_idle or not was_idle:
                self.report.tolerated.update(tolerated)
                return suspects

    async def _read_both(self, keys: KeyBatch, *, at_once: bool) -> tuple[States, States]:
        """The source's states and the copy's. The order matters only while there are writes."""
        states: dict[ServerReader, States] = {}

        async def read(side: ServerReader, db: int) -> None:
            states[side] = await read_states(side, in_database(keys, db))

        reads = (
            partial(read, self.copy, self.selection.target_db(keys.db) or 0),
            partial(read, self.source, keys.db),
        )
        if at_once:
            await concurrently(reads)
        else:
            for each in reads:
                await each()
        return states[self.source], states[self.copy]

    async def _writes(self) -> list[str | None] | None:
        """Counters of which one changes with any write to the source; None if it does not report them."""
        infos = (await self.source.infos()).values()
        counters = [info.get(name) for info in infos for name in _WRITE_COUNTERS]
        # On Shoal, a read may move the offset.
        counters += [info.get("data_version", info.get("master_repl_offset")) for info in infos]
        return None if None in counters else counters

    def _fingerprints(self, states: States) -> bytearray:
        prints = fingerprints(states.dumps, not self._tolerance_ms)
        for at in (*states.series, *states.dumps.with_heads(_STREAMS)):
            prints[8 * at : 8 * at + 8] = self._fingerprint(states.at(at)).to_bytes(8, signed=True)
        return prints

    def _fingerprint(self, state: State) -> int:
        """Changes when the key does. A consumer that merely polls changes a stream's payload too."""
        value, expiry_ms = state
        if type(value) is bytes and value[:1] in _STREAMS and len(value) < _THREAD_BYTES:
            value = content_of(value, 0)
        return hash((value, expiry_ms > 0 if self._tolerance_ms else expiry_ms))

    async def _compare_batch(
        self, keys: KeyBatch, first_read: bytearray | None, tolerated: list[str]
    ) -> dict[Location, _SuspectKey]:
        originals, copies = await self._read_both(keys, at_once=first_read is None)
        unstable = set() if first_read is None else set(changed(first_read, self._fingerprints(originals)))
        shifts = self.shift_of(keys) if self.shift_of else bytearray()
        doubtful = unequal(originals.dumps, copies.dumps, shifts, self._tolerance_ms)
        shifts_ms, suspects = array("q", shifts), {}
        for at in sorted(unstable.union(doubtful, originals.series, copies.series)):
            location, original, copy = (keys.db, keys.name(at)), originals.at(at), copies.at(at)
            before = self._suspects.get(location) or _SuspectKey()
            suspect = _SuspectKey(before.rounds + 1, is_huge=len(original[0] or b"") > _HUGE_BYTES)
            if at not in unstable:
                suspect.mismatch = await self._mismatch(
                    original, copy, shifts_ms[at] if shifts else 0, tolerated
                )
                if suspect.mismatch is None or self._is_allowed_extra(*location, suspect.mismatch):
                    continue
                suspect.seen = self._fingerprint(original), self._fingerprint(copy)
                suspect.sightings = before.sightings + 1 if suspect.seen == before.seen else 1
            suspects[location] = suspect
        return suspects

    def _is_allowed_extra(self, db: int, key: bytes, mismatch: Mismatch) -> bool:
        """The source may delete or evict a key after it was listed."""
        imported = self.imported.get(self.selection.target_db(db) or 0, ())
        return self.allows_extra and mismatch == NOT_IN_SOURCE and key not in imported

    async def _mismatch(
        self, original: State, copy: State, shift_ms: int, tolerated: list[str]
    ) -> Mismatch | None:
        """What has expired by the clock of either side counts as absent on both."""
        if self.shift_of is None:
            now_ms = max(self.source.now_ms, self.copy.now_ms)
        else:
            now_ms, original = self.copy.now_ms + AGREEING_MS, _shifted(original, shift_ms)
        expected, found = await _content(original, now_ms), await _content(copy, now_ms)
        mismatch = compare(expected, found, exact=self._is_exact)
        if mismatch or expected is None or found is None:
            return mismatch
        mismatch = compare_expiry(original[1], copy[1], now_ms, self._tolerance_ms)
        if not mismatch and expected.inexact and expected.inexact != found.inexact:
            tolerated.append(expected.inexact[0])
        return mismatch

    @property
    def _is_exact(self) -> bool:
        return self.source.is_shoal and self.copy.is_shoal

    @property
    def _tolerance_ms(self) -> int:
        is_absolute = self.source.has_expiretime and self.copy.has_expiretime
        return max(self.ttl_tolerance_ms, 0 if is_absolute else PTTL_TOLERANCE_MS)

    # --- functions and indexes

    async def compare_definitions(self) -> None:
        """Reports the definitions that differ in every round."""
        differences = await self.different_definitions()
        for _ in range(ROUNDS):
            if differences:
                await trio.sleep(DEFINITIONS_PAUSE_S)
                names = {each[:2] for each in differences}
                differences = [each for each in await self.different_definitions() if each[:2] in names]
        for difference in differences:
            self.report.add(difference)

    async def different_definitions(self) -> list[Difference]:
        """Compares function libraries and search definitions.

        Every primary of the copy must have what any primary of the source has.
        """
        read = partial(read_definitions, indexes=self.selection.target_db(0) == 0)
        sources = await self.source.on_each(partial(read, self.source))
        await self.caught_up()
        copies = await self.copy.on_each(partial(read, self.copy))
        expected = {name for each in sources.values() for name in each.contents}
        self.indexes = [name for subject, name in expected if subject == "index"]
        self.report.indexes = len(self.indexes)
        self.report.libraries = sum(subject == "library" for subject, _ in expected)
        names = expected.union(*(each.contents for each in copies.values()))
        sides, unlisted = (sources | copies).items(), []
        if silent := [node for node, each in sides if not each.is_complete]:
            unlisted.append(f"search aliases and dictionaries, which {silent[0]} does not list")
            names = {name for name in names if name[0] not in ("alias", "dictionary")}
        if silent := [
            node for node, each in sides if any(v.phonetic is None for v in each.contents.values())
        ]:
            unlisted.append(
                f"PHONETIC of text fields, because {silent[0]} refuses the FT.SEARCH that shows it"
            )
        self.report.unlisted = "; ".join(unlisted) or self.report.unlisted
        differences = []
        for name in sorted(names):
            versions = [each.contents[name] for each in sources.values() if name in each.contents]
            by_node: dict[str, Mismatch | None] = {}
            for address, found in copies.items():
                against = partial(compare, copy=found.contents.get(name), exact=self._is_exact)
                by_node[str(address)] = (
                    next(filter(None, map(against, versions)), None) if versions else against(None)
                )
            if len(alike := set(by_node.values())) == 1:
                by_node = {self.node: alike.pop()}
            for node, each in by_node.items():
                if each is not None and not (self.allows_extra and each.kind == "extra"):
                    differences.append(Difference(name[0], name[1], each.kind, each.detail, node=node))
        return differences

    async def compare_indexes(self, documents_in_source: Callable[[bytes], Awaitable[int | None]]) -> None:
        """Reports the indexes whose numbers of documents differ in every round. An index may lack keys that
        are there, as after SKIPINITIALSCAN. Other differences would show here too, so those come first.
        """
        if self.indexes and self.selection.filters_keys:
            self.report.notes.append(
                "The documents of search indexes are not counted, because of the filter."
            )
            return
        if any(each.subject == "key" for each in self.report.differences):
            return
        reported = {each.name for each in self.report.differences if each.subject == "index"}
        for name in sorted({*self.indexes} - reported):
            for _ in range(ROUNDS):
                before = await documents_in_source(name)
                await self.caught_up()
                found, after = await read_documents(self.copy, name), await documents_in_source(name)
                if before is None or found is None or after is None:  # it has just been dropped
                    break
                mismatch = compare_documents((before, after), found)
                if mismatch is None or (self.allows_extra and mismatch.kind == "extra"):
                    break
                await trio.sleep(DEFINITIONS_PAUSE_S)
            else:
                assert mismatch is not None
                self.report.add(Difference("index", name, *mismatch, node=self.node))


def _shifted(state: State, by_ms: int) -> State:
    value, expiry_ms = state
    return (
        shifted_payload(value, by_ms) if isinstance(value, bytes) else value,
        expiry_ms if expiry_ms < 0 else shifted_time(expiry_ms, by_ms),
    )


async def _content(state: State, now_ms: int) -> ValueSummary | None:
    value, expiry_ms = state
    if expiry_ms != -1 and expiry_ms <= now_ms:
        return None
    if not isinstance(value, bytes):
        return value
    if len(value) < _THREAD_BYTES:
        return content_of(value, now_ms)
    return await trio.to_thread.run_sync(content_of, value, now_ms)
