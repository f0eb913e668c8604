"""KNN and vector ranges on one node. Both return documents with their distances.

An HNSW graph is used only where that should be cheaper than comparing all candidates, which is exact. So a
filter that few documents pass never loses results.
"""

import math
import sys

from node.base.steps import Steps
from node.search.index.documents import View
from node.search.index.hits import Hits, hits_of
from node.search.index.schema import VectorOptions
from node.search.index.vectors import Vectors
from node.search.query import tree
from node.search.query.ordering import first_hits

_STEP_BYTES = 1 << 23
_COMPARED = 32  # about so many vectors are compared for each node that a search of the graph keeps
_KEPT_MAX = 4096  # a search of the graph is one step
_PATIENCE = 4  # times the expected steps, before a search of the graph gives up


def nearest(
    vectors: Vectors, view: View, node: tree.Nearest, vector: bytes, among: Hits | None
) -> Steps[Hits]:
    """Finds the nearest neighbours of a vector.

    `among` is renewed; None: all documents in the view's scope.
    """
    options, point = node.field.vector, vectors.point(vector)
    assert options is not None
    if among is not None:
        view.renew(among)
    kept = max(node.count, options.ef_runtime if node.ef_runtime is None else node.ef_runtime, 1)
    found = None if node.is_exact else _explore(vectors, options, view, among, point, node.count, kept)
    if found is None or len(found) < node.count:
        found = yield from _measure(vectors, view, among, point, node.count, math.inf)
    if len(found) <= node.count:
        return found
    rows = yield from first_hits(view, found, node.count, 1)
    return hits_of([row[-1] for row in rows], 0).join(found, True, False, True)


def within(
    vectors: Vectors, view: View, node: tree.VectorRange, vector: bytes, among: Hits | None
) -> Steps[Hits]:
    """Finds the vectors within a radius.

    The graph is searched ever wider, until half of what is found is beyond the radius and its epsilon.
    """
    options, point = node.field.vector, vectors.point(vector)
    assert options is not None
    reach = node.radius + abs(node.radius) * (options.epsilon if node.epsilon is None else node.epsilon)
    kept = options.ef_runtime
    while among is None and (found := _explore(vectors, options, view, None, point, kept, kept)) is not None:
        if len(found) >= 2 * len(found.up_to(reach)) + 2:
            return found.up_to(node.radius)
        kept *= 4
        yield
    return (yield from _measure(vectors, view, among, point, sys.maxsize, node.radius))


def _explore(
    vectors: Vectors,
    options: VectorOptions,
    view: View,
    among: Hits | None,
    point: bytes,
    count: int,
    kept: int,
) -> Hits | None:
    """Searches the HNSW graph; None if the graph is of no use for this query."""
    candidates = len(vectors) if among is None else len(among)
    if options.algorithm != b"HNSW" or kept > _KEPT_MAX or not candidates:
        return None
    steps = kept * max(len(vectors) / candidates, 1)
    if steps * _COMPARED >= min(candidates, len(vectors)):
        return None
    return vectors.explore(view, among, point, count, kept, int(_PATIENCE * steps) + 256)


def _measure(
    vectors: Vectors, view: View, among: Hits | None, point: bytes, count: int, radius: float
) -> Steps[Hits]:
    """Searches by brute force. The result has at least the `count` nearest within the radius."""
    size = _STEP_BYTES // max(len(point), 256)
    more = found = vectors.measure(view, among, 0, size, point, count, radius)
    for start in range(size, view.end if among is None else len(among), size):
        yield
        if len(more) >= count:
            radius = more.highest()
        more = vectors.measure(view, among, start, size, point, count, radius)
        found.extend(more)
    return found
