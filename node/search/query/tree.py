"""A parsed query. `parser.py` builds it, and `matching.py` evaluates it.

Parameters are in place, except vectors. A finished tree is never changed, since requests may share it.

Text is unescaped, and folded (`tokens.fold`) unless it is for a case-sensitive tag. `fields` names the TEXT
fields that a term may be in; None: all.
"""

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from node.search.index.schema import Field

if TYPE_CHECKING:
    from node.search.index.shapes import Geometry

DEPTH_MAX = 64


@dataclass(slots=True)
class QueryNode:
    weight: float = field(default=1.0, kw_only=True)


@dataclass(slots=True)
class Everything(QueryNode):
    pass


@dataclass(slots=True)
class Nothing(QueryNode):
    """A query of stop words, or of an unknown field in dialect 1."""


@dataclass(slots=True)
class Word(QueryNode):
    text: bytes
    fields: frozenset[bytes] | None = None
    is_verbatim: bool = False  # neither its other forms nor its synonyms match
    is_phonetic: bool | None = None  # $phonetic


@dataclass(slots=True)
class Pattern(QueryNode):
    """The terms that start with `prefix` and match `glob`, a pattern as in KEYS."""

    prefix: bytes
    glob: bytes
    fields: frozenset[bytes] | None = None


@dataclass(slots=True)
class Fuzzy(QueryNode):
    text: bytes
    distance: int
    fields: frozenset[bytes] | None = None


@dataclass(slots=True)
class Tags(QueryNode):
    """Any of the values."""

    field: Field
    values: list[bytes | Pattern]


@dataclass(slots=True)
class NumericRange(QueryNode):
    field: Field
    low: float
    high: float
    excludes_low: bool = False
    excludes_high: bool = False


@dataclass(slots=True)
class Circle(QueryNode):
    field: Field
    longitude: float
    latitude: float
    radius_m: float


@dataclass(slots=True)
class Shape(QueryNode):
    field: Field
    relation: bytes  # WITHIN, CONTAINS, INTERSECTS or DISJOINT
    geometry: Geometry


@dataclass(slots=True)
class Missing(QueryNode):
    field: Field


@dataclass(slots=True)
class VectorRange(QueryNode):
    """Matches the vectors within a radius.

    The vector is the value of `parameter`; its size is checked when the query runs.
    """

    field: Field
    parameter: bytes
    radius: float
    epsilon: float | None = None
    distance_name: bytes | None = None


@dataclass(slots=True)
class Nearest(QueryNode):
    """KNN among the matches of `among`. Only the root of a tree can be one."""

    among: QueryNode
    field: Field
    parameter: bytes
    count: int
    distance_name: bytes
    ef_runtime: int | None = None
    is_exact: bool = False  # HYBRID_POLICY ADHOC_BF


@dataclass(slots=True)
class And(QueryNode):
    """Matches what all its children match.

    An exact phrase has verbatim words, in order and without slop. None: as the query's options say.
    """

    children: list[QueryNode]
    slop: int | None = None
    in_order: bool | None = None


@dataclass(slots=True)
class Or(QueryNode):
    children: list[QueryNode]


@dataclass(slots=True)
class Not(QueryNode):
    child: QueryNode


@dataclass(slots=True)
class Optional(QueryNode):
    """Matches everything, and adds the score of its child."""

    child: QueryNode


def walk(root: QueryNode) -> list[QueryNode]:
    """Each node, and then its descendants."""
    nodes = [root]
    if type(root) is Nearest:
        nodes += walk(root.among)
    elif type(root) is And or type(root) is Or:
        for child in root.children:
            nodes += walk(child)
    elif type(root) is Not or type(root) is Optional:
        nodes += walk(root.child)
    return nodes


def distances_of(root: QueryNode) -> list[bytes]:
    """The names under which its vector clauses yield distances."""
    return [
        node.distance_name
        for node in walk(root)
        if (type(node) is Nearest or type(node) is VectorRange) and node.distance_name is not None
    ]


def fields_of(root: QueryNode, text_fields: list[bytes]) -> set[bytes]:
    """The names of the fields that it reads."""
    names: set[bytes] = set()
    for node in walk(root):
        if isinstance(node, Word | Pattern | Fuzzy):
            names.update(text_fields if node.fields is None else node.fields)
        elif isinstance(node, Tags | NumericRange | Circle | Shape | Missing | VectorRange | Nearest):
            names.add(node.field.name)
    return names
