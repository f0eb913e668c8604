"""The definition of an index. `definitions.py` reads one from FT.CREATE."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum
from functools import cached_property
from typing import Any

KEY = b"__key"  # the name under which expressions read a document's key
FIELDS_MAX = 1024
TEXT_FIELDS_MAX = 128
STOP_WORDS = frozenset(
    b"a an and are as at be but by for if in into is it no not of on or such that the their then there these "
    b"they this to was will with".split()
)


class FieldType(Enum):
    TEXT = b"TEXT"
    TAG = b"TAG"
    NUMERIC = b"NUMERIC"
    GEO = b"GEO"
    GEOSHAPE = b"GEOSHAPE"
    VECTOR = b"VECTOR"


@dataclass(frozen=True)
class VectorOptions:
    algorithm: bytes  # FLAT or HNSW
    element: bytes  # FLOAT32, FLOAT64, BFLOAT16, FLOAT16, INT8 or UINT8
    dimensions: int
    metric: bytes  # L2, IP or COSINE
    links: int = 16  # M
    ef_construction: int = 200
    ef_runtime: int = 100
    epsilon: float = 0.01


@dataclass(frozen=True)
class Field:
    """A field of a schema.

    `identifier` is a hash's field or a JSON path, and `name` is what queries call it.
    """

    identifier: bytes
    name: bytes
    kind: FieldType
    is_sortable: bool = False
    is_unnormalized: bool = False  # UNF
    is_indexed: bool = True
    indexes_empty: bool = False
    indexes_missing: bool = False
    has_suffix_trie: bool = False  # only reported: every field answers queries by suffix
    weight: float = 1.0
    is_stemmed: bool = True
    separator: bytes = b","  # empty: a tag is not split
    is_case_sensitive: bool = False
    is_spherical: bool = True
    vector: VectorOptions | None = None
    is_phonetic: bool = False


@dataclass(frozen=True)
class Schema:
    """The definition of an index.

    `identity` differs between two indexes that had the same name, and is the same on all nodes.
    """

    name: bytes
    identity: bytes
    fields: tuple[Field, ...]
    is_json: bool = False
    prefixes: tuple[bytes, ...] = (b"",)
    filter: bytes | None = None
    language: str = "english"
    language_field: bytes | None = None
    score: float = 1.0
    score_field: bytes | None = None
    payload_field: bytes | None = None
    own_stop_words: frozenset[bytes] | None = None
    options: tuple[bytes, ...] = ()  # MAXTEXTFIELDS, NOOFFSETS, NOHL, NOFIELDS, NOFREQS
    idle_s: float | None = None  # TEMPORARY
    aliases: tuple[bytes, ...] = ()
    synonyms: Mapping[bytes, tuple[bytes, ...]] = field(default_factory=dict)  # the groups of each term

    @cached_property
    def by_name(self) -> dict[bytes, Field]:
        return {each.name: each for each in self.fields}

    @cached_property
    def trees(self) -> dict[object, tuple[Any, dict[bytes, bytes]]]:
        """Caches the trees of recent queries, each with its parameters: see `parser.parse_query`."""
        return {}

    @cached_property
    def stop_words(self) -> frozenset[bytes]:
        return STOP_WORDS if self.own_stop_words is None else self.own_stop_words

    @cached_property
    def synonym_groups(self) -> dict[bytes, list[bytes]]:
        """The terms of each group."""
        terms: dict[bytes, list[bytes]] = {}
        for term, groups in self.synonyms.items():
            for group in groups:
                terms.setdefault(group, []).append(term)
        return terms
