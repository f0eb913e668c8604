"""Values that only other servers support: finds their type names, and skips them.

These are the values of modules written in C. A file need not be refused because of one: the reader skips the
value and yields the key with the kind of its value. Since Redis 8.6, modules may also attach metadata to any
key. Metadata marked as ignorable is skipped, as redis-server does without the module.

A module's data is a sequence of numbers and strings, each preceded by a type code and closed by an end code.

Source: Redis's module API, RedisModule_SaveUnsigned and its like.
"""

import struct
from collections.abc import Iterable
from itertools import chain
from typing import NamedTuple

from node.base.steps import Steps
from node.formats.rdb.errors import RdbUnsupportedError
from node.formats.rdb.primitives import Reader, Writer

KEY_METADATA = 243  # precedes the type code
MODULE_PRE_RELEASE = 6
MODULE = 7
CODES = frozenset((MODULE_PRE_RELEASE, MODULE))

_NAME_LETTERS = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
_PART_OF_REDIS = frozenset(
    {"vectorset", "MBbloom--", "MBbloomCF", "CMSk-TYPE", "TopK-TYPE", "TDIS-TYPE"}
    | {"ReJSON-RL", "TSDB-TYPE", "trietype0"}
)  # of built-in modules, which users see as ordinary types
_END = 0
_INT = 1
_UINT = 2
_FLOAT = 3
_DOUBLE = 4
_STRING = 5
_MAY_BE_IGNORED = 1
_STEP_ITEMS = 256
_VERSION_BITS = 10
BEFORE_KEYS, AFTER_KEYS = 1, 2
SEARCH_RECORDS = CATALOG, GRAPH, INDEXES, DICTIONARIES = (
    b"shoal-search",
    b"shoal-graph",
    b"ft_index0",
    b"scdtype00",
)
"""The names of two AUX fields and two module types: see `node.formats.rdb.search`."""
TEMPLATE_FIELD = b"shoal-template"
"""An AUX field with names that hashes share: see `node.persistence.template_hints`."""
MEMBER_TTL = b"keydb-subexpire-when"
"""KeyDB writes this AUX field after a key, for each of its members or fields that has a TTL."""
KEYDB_FIELDS = (b"mvcc-tstamp", b"keydb-subexpire-key", MEMBER_TTL)
"""The AUX fields that belong to a key."""


class ModuleAux(NamedTuple):
    """A module's data that belongs to no key. `name` and `version` are those of its type."""

    name: bytes
    version: int
    data: bytes

    @property
    def is_empty(self) -> bool:
        """Whether it has only zeros: some modules write their counts even if they are not in use."""
        return not self.data[:-1].replace(bytes((_UINT, 0)), b"")


class ModuleItems:
    """Reads a module's data. The methods raise RdbError if the next item is of another type."""

    def __init__(self, data: bytes) -> None:
        self._reader = Reader(data)

    def _next(self, *codes: int) -> Reader:
        if self._reader.read_length() not in codes:
            raise self._reader.error("an item has an unexpected type")
        return self._reader

    def end(self) -> None:
        self._next(_END)

    def integer(self) -> int:
        """A negative one comes as its unsigned form."""
        return self._next(_INT, _UINT).read_length()

    def integers(self, count: int) -> list[int]:
        return [self.integer() for _ in range(count)]

    def double(self) -> float:
        return float(struct.unpack("<d", self._next(_DOUBLE).read_bytes(8))[0])

    def string(self) -> bytes:
        return self._next(_STRING).read_string()


def _type_name(module_id: int) -> str:
    """Nine letters in the upper 54 bits; the lower ones are the version of the type's encoding."""
    return "".join(_NAME_LETTERS[module_id >> shift & 63] for shift in range(58, 9, -6))


def kind_of(reader: Reader) -> str:
    """Reads the module id that starts a module's value, and returns the value's kind. Raises RdbError."""
    name = _type_name(reader.read_length())
    return f"{'type' if name in _PART_OF_REDIS else 'the module type'} {name}"


def unsupported_kind(reader: Reader) -> str:
    """Like `kind_of`, with the version if other versions of the type are supported."""
    version = Reader(reader.data, reader.pos, reader.base).read_length() % (1 << _VERSION_BITS)
    kind = kind_of(reader)
    return f"{kind} in version {version}" if kind.startswith("type") else kind


def pass_over(code: int, reader: Reader) -> str:
    """Like `unsupported_kind`, but also skips the value. Raises RdbError."""
    kind = unsupported_kind(reader)
    if code == MODULE_PRE_RELEASE:
        raise reader.error(f"a value of {kind}, written by a pre-release of Redis 4.0")
    pass_over_module_data(reader)
    return kind


def pass_over_module_data(reader: Reader) -> None:
    while (code := reader.read_length()) != _END:
        if code <= _UINT:
            reader.read_length()
        elif code == _FLOAT:
            reader.read_bytes(4)
        elif code == _DOUBLE:
            reader.read_bytes(8)
        elif code == _STRING:
            reader.read_string()
        else:
            raise reader.error(f"unknown opcode {code} in module data")


def read_module_aux(reader: Reader) -> ModuleAux:
    """Reads a module's auxiliary record. Raises RdbError."""
    module_id = reader.read_length()
    if reader.read_length() != _UINT:
        raise reader.error("module auxiliary data without a valid 'when' field")
    reader.read_length()
    start = reader.pos
    pass_over_module_data(reader)
    version = module_id % (1 << _VERSION_BITS)
    return ModuleAux(_type_name(module_id).encode(), version, reader.data[start : reader.pos])


def write_module_aux(
    writer: Writer, name: bytes, version: int, when: int, items: Iterable[int | float | bytes]
) -> Steps[None]:
    """Writes a module's auxiliary record in steps. `when` is BEFORE_KEYS or AFTER_KEYS."""
    letters = sum(_NAME_LETTERS.index(chr(letter)) << 6 * at for at, letter in enumerate(reversed(name)))
    writer.write_length(letters << _VERSION_BITS | version)
    for count, item in enumerate(chain([when], items), 1):
        if not count % _STEP_ITEMS:
            yield
        if isinstance(item, bytes):
            writer.write_length(_STRING)
            writer.write_string(item)
        elif isinstance(item, float):
            writer.out += struct.pack("<Bd", _DOUBLE, item)
        else:
            writer.write_length(_UINT)
            writer.write_length(item % (1 << 64))
    writer.write_length(_END)


def pass_over_metadata(reader: Reader) -> None:
    """Skips the metadata that modules attached to a key. Raises RdbError if it must not be ignored."""
    for _ in range(reader.read_length()):
        spec = int.from_bytes(reader.read_bytes(4), "little")
        if not spec & _MAY_BE_IGNORED:
            name = "".join(_NAME_LETTERS[spec >> shift & 63] for shift in (26, 20, 14, 8))
            raise RdbUnsupportedError(reader.offset, f"metadata of the module class {name}")
        pass_over_module_data(reader)
