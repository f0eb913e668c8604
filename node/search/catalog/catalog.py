"""All definitions of a node: indexes, aliases, synonyms and dictionary words, each an entry with a version.

Of two entries with one key the greater wins, so catalogs merge in any order. A later creation beats an
earlier one, and a removal beats every change of what it removes. A node of a cluster remembers removals for
REMEMBERED_MS, so that a node that missed one cannot bring the definition back.

Outside a cluster the commands themselves are propagated. Versions then count changes instead of time, so that
a replica arrives at the same ones.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from hashlib import blake2b
from itertools import chain
from typing import Any, NamedTuple, Protocol

import msgpack

from node.base.errors import CommandError
from node.search.catalog.definitions import arguments_of, parse_definition
from node.search.index.index import Index
from node.search.index.schema import Schema

INDEX, ALIAS, SYNONYM, WORD = b"index", b"alias", b"synonym", b"word"
_SHAPES = {INDEX: (2, None), ALIAS: (2, 2), SYNONYM: (4, 1), WORD: (3, 0)}  # lengths of key and value
FORMAT = 1
BUCKETS = 64
ENTRIES_MAX = 100_000
_BATCH_ENTRIES = 256
DAY_MS = 86_400_000
REMEMBERED_MS = 30 * DAY_MS

Key = tuple[bytes, ...]


class CatalogEntry(NamedTuple):
    """One of these keys and values:

    (INDEX, name): the arguments of FT.CREATE
    (ALIAS, alias): the index's name and identity
    (SYNONYM, the index's identity, term, group): the index's name
    (WORD, dictionary, word): nothing
    """

    key: Key
    created_ms: int
    identity: bytes  # of an index
    is_removed: bool
    changed_ms: int
    value: tuple[bytes, ...]


def _hash(data: object) -> bytes:
    return blake2b(msgpack.packb(data), digest_size=8).digest()


def encode(entries: Iterable[CatalogEntry], clock_ms: int = 0) -> bytes:
    packed: bytes = msgpack.packb((FORMAT, clock_ms, list(entries)))
    return packed


def decode(data: bytes) -> tuple[list[CatalogEntry], int]:
    """The arguments of `encode`. Raises ValueError."""
    try:
        version, clock_ms, rows = msgpack.unpackb(data, use_list=False)
        entries = [CatalogEntry(*row) for row in rows] if version == FORMAT else None
        if entries is None or not _is_time(clock_ms) or not all(map(_is_valid, entries)):
            raise ValueError("unknown format")
    except (ValueError, TypeError, LookupError, CommandError, msgpack.UnpackException) as error:
        raise ValueError(f"The definitions of search indexes cannot be read: {error}") from None
    return entries, clock_ms


def _is_time(value: Any) -> bool:
    return type(value) is int and 0 <= value < 1 << 62


def _is_valid(entry: CatalogEntry) -> bool:
    key, created_ms, identity, is_removed, changed_ms, value = entry
    key_size, value_size = _SHAPES[key[0]]
    if (type(key), type(value), type(is_removed)) != (tuple, tuple, bool) or len(key) != key_size:
        return False
    if (
        {*map(type, (identity, *key, *value))} != {bytes}
        or not _is_time(created_ms)
        or not _is_time(changed_ms)
    ):
        return False
    if key[0] == INDEX and not is_removed:
        parse_definition(key[1], [*value])
    return is_removed or value_size in (None, len(value))


class CatalogOwner(Protocol):
    """What a catalog, its exchange and its files need of `node.search.service.Search`."""

    indexes: dict[bytes, Index]
    dictionaries: dict[bytes, set[bytes]]
    catalog: Catalog | None
    may_be_stale: bool
    started_ms: int
    unreported_flush_ms: int

    @property
    def exchange(self) -> object | None: ...
    def open_catalog(self) -> Catalog: ...
    def now_ms(self) -> int: ...
    def named(self, name: bytes) -> Index | None: ...
    def put(self, schema: Schema, *, scans: bool = True) -> Index: ...
    def drop(self, name: bytes) -> None: ...


class Catalog:
    """Keeps the indexes and dictionaries of `search` equal to its entries.

    `made`, `changed` and `removed` only build entries, and `merge` applies them. `now_ms` is 0 for a version
    that must not depend on time.
    """

    def __init__(self, search: CatalogOwner, *, remembers_removals: bool) -> None:
        self._search = search
        self._remembers_removals = remembers_removals
        self._entries: dict[Key, CatalogEntry] = {}
        self._listed: list[CatalogEntry] = []  # a copy that snapshots share, until the next change
        self._hashes: dict[Key, int] = {}
        self._aliases: dict[bytes, set[bytes]] = {}  # this and the next two by identity
        self._synonyms: dict[bytes, dict[bytes, tuple[bytes, ...]]] = {}
        self._synonym_digests: dict[bytes, int] = {}
        self._present_count = 0
        self.clock_ms = 0  # no entry has a later time
        self.digests = [0] * BUCKETS

    def __len__(self) -> int:
        return len(self._entries)

    def get(self, *key: bytes) -> CatalogEntry | None:
        entry = self._entries.get(key)
        return None if entry is None or entry.is_removed else entry

    def version_of(self, name: bytes) -> bytes:
        """Equal on two nodes if a query means the same there with this index name or alias."""
        index = self._search.named(name)
        if index is None:
            return b""
        schema = index.schema
        return b"%x-%x" % (self._hashes[INDEX, schema.name], self._synonym_digests.get(schema.identity, 0))

    def present(self) -> list[CatalogEntry]:
        return [entry for entry in self._entries.values() if not entry.is_removed]

    def differing_from(self, digests: Sequence[int]) -> list[CatalogEntry]:
        """Includes all entries that a catalog with these digests lacks."""
        differs = [ours != theirs for ours, theirs in zip(self.digests, digests, strict=True)]
        if not any(differs):
            return []
        return [self._entries[key] for key, hashed in self._hashes.items() if differs[hashed % BUCKETS]]

    # New entries

    def made(self, key: Key, value: Sequence[bytes], now_ms: int, salt: bytes = b"") -> CatalogEntry:
        """Builds the entry for a new definition.

        `salt` tells apart the indexes that two nodes create in the same millisecond.
        """
        at_ms = self._next_ms(now_ms)
        identity = _hash((key, value, at_ms, salt)) if key[0] == INDEX else b""
        return CatalogEntry(key, at_ms, identity, False, at_ms, tuple(value))

    def changed(self, entry: CatalogEntry, value: Sequence[bytes], now_ms: int) -> CatalogEntry:
        return entry._replace(changed_ms=self._next_ms(now_ms), value=tuple(value))

    def removed(self, entry: CatalogEntry, now_ms: int) -> CatalogEntry:
        return entry._replace(is_removed=True, changed_ms=self._next_ms(now_ms), value=())

    def _next_ms(self, now_ms: int) -> int:
        return max(now_ms, self.clock_ms + 1)

    def parts_of(self, schema: Schema) -> list[CatalogEntry]:
        """The entries of an index, with its aliases and synonyms."""
        return [self._entries[key] for key in _values_of(schema)]

    def check_room(self, entries: Sequence[CatalogEntry]) -> None:
        """Raises CommandError if the entries would exceed the catalog's limit."""
        added = sum(not entry.is_removed and self.get(*entry.key) is None for entry in entries)
        if added and self._present_count + added > ENTRIES_MAX:
            raise CommandError(
                b"Indexes, aliases, synonyms and dictionary words are limited to %d together" % ENTRIES_MAX
            )

    # Files

    def batches(self) -> Iterator[list[CatalogEntry]]:
        """Returns all entries as of this call, a few at a time."""
        entries = self._listed = self._listed or list(self._entries.values())
        return (entries[start : start + _BATCH_ENTRIES] for start in range(0, len(entries), _BATCH_ENTRIES))

    def dump(self) -> Iterator[bytes]:
        """Returns all entries as of this call, in the format of `encode`, in pieces."""
        packer = msgpack.Packer(buf_size=4096)  # a snapshot holds it, and 256 KB could evict keys
        head = packer.pack_array_header(3) + packer.pack(FORMAT) + packer.pack(self.clock_ms)
        rows = (b"".join(map(packer.pack, batch)) for batch in self.batches())
        return chain([head + packer.pack_array_header(len(self))], rows)

    def load(self, data: bytes) -> None:
        """Replaces all definitions with those of a `dump`. Raises ValueError before any change."""
        entries, clock_ms = decode(data)
        self.clear()
        self.merge(entries)
        self.clock_ms = max(self.clock_ms, clock_ms)

    def add(self, schema: Schema) -> None:
        """Adds an index from another server's file, with its aliases and synonyms. Raises CommandError.

        All nodes give it the same identity, and a version that any later change beats.
        """
        arguments = arguments_of(schema)
        parse_definition(schema.name, arguments)
        identity = _hash((schema.name, arguments))
        self.merge(
            CatalogEntry(key, 1, identity if key[0] == INDEX else b"", False, 1, value)
            for key, value in _values_of(replace(schema, identity=identity)).items()
        )

    def add_words(self, dictionary: bytes, words: Iterable[bytes]) -> None:
        """Adds words to a dictionary, like `add`."""
        self.merge(CatalogEntry((WORD, dictionary, word), 1, b"", False, 1, ()) for word in words)

    def clear(self) -> None:
        """Forgets everything, also the removals. Other nodes keep their definitions."""
        names: dict[bytes, None] = {}
        for entry in list(self._entries.values()):
            self._account(entry, names, is_added=False)
        for name in names:
            self._show(name, scans=False)
        self.clock_ms = 0

    # Merging

    def merge(self, entries: Iterable[CatalogEntry], *, scans: bool = True) -> list[CatalogEntry]:
        """Returns the entries that were news. Without `scans`, a new index ignores the keys that exist."""
        news, names, day = [], dict[bytes, None](), self.clock_ms // DAY_MS
        for entry in entries:
            old = self._entries.get(entry.key)
            self.clock_ms = max(self.clock_ms, entry.changed_ms)
            if (old is None and self._is_forgettable(entry)) or (old is not None and old >= entry):
                continue
            if old is not None:
                self._account(old, names, is_added=False)
            if not self._is_forgettable(entry):
                self._account(entry, names, is_added=True)
            news.append(entry)
        if self.clock_ms // DAY_MS != day:
            for entry in list(filter(self._is_forgettable, self._entries.values())):
                self._account(entry, names, is_added=False)
        for name in names:
            self._show(name, scans=scans)
        return news

    def _is_forgettable(self, entry: CatalogEntry) -> bool:
        """Depends on the latest entry and not on this node's clock, so that all nodes forget the same."""
        horizon_ms = self.clock_ms // DAY_MS * DAY_MS - REMEMBERED_MS
        return entry.is_removed and (not self._remembers_removals or entry.changed_ms < horizon_ms)

    def _account(self, entry: CatalogEntry, names: dict[bytes, None], *, is_added: bool) -> None:
        """Adds an entry or takes it out. `names` gets the index that this changes."""
        key, self._listed = entry.key, []
        if is_added:
            self._entries[key] = entry
            hashed = self._hashes[key] = int.from_bytes(_hash(entry))
        else:
            del self._entries[key]
            hashed = self._hashes.pop(key)
        self.digests[hashed % BUCKETS] ^= hashed
        if entry.is_removed:
            return
        self._present_count += 1 if is_added else -1
        if key[0] == WORD:
            _toggle(self._search.dictionaries, key[1], key[2])
            return
        names[key[1] if key[0] == INDEX else entry.value[0]] = None
        if key[0] == ALIAS:
            _toggle(self._aliases, entry.value[1], key[1])
        elif key[0] == SYNONYM:
            _, identity, term, group = key
            terms = self._synonyms.setdefault(identity, {})
            terms[term] = tuple(sorted({*terms.get(term, ())} ^ {group}))
            self._synonym_digests[identity] = self._synonym_digests.get(identity, 0) ^ hashed
            if not terms[term]:
                del terms[term]
            if not terms:
                del self._synonyms[identity], self._synonym_digests[identity]

    def _show(self, name: bytes, *, scans: bool) -> None:
        entry = self.get(INDEX, name)
        if entry is not None:
            schema, _ = parse_definition(name, [*entry.value])
            aliases = tuple(sorted(self._aliases.get(entry.identity, ())))
            synonyms = dict(self._synonyms.get(entry.identity, {}))
            schema = replace(schema, identity=entry.identity, aliases=aliases, synonyms=synonyms)
            self._search.put(schema, scans=scans)
        elif name in self._search.indexes:
            self._search.drop(name)


def _toggle(sets: dict[bytes, set[bytes]], name: bytes, member: bytes) -> None:
    members = sets.setdefault(name, set())
    members ^= {member}
    if not members:
        del sets[name]


def _values_of(schema: Schema) -> dict[Key, tuple[bytes, ...]]:
    name, identity = schema.name, schema.identity
    values: dict[Key, tuple[bytes, ...]] = {(INDEX, name): tuple(arguments_of(schema))}
    values |= {(ALIAS, alias): (name, identity) for alias in schema.aliases}
    for term, groups in schema.synonyms.items():
        values |= {(SYNONYM, identity, term, group): (name,) for group in groups}
    return values
