"""Values that only other servers support: finds their type names, and skips them.

These are the values of modules written in C. A file need not be refused because of one: the reader skips the
value and yields the key with the kind of its value. Since Redis 8.6, modules may also attach metadata to any
key. Metadata marked as ignorable is skipped, as redis-server does without the module.

A module's data is a sequence of numbers and strings, each preceded by a type code and closed by an end code.

Source: Redis's module API, RedisModule_SaveUnsigned and its like.
"""

from __future__ import annotations

from node.rdb.errors import RdbUnsupportedError
from node.rdb.primitives import Reader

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
_UINT = 2
_FLOAT = 3
_DOUBLE = 4
_STRING = 5
_MAY_BE_IGNORED = 1


def kind_of(reader: Reader) -> str:
    """Reads the module id that starts a module's value, and returns the value's kind. Raises RdbError."""
    # The type's name is nine letters in the upper 54 bits; the lower ones are its encoding's version.
    module_id = reader.read_length()
    name = "".join(_NAME_LETTERS[module_id >> shift & 63] for shift in range(58, 9, -6))
    return f"{'type' if name in _PART_OF_REDIS else 'the module type'} {name}"


def pass_over(code: int, reader: Reader) -> str:
    """Like `kind_of`, but also skips the value. Raises RdbError."""
    kind = kind_of(reader)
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


def pass_over_module_aux(reader: Reader) -> str:
    """Skips a module's auxiliary data, which belongs to no key, and returns its kind."""
    kind = kind_of(reader)
    if reader.read_length() != _UINT:
        raise reader.error("module auxiliary data without a valid 'when' field")
    reader.read_length()
    pass_over_module_data(reader)
    return kind


def pass_over_metadata(reader: Reader) -> None:
    """Skips the metadata that modules attached to a key. Raises RdbError if it must not be ignored."""
    for _ in range(reader.read_length()):
        spec = int.from_bytes(reader.read_bytes(4), "little")
        if not spec & _MAY_BE_IGNORED:
            name = "".join(_NAME_LETTERS[spec >> shift & 63] for shift in (26, 20, 14, 8))
            raise RdbUnsupportedError(reader.offset, f"metadata of the module class {name}")
        pass_over_module_data(reader)
