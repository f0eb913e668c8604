"""Points and polygons in the plane, from well-known text (WKT), and how two of them are related.

A shape includes its boundary. To compare two, the edges of each are cut wherever they meet the other's
boundary. Each piece then lies wholly inside, outside or on the other, so its middle stands for it.
"""

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise

from node.base.errors import CommandError
from node.base.steps import Steps
from node.search.arguments import parse_number

RELATIONS = (b"WITHIN", b"CONTAINS", b"INTERSECTS", b"DISJOINT")
POINTS_MAX = 1024
_BYTES_MAX = 64 * POINTS_MAX
_COORDINATE_MAX = 1e100  # products must not overflow

Point = tuple[float, float]
Edge = tuple[float, float, float, float]

_POINT = re.compile(rb"\s*POINT\s*\(([^(),]*)\)\s*", re.IGNORECASE)
_POLYGON = re.compile(rb"\s*POLYGON\s*\((\s*\([^()]*\)\s*(?:,\s*\([^()]*\)\s*)*)\)\s*", re.IGNORECASE)
_RING = re.compile(rb"\(([^()]*)\)")
_OUTSIDE, _ON, _INSIDE = range(3)


@dataclass(frozen=True, slots=True)
class Geometry:
    """A point or a polygon. The interior is to the left of each edge. A point is one edge without length."""

    edges: tuple[Edge, ...]
    box: Edge  # lowest x and y, highest x and y


def parse_geometry(wkt: bytes) -> Geometry:
    """Parses WKT. Raises CommandError."""
    if len(wkt) > _BYTES_MAX or wkt.count(b",") >= POINTS_MAX:
        raise _invalid(b"the limits are %d points and %d bytes" % (POINTS_MAX, _BYTES_MAX))
    if found := _POINT.fullmatch(wkt):
        x, y = _point(found[1])
        return Geometry(((x, y, x, y),), (x, y, x, y))
    if not (found := _POLYGON.fullmatch(wkt)):
        raise _invalid(b"expected POINT(x y) or POLYGON((x y, ...), ...)")
    edges: list[Edge] = []
    for text in _RING.findall(found[1]):
        ring = [_point(each) for each in text.split(b",")]
        (x, y), is_hole = ring[0], bool(edges)
        area = sum(_side((*one, *other), x, y) for one, other in pairwise(ring))
        if ring[0] != ring[-1] or area == 0:
            raise _invalid(b"a ring must end at its first point and enclose an area")
        if (area > 0) == is_hole:
            ring.reverse()
        edges += [(*one, *other) for one, other in pairwise(ring) if one != other]
    xs, ys = [edge[0] for edge in edges], [edge[1] for edge in edges]
    return Geometry(tuple(edges), (min(xs), min(ys), max(xs), max(ys)))


def geometries_in(text: bytes, is_json: bool) -> Iterator[Geometry]:
    """Yields the shapes of a stored value: WKT, or a JSON array of a path's matches.

    A write may have made it invalid.
    """
    matches = json.loads(text.decode("latin-1")) if is_json else [text.decode("latin-1")]
    for match in matches:
        for wkt in match if isinstance(match, list) else [match]:
            if isinstance(wkt, str):
                with suppress(CommandError):
                    yield parse_geometry(wkt.encode(errors="replace"))


def is_related(stored: Geometry, relation: bytes, given: Geometry) -> Steps[bool]:
    """Whether `stored` is WITHIN `given`, CONTAINS it, and so on. An edge is a step."""
    if relation == b"WITHIN":
        return (yield from _is_within(stored, given))
    if relation == b"CONTAINS":
        return (yield from _is_within(given, stored))
    return (yield from _intersects(stored, given)) == (relation == b"INTERSECTS")


def _invalid(why: bytes) -> CommandError:
    return CommandError(b"Invalid WKT: %b" % why)


def _point(text: bytes) -> Point:
    numbers = [parse_number(each) for each in text.split()]
    match numbers:
        case [float(x), float(y)] if max(abs(x), abs(y)) <= _COORDINATE_MAX:
            return x, y
    raise _invalid(b"a point is two finite numbers")


def _side(edge: Edge, x: float, y: float) -> float:
    """Positive to the left of the edge, and 0 on its line."""
    x1, y1, x2, y2 = edge
    return (x2 - x1) * (y - y1) - (y2 - y1) * (x - x1)


def _edges_near(shape: Geometry, edge: Edge) -> list[Edge]:
    """Returns the edges whose bounding boxes overlap that of `edge`."""
    (left, right), (low, high) = sorted(edge[::2]), sorted(edge[1::2])
    return [
        (x1, y1, x2, y2)
        for x1, y1, x2, y2 in shape.edges
        if (y1 >= low or y2 >= low) and (y1 <= high or y2 <= high)
        and (x1 >= left or x2 >= left) and (x1 <= right or x2 <= right)
    ]  # fmt: skip


def _place(x: float, y: float, shape: Geometry) -> int:
    """Counts the edges that a ray to the right crosses."""
    is_inside = False
    for edge in _edges_near(shape, (x, y, max(x, shape.box[2]), y)):
        side = _side(edge, x, y)
        if side == 0 and min(edge[::2]) <= x:
            return _ON
        if (edge[1] > y) != (edge[3] > y) and (side > 0) == (edge[3] > y):
            is_inside = not is_inside
    return _INSIDE if is_inside else _OUTSIDE


def _meets(one: Edge, other: Edge) -> bool:
    """Whether two edges intersect, given that their bounding boxes overlap."""
    return _straddles(one, other) <= 0 and _straddles(other, one) <= 0


def _straddles(line: Edge, edge: Edge) -> int:
    """Negative if the edge's ends are on both sides of the line, and 0 if one is on it."""
    start, end = _side(line, edge[0], edge[1]), _side(line, edge[2], edge[3])
    return 0 if start == 0 or end == 0 else 1 if (start > 0) == (end > 0) else -1


def _intersects(one: Geometry, other: Geometry) -> Steps[bool]:
    if any(one.box[axis] > other.box[axis + 2] or other.box[axis] > one.box[axis + 2] for axis in (0, 1)):
        return False
    for edge in _edges_near(one, other.box):
        if any(_meets(edge, near) for near in _edges_near(other, edge)):
            return True
        yield
    return _place(*one.edges[0][:2], other) != _OUTSIDE or _place(*other.edges[0][:2], one) != _OUTSIDE


def _is_within(inner: Geometry, outer: Geometry) -> Steps[bool]:
    if any(inner.box[axis] < outer.box[axis] or inner.box[axis + 2] > outer.box[axis + 2] for axis in (0, 1)):
        return False
    if len(inner.edges) == 1:
        return _place(*inner.box[:2], outer) != _OUTSIDE
    for places, excluded in ((_places(inner, outer), _OUTSIDE), (_places(outer, inner), _INSIDE)):
        for place in places:
            if place == excluded:
                return False
            yield
    return True


def _places(shape: Geometry, other: Geometry) -> Iterator[int]:
    """Where the pieces of a polygon's boundary lie. A crossing gives both _INSIDE and _OUTSIDE."""
    for edge in shape.edges:
        met = [near for near in _edges_near(other, edge) if _meets(edge, near)]
        if any(_straddles(edge, near) and _straddles(near, edge) for near in met):
            yield from (_INSIDE, _OUTSIDE)
        else:
            yield from _places_of_pieces(edge, met, other)


def _places_of_pieces(edge: Edge, met: list[Edge], other: Geometry) -> Iterator[int]:
    first, last = sorted((edge[:2], edge[2:]))
    corners = {each[:2] for each in met if _side(edge, *each[:2]) == 0 and first < each[:2] < last}
    along = [each for each in met if _side(edge, *each[:2]) == 0 == _side(edge, *each[2:])]
    for start, end in pairwise([first, *sorted(corners), last]):
        shared = [
            each for each in along if min(each[:2], each[2:]) <= start and end <= max(each[:2], each[2:])
        ]
        if not shared:
            yield _place((start[0] + end[0]) / 2, (start[1] + end[1]) / 2, other)
        elif (shared[0][:2] < shared[0][2:]) == (edge[:2] < edge[2:]):
            yield _ON
        else:
            yield _OUTSIDE  # the interiors are on opposite sides, as when a polygon fills a hole
