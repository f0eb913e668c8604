"""FT.INFO. Clients read the RESP2 reply by position, so the order of the definition's fields is fixed."""

import math
from collections import Counter
from dataclasses import replace
from typing import Any

from gossip.slots import SLOT_COUNT
from node.base.errors import CommandError
from node.base.steps import Steps
from node.client.client import Client
from node.fanout.query import KeyScope
from node.resp.encode import Encoder, array, bulk, bulks, integer, simple, status
from node.search.arguments import Arguments, shown
from node.search.catalog.definitions import flags_of
from node.search.glide import encoder_for
from node.search.index.schema import Field, FieldType, Schema
from node.search.query.options import QueryOptions
from node.search.service import Search

MB = 1 << 20
_SIZES = {
    b"inverted_sz_mb": "terms_bytes",
    b"vector_index_sz_mb": "vectors_bytes",
    b"doc_table_size_mb": "documents_bytes",
    b"sortable_values_size_mb": "sort_keys_bytes",
    b"key_table_size_mb": "key_table_bytes",
    b"tag_overhead_sz_mb": "tags_bytes",
    b"numeric_sz_mb": "numbers_bytes",
}
_NOT_STORED = (b"offset_vectors_sz_mb", b"text_overhead_sz_mb", b"geoshapes_sz_mb")
"""Words and their positions are part of the inverted index, and shapes have no index."""
_ALWAYS_SO = (b"PRIMARY", b"CLUSTER", b"CONSISTENT", b"INCONSISTENT")  # Valkey's options
_NO_FAILURE = (0, b"N/A", b"N/A")

Pairs = list[tuple[bytes, bytes]]
Failure = tuple[int, bytes, bytes]


class InfoQuery:
    """A `node.fanout.query.Query`. It reports the progress of a long scan, and waits for a short one."""

    timeout_ms = 0

    def __init__(self, search: Search, client: Client, argv: list[bytes]) -> None:
        if search.named(argv[1]) is None or client.db.index:
            raise CommandError(b"Unknown index name: index '%b' not found" % shown(argv[1]))
        self._index = search.find(client, b"FT.INFO", argv[1])
        self._cursors = search.cursors
        self.allows_partial = QueryOptions(search.config).allows_partial
        args = Arguments(argv, 2)
        while args:
            keyword = args.keyword()
            if keyword in (b"ALLSHARDS", b"SOMESHARDS"):
                self.allows_partial = keyword == b"SOMESHARDS"
            elif keyword not in _ALWAYS_SO and (keyword != b"LOCAL" or search.exchange is not None):
                raise args.unknown()

    def part(self, _client: Client, scope: KeyScope) -> Steps[Any]:
        index = self._index
        yield from index.finish_short_scan()
        own = {f"dialect_{dialect}": 1 for dialect in index.dialects}
        own |= {f"memory of {name!r}": vectors.memory_bytes() for name, vectors in index.vectors.items()}
        own["cursors"], own["all_cursors"] = self._cursors.counts(index.schema)
        if scope.slots is not None:  # it may have keys that are not its own
            own["documents"] = yield from index.count(scope)
        figures = index.statistics() | own
        return figures, index.uses, [(name, *failure) for name, failure in index.failures.items()]

    def reply(self, client: Client, parts: list[Any], _is_partial: bool) -> Steps[bytes]:
        yield from ()
        figures, failures = Counter[str](), dict[bytes, Failure]()
        for counted, _, failed in parts:
            figures.update(counted)
            for name, count, message, key in failed:
                failures[name] = (failures.pop(name, _NO_FAILURE)[0] + count, message, key)
        unscanned = max((counted["unscanned_slots"] for counted, _, _ in parts), default=0)
        uses = max((uses for _, uses, _ in parts), default=0)
        figures["cursor_limit"] = self._cursors.limit
        return _Writer(encoder_for(client)).info(self._index.schema, figures, failures, unscanned, uses)


class _Writer:
    def __init__(self, reply: Encoder) -> None:
        self._reply = reply

    def info(
        self, schema: Schema, figures: Counter[str], failures: dict[bytes, Failure], unscanned: int, uses: int
    ) -> bytes:
        double = self._reply.double
        failed = sum(count for count, _, _ in failures.values())
        _, message, key = next(reversed(failures.values()), _NO_FAILURE)
        errors = [*_errors((failed, message, key)), (b"background indexing status", simple(b"OK"))]
        pairs = [
            (b"index_name", status(schema.name)),
            (b"index_options", array([*map(simple, schema.options)])),
            (b"index_definition", self._definition(schema)),
            (b"attributes", array([*map(self._attribute, schema.fields)])),
            (b"num_docs", integer(figures["documents"])),
            (b"max_doc_id", integer(figures["documents_made"])),
            (b"num_terms", integer(figures["terms"])),
            (b"num_records", integer(figures["occurrences"])),
            *((name, double(figures[size] / MB)) for name, size in _SIZES.items()),
            (b"total_index_memory_sz_mb", double(sum(figures[size] for size in _SIZES.values()) / MB)),
            *((name, double(0.0)) for name in _NOT_STORED),
            (b"records_per_doc_avg", double(figures["occurrences"] / max(figures["documents"], 1))),
            (b"bytes_per_record_avg", double(figures["terms_bytes"] / (figures["occurrences"] or math.inf))),
            (b"offsets_per_term_avg", double(float(figures["occurrences"] > 0))),  # a record has one position
            (b"hash_indexing_failures", integer(failed)),
            (b"total_indexing_time", double(figures["indexing_ns"] / 1e6)),
            (b"indexing", integer(unscanned > 0)),
            (b"percent_indexed", double(1 - unscanned / SLOT_COUNT)),
            (b"number_of_uses", integer(uses)),
            *self._activity(figures),
            # Valkey's clients wait for these.
            (b"backfill_in_progress", bulk(b"%d" % (unscanned > 0))),
            (b"backfill_complete_percent", bulk(b"%f" % (1 - unscanned / SLOT_COUNT))),
            (b"state", simple(b"backfill_in_progress" if unscanned else b"ready")),
        ]
        if schema.own_stop_words is not None:
            pairs.append((b"stopwords_list", bulks(sorted(schema.own_stop_words))))
        by_field = [self._statistics(field, figures, failures) for field in schema.fields]
        return self._map(
            [*pairs, (b"Index Errors", self._map(errors)), (b"field statistics", array(by_field))]
        )

    def _activity(self, figures: Counter[str]) -> Pairs:
        purges = {
            b"bytes_collected": figures["bytes_purged"],
            b"total_ms_run": figures["purge_ns"] / 1e6,
            b"total_cycles": figures["purges"],
            b"average_cycle_time_ms": figures["purge_ns"] / 1e6 / max(figures["purges"], 1),
            b"last_run_time_ms": figures["last_purge_ns"] / 1e6,
            b"gc_numeric_trees_missed": 0,  # a purge skips nothing
            b"gc_blocks_denied": 0,
        }
        cursors = {
            b"global_idle": figures["all_cursors"],
            b"global_total": figures["all_cursors"],
            b"index_capacity": figures["cursor_limit"],
            b"index_total": figures["cursors"],
        }
        dialects = [(b"dialect_%d" % each, integer(figures[f"dialect_{each}"] > 0)) for each in range(1, 5)]
        return [
            (b"cleaning", integer(figures["purging"] > 0)),
            (b"gc_stats", self._map([(name, self._reply.double(float(n))) for name, n in purges.items()])),
            (b"cursor_stats", self._map([(name, integer(n)) for name, n in cursors.items()])),
            (b"dialect_stats", self._map(dialects)),
        ]

    def _statistics(self, field: Field, figures: Counter[str], failures: dict[bytes, Failure]) -> bytes:
        pairs = [*_names(field), (b"Index Errors", self._map(_errors(failures.get(field.name, _NO_FAILURE))))]
        if field.vector is not None:  # a vector is removed at once, and never only marked
            pairs += (
                (b"memory", integer(figures[f"memory of {field.name!r}"])),
                (b"marked_deleted", integer(0)),
            )
        return self._map(pairs)

    def _map(self, pairs: Pairs) -> bytes:
        return self._reply.map([(simple(name), value) for name, value in pairs])

    def _definition(self, schema: Schema) -> bytes:
        texts = {
            b"filter": schema.filter,
            b"default_language": None if schema.language == "english" else schema.language.encode(),
            b"language_field": schema.language_field,
            b"score_field": schema.score_field,
            b"payload_field": schema.payload_field,
        }
        pairs = [
            (b"key_type", simple(b"JSON" if schema.is_json else b"HASH")),
            (b"prefixes", array([*map(status, schema.prefixes)])),
            *((name, status(text)) for name, text in texts.items() if text is not None),
            (b"default_score", self._reply.double(schema.score)),
            (b"indexes_all", simple(b"false")),
        ]
        return self._map(pairs)

    def _attribute(self, field: Field) -> bytes:
        pairs = [*_names(field), (b"type", simple(field.kind.value)), *self._settings(field)]
        if field.is_sortable and (field.kind is FieldType.NUMERIC or field.is_case_sensitive):
            field = replace(field, is_unnormalized=True)
        flags = [*map(simple, flags_of(field))]
        if self._reply.version == 3:
            return self._map([*pairs, (b"flags", array(flags))])
        return array([*(each for name, value in pairs for each in (simple(name), value)), *flags])

    def _settings(self, field: Field) -> Pairs:
        if (vector := field.vector) is not None:
            pairs = [
                (b"algorithm", simple(vector.algorithm)),
                (b"data_type", simple(vector.element)),
                (b"dim", integer(vector.dimensions)),
                (b"distance_metric", simple(vector.metric)),
            ]
            graph = [(b"M", integer(vector.links)), (b"ef_construction", integer(vector.ef_construction))]
            return pairs + graph if vector.algorithm == b"HNSW" else pairs
        if field.kind is FieldType.GEOSHAPE:
            return [(b"coord_system", simple(b"SPHERICAL" if field.is_spherical else b"FLAT"))]
        if field.kind is FieldType.TEXT:
            return [(b"WEIGHT", self._reply.double(field.weight))]
        return [(b"SEPARATOR", status(field.separator))] if field.kind is FieldType.TAG else []


def _names(field: Field) -> Pairs:
    return [(b"identifier", status(field.identifier)), (b"attribute", status(field.name))]


def _errors(failure: Failure) -> Pairs:
    count, message, key = failure
    return [
        (b"indexing failures", integer(count)),
        (b"last indexing error", status(message)),
        (b"last indexing error key", bulk(key)),
    ]
