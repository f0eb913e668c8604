"""The records of search in an RDB file. Both the node and ctl read them.

Redis saves its indexes' definitions as module data of the type `ft_index0`, and its spelling dictionaries as
`scdtype00`. `node.search.catalog.files` writes them.
Shoal's own records are AUX fields, which other servers ignore.

Source: files that Redis 8.0 wrote (version 24 of `ft_index0`). Version 26 was not checked against a file.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import NamedTuple

from node.rdb.errors import RdbError
from node.rdb.foreign import DICTIONARIES, INDEXES, ModuleAux, ModuleItems

Argv = list[bytes]

INDEXES_VERSION, DICTIONARIES_VERSION = 24, 1
_EPSILON_VERSION = 26
REDIS_VERSIONS = {INDEXES: (INDEXES_VERSION, _EPSILON_VERSION), DICTIONARIES: (DICTIONARIES_VERSION,)}

HAS_STOP_WORDS, HAS_SYNONYMS, HAS_PHONETIC = 0x8, 0x100, 0x400
KINDS = {1: b"TEXT", 2: b"NUMERIC", 4: b"GEO", 8: b"TAG", 16: b"VECTOR", 32: b"GEOSHAPE"}
OPTIONS = {
    b"NOSTEM": 2, b"WITHSUFFIXTRIE": 0x40, b"INDEXEMPTY": 0x100, b"INDEXMISSING": 0x200, b"SORTABLE": 1,
    b"UNF": 0x20, b"NOINDEX": 4,
}  # fmt: skip
ELEMENTS = (b"FLOAT32", b"FLOAT64", b"BFLOAT16", b"FLOAT16", b"INT8", b"UINT8")
METRICS = (b"L2", b"IP", b"COSINE")
FLAT, TIERED, HNSW = 0, 2, 1
CASE_SENSITIVE = 1
PHONETIC = 8
_SVS_VAMANA = 3
_RULE_OPTIONS = (b"FILTER", b"LANGUAGE_FIELD", b"SCORE_FIELD", b"PAYLOAD_FIELD")
_SHOWN_BYTES = 64


class Index(NamedTuple):
    """`arguments` follow the name in FT.CREATE. `synonyms` has the groups of each term."""

    name: bytes
    arguments: Argv
    aliases: Argv
    synonyms: dict[bytes, Argv]


@dataclass
class Definitions:
    """`losses` are sentences about what is left out."""

    indexes: list[Index] = field(default_factory=list)
    dictionaries: dict[bytes, Argv] = field(default_factory=dict)
    losses: list[str] = field(default_factory=list)


def shown(name: bytes) -> str:
    return repr(name[:_SHOWN_BYTES].decode(errors="backslashreplace"))


def read_definitions(record: ModuleAux) -> Definitions:
    """For a record of INDEXES or DICTIONARIES. What precedes damage is kept."""
    found, items = Definitions(), ModuleItems(record.data)
    is_indexes = record.name == INDEXES
    try:
        if record.version not in REDIS_VERSIONS[record.name]:
            raise RdbError(0, f"version {record.version} is not known")
        for _ in range(items.integer()):
            if is_indexes:
                found.indexes.append(_IndexReader(items, record.version, found.losses).read())
            else:
                name = _name(items)
                found.dictionaries[name] = [_word(items) for _ in range(items.integer())]
    except RdbError as wrong:
        what = "search indexes" if is_indexes else "spelling dictionaries"
        found.losses.append(f"Some {what} are left out, because their record cannot be read: {wrong.text}.")
    return found


def _name(items: ModuleItems) -> bytes:
    return items.string().removesuffix(b"\0")


def _names(items: ModuleItems) -> Argv:
    return [_name(items) for _ in range(items.integer())]


def _counted(args: Argv) -> Argv:
    return [b"%d" % len(args), *args]


def _word(items: ModuleItems) -> bytes:
    word, _score = _name(items), items.double()
    return word


class _IndexReader:
    """Reads one definition. The methods raise RdbError."""

    def __init__(self, items: ModuleItems, version: int, losses: list[str]) -> None:
        self._items = items
        self._version = version
        self._losses = losses
        self._name = _name(items)

    def read(self) -> Index:
        items = self._items
        flags = items.integer()
        fields = [arg for _ in range(items.integer()) for arg in self._field()]
        options = self._rule()
        if flags & HAS_STOP_WORDS:
            options += [b"STOPWORDS", *_counted([items.string() for _ in range(items.integer())])]
        synonyms = {
            _name(items): _names(items) for _ in range(items.integer() if flags & HAS_SYNONYMS else 0)
        }
        if 0 < (idle_ms := items.integer()) < 1 << 63:
            options += [b"TEMPORARY", b"%d" % max(idle_ms // 1000, 1)]
        return Index(self._name, [*options, b"SCHEMA", *fields], _names(items), synonyms)

    def _lose(self, what: str) -> None:
        self._losses.append(f"The search index {shown(self._name)} {what}.")

    def _rule(self) -> Argv:
        items = self._items
        args = [b"ON", _name(items), b"PREFIX", *_counted(_names(items))]
        for option in _RULE_OPTIONS:
            if items.integer():
                args += [option, _name(items)]
        args += [b"SCORE", b"%r" % items.double()]
        if items.integer():
            self._lose("is stemmed as English, because the number of its language is not known")
        items.integer()  # INDEXALL, which changes no answer
        return args

    def _field(self) -> Argv:
        items = self._items
        name = _name(items)
        args = [_name(items) if items.integer() else name, b"AS", name]
        kind, options = KINDS.get(items.integer()), items.integer()
        if kind is None:
            raise RdbError(0, f"the field {shown(name)} has an unknown type")
        items.integer()  # its place among the sortable fields
        args.append(kind)
        if kind == b"TEXT":
            items.integer()
            args += [b"WEIGHT", b"%r" % items.double()]
        elif kind == b"TAG":
            args += [b"CASESENSITIVE"] * (items.integer() & CASE_SENSITIVE)
            args += [b"SEPARATOR", separator] if (separator := _name(items)) else []
        elif kind == b"GEOSHAPE":
            args.append(b"SPHERICAL" if items.integer() else b"FLAT")
        elif kind == b"VECTOR":
            args += self._vector(name)
        if options & PHONETIC:
            args += [b"PHONETIC", b"dm:en"]  # the file does not say which matcher
        if kind not in (b"TEXT", b"TAG"):
            options &= ~OPTIONS[b"UNF"]  # Redis adds it by itself
        return args + [option for option, bit in OPTIONS.items() if options & bit]

    def _vector(self, name: bytes) -> Argv:
        items, has_capacity = self._items, self._version < _EPSILON_VERSION
        _bytes, algorithm = items.integers(2)
        if algorithm == TIERED:
            algorithm, _threshold = items.integers(2)
        element, dimensions, metric, _is_multiple = items.integers(4)
        if algorithm not in (FLAT, HNSW, _SVS_VAMANA) or element >= len(ELEMENTS) or metric >= len(METRICS):
            raise RdbError(0, f"the field {shown(name)} has an unknown kind of vectors")
        args = [b"TYPE", ELEMENTS[element], b"DIM", b"%d" % dimensions, b"DISTANCE_METRIC", METRICS[metric]]
        if algorithm == FLAT:
            items.integers(2 * has_capacity)
            return [b"FLAT", *_counted(args)]
        if algorithm == _SVS_VAMANA:
            items.integers(5)
            items.double()
            self._lose(f"uses HNSW instead of SVS-VAMANA in the field {shown(name)}")
        else:
            items.integers(has_capacity)
            for option in (b"M", b"EF_CONSTRUCTION", b"EF_RUNTIME"):
                args += [option, b"%d" % items.integer()]
            args += [] if has_capacity else [b"EPSILON", b"%r" % items.double()]
        return [b"HNSW", *_counted(args)]
