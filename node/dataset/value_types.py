"""Operations on a value of any type: its type name, its encoding, a copy.

Strings are plain `bytes`, `int` for integers, or `bytearray` for long modified strings: see `strings.py`. A
value of any other type is an object that implements these operations itself (`Collection`).

Source: the pages of TYPE and OBJECT ENCODING.
"""

from typing import ClassVar, Protocol

EMBSTR_BYTES_MAX = 44
"""Strings up to this length are one allocation in Redis, and OBJECT ENCODING calls them embstr."""


class Collection(Protocol):
    """A value that is not a string."""

    type_name: ClassVar[bytes]
    """As TYPE answers: list, set, zset, hash, stream, array."""

    def encoding(self) -> bytes:
        """Returns the name that OBJECT ENCODING shows."""

    def copy(self) -> Collection:
        """An independent copy."""


type Value = bytes | int | bytearray | Collection


def type_name(value: Value) -> bytes:
    return b"string" if isinstance(value, (bytes, int, bytearray)) else value.type_name


def encoding(value: Value) -> bytes:
    if isinstance(value, int):
        return b"int"
    if isinstance(value, (bytes, bytearray)):
        return b"embstr" if len(value) <= EMBSTR_BYTES_MAX else b"raw"
    return value.encoding()


def copy(value: Value) -> Value:
    """A copy that is unaffected by changes to `value`."""
    return value if isinstance(value, (bytes, int)) else value.copy()
