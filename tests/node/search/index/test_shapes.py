import random
from itertools import product

import pytest

from node.base.errors import CommandError
from node.base.steps import at_once
from node.search.index.shapes import POINTS_MAX, RELATIONS, is_related, parse_geometry

FRAME = "POLYGON((0 0,9 0,9 9,0 9,0 0),(3 3,6 3,6 6,3 6,3 3))"
NOTCHED = "POLYGON((0 0,8 0,8 8,4 2,0 8,0 0))"


def relations(stored: str, given: str) -> set[str]:
    one, other = parse_geometry(stored.encode()), parse_geometry(given.encode())
    return {each.decode() for each in RELATIONS if at_once(is_related(one, each, other))}


@pytest.mark.parametrize(
    ("stored", "given", "expected"),
    [
        ("POINT(1 1)", "point ( 1 1.0 )", "WITHIN CONTAINS INTERSECTS"),
        ("POINT(1 3)", FRAME, "WITHIN INTERSECTS"),
        ("POINT(3 4)", FRAME, "WITHIN INTERSECTS"),
        ("POINT(4 4)", FRAME, "DISJOINT"),
        ("POINT(1 2)", NOTCHED, "WITHIN INTERSECTS"),
        ("POINT(4 8)", NOTCHED, "DISJOINT"),
        (FRAME, FRAME, "WITHIN CONTAINS INTERSECTS"),
        ("POLYGON((3 3,6 3,6 6,3 6,3 3))", FRAME, "INTERSECTS"),
        ("POLYGON((0 8,8 8,4 2,0 8))", NOTCHED, "INTERSECTS"),
        ("POLYGON((0 0,8 0,4 2,0 0))", NOTCHED, "WITHIN INTERSECTS"),
        ("POLYGON((1 5,7 5,4 1,1 5))", NOTCHED, "INTERSECTS"),
    ],
)
def test_relations(stored: str, given: str, expected: str) -> None:
    assert relations(stored, given) == set(expected.split())


def random_frame(rng: random.Random) -> tuple[str, set[tuple[int, int]]]:
    """A rectangle, often with a hole, and its points on a grid that is twice as fine as its corners."""

    def ring(left: int, right: int, low: int, high: int) -> str:
        corners = [(left, low), (right, low), (right, high), (left, high), (left, low)]
        return "(" + ",".join(f"{x + y} {y}" for x, y in corners[:: rng.choice([1, -1])]) + ")"  # sheared

    left, right, low, high = (each for _ in "xy" for each in sorted(rng.sample(range(0, 12, 2), 2)))
    rings, points = [ring(left, right, low, high)], set(product(range(left, right + 1), range(low, high + 1)))
    if min(right - left, high - low) > 4:
        rings.append(ring(left + 2, right - 2, low + 2, high - 2))
        points -= set(product(range(left + 3, right - 2), range(low + 3, high - 2)))
    return f"POLYGON({','.join(rings)})", points


def test_relations_equal_those_of_sets_of_points() -> None:
    rng = random.Random(1)
    for _ in range(1000):
        (one, ones), (other, others) = random_frame(rng), random_frame(rng)
        holds = {"WITHIN": ones <= others, "CONTAINS": ones >= others, "INTERSECTS": ones & others}
        assert relations(one, other) == ({name for name in holds if holds[name]} or {"DISJOINT"}), (
            one,
            other,
        )


@pytest.mark.parametrize(
    "wkt",
    [
        b"",
        b"POINT(1)",
        b"POINT(1 inf)",
        b"LINESTRING(0 0,1 1)",
        b"POLYGON(())",
        b"POLYGON((0 0,1 0,1 1))",
        b"POLYGON((0 0,1 1,2 2,0 0))",
        pytest.param(b"POLYGON((0 0,1 0," + b"1 1," * POINTS_MAX + b"0 0))", id="too many points"),
    ],
)
def test_invalid_text_is_refused(wkt: bytes) -> None:
    with pytest.raises(CommandError, match="Invalid WKT"):
        parse_geometry(wkt)
