"""Definitions and vector graphs in a snapshot. `node.formats.rdb.search` describes the records.

A node reads its catalog, and only without one the records of Redis. Those are written for Redis alone,
because a server without its search module refuses a file that has them.
"""

import heapq
import tempfile
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import chain
from typing import IO

import msgpack

from node.base.errors import CommandError
from node.formats.rdb import search as layout
from node.formats.rdb.file import Aux, RdbWriter
from node.formats.rdb.foreign import AFTER_KEYS, BEFORE_KEYS, CATALOG, DICTIONARIES, GRAPH, INDEXES, ModuleAux
from node.observe.log import Log
from node.search.catalog.catalog import BUCKETS, WORD, Catalog, CatalogEntry, CatalogOwner, decode
from node.search.catalog.definitions import flags_of, lost_definitions, parse_definition
from node.search.index.schema import Field, FieldType, Schema, VectorOptions
from node.search.index.tokens import fold

Items = Iterator[int | float | bytes]

_TAG_FLAGS = 6
_CAPACITY = 1024
_NOT_TEMPORARY_MS = -1000
_KIND_CODES = {FieldType(name): code for code, name in layout.KINDS.items()}
_ELEMENT_BYTES = (4, 8, 2, 2, 1, 1)


def records_before_keys(search: CatalogOwner, writer: RdbWriter, is_for_redis: bool) -> Iterator[bytes]:
    """Returns the definitions as of this call, in pieces."""
    pieces = _after_header(partial(writer.begin_aux, CATALOG), search.open_catalog().dump())
    if not (is_for_redis and search.indexes):
        return pieces
    schemas = [index.schema for index in search.indexes.values()]
    return chain(pieces, writer.module_aux(INDEXES, layout.INDEXES_VERSION, BEFORE_KEYS, _indexes(schemas)))


def records_after_keys(
    search: CatalogOwner, writer: RdbWriter, is_for_redis: bool, directory: str
) -> Iterator[bytes]:
    """Returns the dictionaries and graphs as of this call, in pieces. `directory` is for temporary files."""

    def open_file() -> IO[bytes]:
        return tempfile.TemporaryFile(prefix="shoal-graph-", dir=directory, buffering=0)

    graphs = [
        (name, field, graph)
        for name, index in search.indexes.items()
        if index.vectors
        for field, graph in index.saved_graphs(open_file).items()
    ]
    pieces = _graph_records(writer, graphs, directory)
    if not (is_for_redis and search.dictionaries):
        return pieces
    return chain(_dictionaries_record(writer, search.open_catalog().batches()), pieces)


def saved_command(catalog: Catalog) -> Iterator[bytes]:
    """Returns the command that recreates the definitions as of this call, in pieces."""
    header = b"*2\r\n$9\r\nFT._MERGE\r\n$%d\r\n"
    return chain(_after_header(lambda size: header % size, catalog.dump()), [b"\r\n"])


def _after_header(header: Callable[[int], bytes], pieces: Iterator[bytes]) -> Iterator[bytes]:
    """Collects pieces in steps, then yields the header for their total size, and the pieces."""
    collected = []
    for piece in pieces:
        collected.append(piece)
        yield b""
    yield header(sum(map(len, collected)))
    yield from collected


def _graph_records(
    writer: RdbWriter, graphs: Sequence[tuple[bytes, bytes, Iterator[bytes]]], directory: str
) -> Iterator[bytes]:
    try:
        for name, field, graph in graphs:
            for piece in graph:
                value = msgpack.packb((name, field, piece))
                yield writer.begin_aux(GRAPH, len(value)) + value if piece else b""  # vectors do not compress
    except OSError as error:
        raise OSError(f"cannot buffer a vector graph in {directory}: {error.strerror}") from None


def losses_of(record: Aux | ModuleAux) -> Iterator[str]:
    """Yields a clause for each part of a catalog or a module's record that `take_records` would leave out."""
    if isinstance(record, Aux):
        try:
            decode(record.value)
        except ValueError:
            yield f"the record {record.name.decode()} (search indexes) is damaged, or from a newer Shoal"
        return
    yield from lost_definitions(record)


def take_records(search: CatalogOwner, records: Sequence[Aux | ModuleAux], log: Log) -> None:
    """Replaces all definitions. What `losses_of` has named is left out.

    A node of a cluster may have heard of changes since the snapshot, and keeps those.
    """
    catalog = search.open_catalog()
    known = catalog.differing_from([0] * BUCKETS) if search.exchange is not None else []
    catalog.clear()
    _take(search, records, log)
    catalog.merge(known)


def _take(search: CatalogOwner, records: Sequence[Aux | ModuleAux], log: Log) -> None:
    own = [record for record in records if isinstance(record, Aux)]
    for record in own:
        if record.name == CATALOG:
            try:
                search.open_catalog().load(record.value)
            except ValueError as error:
                log.warning(f"{error}.")
            else:
                _take_graphs(search, [each.value for each in own if each.name == GRAPH], log)
                return
    for theirs in records:
        if isinstance(theirs, ModuleAux) and theirs.name in layout.REDIS_VERSIONS:
            _take_definitions(search, layout.read_definitions(theirs), log)


def _take_graphs(search: CatalogOwner, values: list[bytes], log: Log) -> None:
    damaged: set[tuple[bytes, bytes]] = set()
    for value in values:
        name = field = b""
        try:
            match msgpack.unpackb(value):
                case [bytes(name), bytes(field), bytes(piece)] if name in search.indexes:
                    if (name, field) not in damaged:
                        search.indexes[name].load_graph(field, piece)
                case _:
                    raise ValueError("it belongs to no index")
        except ValueError as error:
            damaged.add((name, field))
            log.warning(f"A vector graph of {layout.shown(name)} is damaged, and is built again: {error}.")


def _take_definitions(search: CatalogOwner, found: layout.SavedDefinitions, log: Log) -> None:
    catalog = search.open_catalog()
    for note in found.notes:
        log.warning(note)
    for index in found.indexes:
        synonyms = {fold(term): tuple(groups) for term, groups in index.synonyms.items()}
        try:
            schema, _ = parse_definition(index.name, index.arguments)
            catalog.add(replace(schema, aliases=tuple(index.aliases), synonyms=synonyms))
        except CommandError as refused:
            why = refused.text.decode(errors="backslashreplace")
            log.warning(f"The search index {layout.shown(index.name)} is left out: {why}.")
    for name, words in found.dictionaries.items():
        catalog.add_words(name, words)


# Redis's records


def _names(names: Collection[bytes]) -> Items:
    yield len(names)
    yield from (name + b"\0" for name in names)


def _optional(name: bytes | None) -> Items:
    return _names([] if name is None else [name])


def _dictionaries_record(writer: RdbWriter, batches: Iterator[list[CatalogEntry]]) -> Iterator[bytes]:
    runs: dict[bytes, list[list[bytes]]] = {}  # of sorted words, by dictionary
    for batch in batches:
        words: dict[bytes, list[bytes]] = {}
        for entry in batch:
            if entry.key[0] == WORD and not entry.is_removed:
                words.setdefault(entry.key[1], []).append(entry.key[2])
        for name, run in words.items():
            runs.setdefault(name, []).append(sorted(run))
        yield b""
    yield from writer.module_aux(DICTIONARIES, layout.DICTIONARIES_VERSION, AFTER_KEYS, _words(runs))


def _words(dictionaries: dict[bytes, list[list[bytes]]]) -> Items:
    yield len(dictionaries)
    for name, runs in dictionaries.items():
        yield from (name + b"\0", sum(map(len, runs)))
        for word in heapq.merge(*runs):
            yield from (word + b"\0", 1.0)


def _indexes(schemas: list[Schema]) -> Items:
    yield len(schemas)
    for schema in schemas:
        stop_words, synonyms = schema.own_stop_words, schema.synonyms
        flags = layout.HAS_STOP_WORDS * (stop_words is not None) | layout.HAS_SYNONYMS * bool(synonyms)
        flags |= layout.HAS_PHONETIC * any(field.is_phonetic for field in schema.fields)
        kinds = [field.kind.value for field in schema.fields]
        flags |= layout.index_flags(schema.options, kinds, schema.idle_s is not None)
        yield from (schema.name + b"\0", flags, len(schema.fields))
        sortable_count = text_count = 0
        for field in schema.fields:
            yield from _field(field, schema, sortable_count if field.is_sortable else -1, text_count)
            sortable_count += field.is_sortable
            text_count += field.kind is FieldType.TEXT
        yield b"JSON\0" if schema.is_json else b"HASH\0"
        yield from _names(schema.prefixes)
        for text in (schema.filter, schema.language_field, schema.score_field, schema.payload_field):
            yield from _optional(text)
        language = schema.language if schema.language in layout.LANGUAGES else "english"
        yield from (float(schema.score), layout.LANGUAGES.index(language), 0)
        if stop_words is not None:
            yield len(stop_words)
            yield from sorted(stop_words)
        if synonyms:
            yield len(synonyms)
            for term, groups in synonyms.items():
                yield term + b"\0"
                yield from _names(groups)
        yield _NOT_TEMPORARY_MS if schema.idle_s is None else round(schema.idle_s * 1000)
        yield from _names(schema.aliases)


def _field(field: Field, schema: Schema, sortable_at: int, text_at: int) -> Items:
    flags = flags_of(field) + [b"UNF"] * (field.is_sortable and field.kind is FieldType.NUMERIC)
    yield field.name + b"\0"
    yield from _optional(None if field.identifier == field.name else field.identifier)
    options = sum(layout.OPTIONS.get(flag, 0) for flag in set(flags)) | layout.PHONETIC * field.is_phonetic
    yield from (_KIND_CODES[field.kind], options, sortable_at)
    if field.kind is FieldType.TEXT:
        yield from (text_at, float(field.weight))
    elif field.kind is FieldType.TAG:
        yield from (_TAG_FLAGS | layout.CASE_SENSITIVE * field.is_case_sensitive, field.separator or b"\0")
    elif field.kind is FieldType.GEOSHAPE:
        yield int(field.is_spherical)
    elif field.vector is not None:
        has_several = schema.is_json and any(mark in field.identifier for mark in (b"*", b"..", b"?"))
        yield from _vector(field.vector, has_several)


def _vector(vector: VectorOptions, has_several: bool) -> Items:
    element = layout.ELEMENTS.index(vector.element)
    common = element, vector.dimensions, layout.METRICS.index(vector.metric), int(has_several), _CAPACITY
    yield vector.dimensions * _ELEMENT_BYTES[element]
    if vector.algorithm == b"FLAT":
        yield from (layout.FLAT, *common, _CAPACITY)
    else:
        yield from (layout.TIERED, layout.HNSW, 0, *common)
        yield from (vector.links, vector.ef_construction, vector.ef_runtime)
