"""The records of search in an RDB file. Both the node and ctl read them.

Redis saves its indexes' definitions as module data of the type `ft_index0`, and its spelling dictionaries as
`scdtype00`. `node.search.catalog.files` writes them.
Shoal's own records are AUX fields, which other servers ignore.

Source: files of RediSearch 2.4 to 8.0 (versions 20 to 24 of `ft_index0`); 25 to 27 were read from its source.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from node.formats.rdb.errors import RdbError
from node.formats.rdb.foreign import DICTIONARIES, INDEXES, ModuleAux, ModuleItems

Argv = list[bytes]

INDEXES_VERSION, DICTIONARIES_VERSION = 24, 1
REDIS_VERSIONS = {INDEXES: range(20, 28), DICTIONARIES: range(1, 2)}
# The versions of INDEXES that added an item
_MULTIPLE_VERSION, _COORDINATES_VERSION, _INDEXALL_VERSION, _EPSILON_VERSION, _RERANK_VERSION = (
    21,
    23,
    24,
    25,
    27,
)
_CONTENTS = {
    INDEXES: "search indexes",
    DICTIONARIES: "spelling dictionaries",
    b"Vk-Search": "Valkey's search indexes",
}

LANGUAGES = (
    "english", "arabic", "basque", "catalan", "chinese", "danish", "dutch", "finnish", "french", "german",
    "greek", "hindi", "hungarian", "italian", "indonesian", "irish", "lithuanian", "nepali", "norwegian",
    "portuguese", "romanian", "russian", "spanish", "swedish", "tamil", "turkish", "armenian", "serbian",
    "yiddish", "tagalog", "malay",
)  # fmt: skip
"""In the order of their numbers."""

_CLEARED_BY = {b"NOOFFSETS": 0x41, b"NOHL": 0x40, b"NOFIELDS": 0x2, b"NOFREQS": 0x10}
_USUAL_FLAGS = 0x8C053  # those bits, and three that only make Redis look for a kind of field
_WIDE, _TEMPORARY, _HAS_SHAPES = 0x80, 0x200, 0x40000
_NARROW_TEXTS_MAX = 32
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


class SavedIndex(NamedTuple):
    """The definition of an index in a file.

    `arguments` follow the name in FT.CREATE. `synonyms` has the groups of each term.
    """

    name: bytes
    arguments: Argv
    aliases: Argv
    synonyms: dict[bytes, Argv]


@dataclass
class SavedDefinitions:
    """The search definitions in a file.

    `losses` are clauses about what cannot be read. `notes` are sentences about what was converted.
    """

    indexes: list[SavedIndex] = field(default_factory=list)
    dictionaries: dict[bytes, Argv] = field(default_factory=dict)
    losses: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)


def shown(name: bytes) -> str:
    return repr(name[:_SHOWN_BYTES].decode(errors="backslashreplace"))


def read_definitions(record: ModuleAux) -> SavedDefinitions:
    """Reads any module's record. What precedes damage is kept."""
    found, items = SavedDefinitions(), ModuleItems(record.data)
    if record.is_empty:
        return found
    try:
        _check_version(record.name, record.version)
        for _ in range(items.integer()):
            if record.name == INDEXES:
                found.indexes.append(_IndexReader(items, record.version, found.notes).read())
            else:
                name = _name(items)
                found.dictionaries[name] = [_word(items) for _ in range(items.integer())]
        items.end()
    except RdbError as error:
        what = _CONTENTS.get(record.name, "data that belongs to no key")
        found.losses.append(f"the record {record.name.decode()} ({what}) cannot be read: {error.text}")
    return found


def read_index(data: bytes, version: int) -> SavedIndex:
    """Reads a single definition, as a slot migration sends it. Raises RdbError."""
    _check_version(INDEXES, version)
    return _IndexReader(ModuleItems(data), version, []).read()


def index_flags(options: Collection[bytes], kinds: Sequence[bytes], is_temporary: bool) -> int:
    """Returns the flags of an index with these options of FT.CREATE and these types of fields."""
    flags = _USUAL_FLAGS | _HAS_SHAPES * (b"GEOSHAPE" in kinds) | _TEMPORARY * is_temporary
    for option in options:
        flags &= ~_CLEARED_BY.get(option, 0)
    is_wide = b"MAXTEXTFIELDS" in options or kinds.count(b"TEXT") > _NARROW_TEXTS_MAX
    return flags | _WIDE * (is_wide and b"NOFIELDS" not in options)


def _options_of(flags: int) -> Argv:
    options = [option for option, bits in _CLEARED_BY.items() if not flags & bits]
    if b"NOOFFSETS" in options:
        options.remove(b"NOHL")  # implied
    return options + [b"MAXTEXTFIELDS"] * bool(flags & _WIDE)


def _check_version(name: bytes, version: int) -> None:
    if name not in REDIS_VERSIONS:
        raise RdbError(0, "this module's format is not supported")
    if version not in REDIS_VERSIONS[name]:
        raise RdbError(0, f"version {version} is not known")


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

    def __init__(self, items: ModuleItems, version: int, notes: list[str]) -> None:
        self._items = items
        self._version = version
        self._notes = notes
        self._name = _name(items)

    def read(self) -> SavedIndex:
        items = self._items
        flags = items.integer()
        fields = [arg for _ in range(items.integer()) for arg in self._field()]
        options = self._rule() + _options_of(flags)
        if flags & HAS_STOP_WORDS:
            options += [b"STOPWORDS", *_counted([items.string() for _ in range(items.integer())])]
        synonyms = {
            _name(items): _names(items) for _ in range(items.integer() if flags & HAS_SYNONYMS else 0)
        }
        if 0 < (idle_ms := items.integer()) < 1 << 63:
            options += [b"TEMPORARY", b"%d" % max(idle_ms // 1000, 1)]
        return SavedIndex(self._name, [*options, b"SCHEMA", *fields], _names(items), synonyms)

    def _rule(self) -> Argv:
        items = self._items
        args = [b"ON", _name(items), b"PREFIX", *_counted(_names(items))]
        for option in _RULE_OPTIONS:
            if items.integer():
                args += [option, _name(items)]
        args += [b"SCORE", b"%r" % items.double()]
        if (language := items.integer()) >= len(LANGUAGES):
            raise RdbError(0, f"the index {shown(self._name)} has the unknown language {language}")
        items.integers(self._version >= _INDEXALL_VERSION)  # it changes no answer
        return [*args, b"LANGUAGE", LANGUAGES[language].encode()]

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
            args.append(
                b"SPHERICAL" if self._version >= _COORDINATES_VERSION and items.integer() else b"FLAT"
            )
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
        element, dimensions, metric = items.integers(3)
        items.integers(self._version >= _MULTIPLE_VERSION)
        if algorithm not in (FLAT, HNSW, _SVS_VAMANA) or element >= len(ELEMENTS) or metric >= len(METRICS):
            raise RdbError(0, f"the field {shown(name)} has an unknown kind of vectors")
        args = [b"TYPE", ELEMENTS[element], b"DIM", b"%d" % dimensions, b"DISTANCE_METRIC", METRICS[metric]]
        if algorithm == FLAT:
            items.integers(2 * has_capacity)
            return [b"FLAT", *_counted(args)]
        if algorithm == _SVS_VAMANA:
            items.integers(5)
            items.double()
            self._notes.append(
                f"The search index {shown(self._name)} uses HNSW instead of SVS-VAMANA for {shown(name)}."
            )
        else:
            items.integers(has_capacity)
            for option in (b"M", b"EF_CONSTRUCTION", b"EF_RUNTIME"):
                args += [option, b"%d" % items.integer()]
            args += [] if has_capacity else [b"EPSILON", b"%r" % items.double()]
            items.integers(self._version >= _RERANK_VERSION)  # for indexes on disk
        return [b"HNSW", *_counted(args)]
