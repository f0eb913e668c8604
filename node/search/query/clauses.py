"""The clauses of a query that are made of plain values: ranges, circles, vectors, patterns and attributes.

The values come with their parameters in place. All functions raise CommandError.
"""

import math
import re
from collections.abc import Iterable

from node.base.errors import CommandError
from node.base.integers import parse_integer
from node.search.arguments import parse_number, shown
from node.search.index.schema import Field
from node.search.query.tree import (
    And,
    Circle,
    Nearest,
    Not,
    NumericRange,
    Pattern,
    QueryNode,
    VectorRange,
    Word,
    walk,
)

Attributes = Iterable[tuple[bytes, bytes]]

_METRES = {b"m": 1.0, b"km": 1000.0, b"mi": 1609.34, b"ft": 0.3048}
_ESCAPE = re.compile(rb"\\(.)", re.DOTALL)
_BEFORE_WILDCARD = re.compile(rb"(?:[^*?\\]++|\\.)*+", re.DOTALL)
_INVALID_OPTION = b"Error parsing vector similarity parameters: Invalid option"


def unescaped(text: bytes) -> bytes:
    return b"".join(_ESCAPE.split(text)) if 92 in text else text


def escaped(text: bytes) -> bytes:
    """Escapes wildcards, so that `pattern_of` takes the text literally."""
    return text.replace(b"\\", rb"\\").replace(b"*", rb"\*").replace(b"?", rb"\?").replace(b"[", rb"\[")


def pattern_of(text: bytes, wildcards: bytes, fields: frozenset[bytes] | None = None) -> Pattern:
    """Builds a wildcard clause. `text` has its escapes. `wildcards` is `*` or `*?`."""
    chars = text.decode("latin-1").replace(r"\\", "\u0100")  # no byte, so each backslash left is an escape
    for plain in "[" if b"?" in wildcards else "[?":
        chars = chars.replace("\\" + plain, plain).replace(plain, "\\" + plain)
    glob = chars.replace("\u0100", r"\\").encode("latin-1")
    literal = _BEFORE_WILDCARD.match(glob)
    assert literal is not None
    return Pattern(unescaped(literal[0]), glob, fields)


def range_of(field: Field, low: bytes, high: bytes) -> NumericRange:
    """A bound that starts with `(` is excluded."""
    excludes_low, excludes_high = low[:1] == b"(", high[:1] == b"("
    lowest, highest = parse_number(low[excludes_low:]), parse_number(high[excludes_high:])
    if lowest is None:
        raise CommandError(b"Bad lower range: %b" % shown(low))
    if highest is None:
        raise CommandError(b"Bad upper range: %b" % shown(high))
    return NumericRange(field, lowest, highest, excludes_low, excludes_high)


def comparison_of(field: Field, operator: bytes, value: bytes) -> QueryNode:
    number = _number(value, field.name, -math.inf, math.inf)
    if operator[:1] == b"<":
        return NumericRange(field, -math.inf, number, excludes_high=operator == b"<")
    if operator[:1] == b">":
        return NumericRange(field, number, math.inf, excludes_low=operator == b">")
    equal = NumericRange(field, number, number)
    return equal if operator == b"==" else Not(equal)


def circle_of(field: Field, longitude: bytes, latitude: bytes, radius: bytes, unit: bytes) -> Circle:
    metres = _METRES.get(unit.lower())
    if metres is None:
        raise CommandError(b"Invalid GeoFilter unit")
    return Circle(
        field,
        _number(longitude, b"longitude", -180, 180),
        _number(latitude, b"latitude", -90, 90),
        _number(radius, b"radius") * metres,
    )


def vector_range_of(field: Field, radius: bytes, parameter: bytes) -> VectorRange:
    # An inner product's distance can be negative.
    return VectorRange(field, parameter, _number(radius, b"radius", -math.inf, math.inf))


def nearest_of(among: QueryNode, field: Field, count: bytes, parameter: bytes) -> Nearest:
    return Nearest(among, field, parameter, _integer(count, b"K", 0), b"__%b_score" % field.name)


def set_attributes(node: QueryNode, attributes: Attributes) -> None:
    for name, value in attributes:
        match name.lower():
            case b"weight":
                node.weight = _number(value, name)
            case b"slop":
                slop = _integer(value, name, -1)
                if isinstance(node, And):
                    node.slop = None if slop < 0 else slop
            case b"inorder":
                in_order = _truth(value, name)
                if isinstance(node, And):
                    node.in_order = in_order
            case b"phonetic":
                is_phonetic = _truth(value, name)
                for word in walk(node):
                    if isinstance(word, Word) and word.is_phonetic is None:
                        word.is_phonetic = is_phonetic
            case other if isinstance(node, Nearest | VectorRange):
                _set_vector_attribute(node, other, value)
            case _:
                raise CommandError(b"Invalid attribute %b" % shown(name))


def _set_vector_attribute(node: Nearest | VectorRange, name: bytes, value: bytes) -> None:
    assert node.field.vector is not None
    is_graph = node.field.vector.algorithm == b"HNSW"
    if name in (b"as", b"yield_distance_as"):
        node.distance_name = value
    elif isinstance(node, VectorRange):
        if name != b"epsilon" or not is_graph:
            raise CommandError(_INVALID_OPTION)
        node.epsilon = _number(value, name)
    elif name == b"ef_runtime" and is_graph:
        node.ef_runtime = _integer(value, name, 1)
    elif name == b"hybrid_policy" and value.upper() in (b"ADHOC_BF", b"BATCHES"):
        node.is_exact = value.upper() == b"ADHOC_BF"
    elif name == b"batch_size":  # a filter is applied during the search, so there are no batches
        _integer(value, name, 1)
    elif name == b"shard_k_ratio":  # every shard returns K, so that none of the nearest is lost
        _number(value, name, math.ulp(0), 1)
    else:
        raise CommandError(_INVALID_OPTION)


def _invalid(value: bytes, name: bytes) -> CommandError:
    return CommandError(b"Invalid value (%b) for `%b`" % (shown(value), shown(name)))


def _number(value: bytes, name: bytes, low: float = 0, high: float = 1e30) -> float:
    number = parse_number(value)
    if number is None or not low <= number <= high:
        raise _invalid(value, name)
    return number


def _integer(value: bytes, name: bytes, low: int) -> int:
    number = parse_integer(value)
    if number is None or number < low:
        raise _invalid(value, name)
    return min(number, 2**31 - 1)


def _truth(value: bytes, name: bytes) -> bool:
    if value.lower() not in (b"true", b"false", b"1", b"0"):
        raise _invalid(value, name)
    return value.lower() in (b"true", b"1")
