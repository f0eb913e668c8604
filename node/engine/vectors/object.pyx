# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Vector sets for Python code, which reports on them."""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport uint32_t

from node.engine.core.ranking cimport Position, entry_in, move_on
from node.engine.core.records cimport key_bytes, key_of
from node.engine.files.module_values cimport ModuleValue
from node.engine.vectors.nodes cimport Graph, attributes_of, links_in, node_at, vector_at
from node.engine.vectors.value cimport VectorSet, find_member, node_of, position_of_member, vector_set

from node.engine.core.values import show


cdef class Vectors(ModuleValue):
    """Members with a vector each."""

    @property
    def dimensions(self):
        """The dimensions of the stored vectors."""
        return vector_set(self.record).graph.dimensions

    def entries(self):
        """Yields (name, stored vector, attributes) alphabetically. The set must not change meanwhile."""
        cdef VectorSet* set = vector_set(self.record)
        cdef Position position
        cdef const char* member
        cdef const char* attributes
        cdef size_t size
        position.chunk = position.at = 0
        for _ in range(set.ranking.count):
            member = entry_in(&set.ranking, &position).record
            attributes = attributes_of(node_of(set, member), &size)
            yield (
                PyBytes_FromStringAndSize(key_of(member), key_bytes(member)),
                PyBytes_FromStringAndSize(vector_at(&set.graph, position_of_member(member)), set.graph.vector_bytes),
                PyBytes_FromStringAndSize(attributes, size),
            )
            move_on(&set.ranking, &position)

    def links(self, uint32_t position, int layer):
        """The indices of a node's neighbours in a layer."""
        cdef uint32_t count
        cdef uint32_t* links = links_in(
            &vector_set(self.record).graph, node_at(&vector_set(self.record).graph, position), layer, &count
        )
        return [links[at] for at in range(count)]

    def check(self):
        """Asserts the invariants."""
        cdef VectorSet* set = vector_set(self.record)
        cdef Graph* graph = &set.graph
        cdef uint32_t position
        levels = [node_at(graph, position).level for position in range(graph.count)]
        assert graph.count == set.table.count == set.ranking.count > 0
        assert levels[0] == graph.top == max(levels)
        for position in range(graph.count):
            member = node_at(graph, position).record
            assert position_of_member(member) == position
            assert find_member(set, key_of(member), key_bytes(member)) == member
        for layer in range(graph.top + 1):
            links = {position: self.links(position, layer) for position in range(graph.count) if levels[position] >= layer}
            for position, near in links.items():
                assert len(near) <= graph.links_max * (1 if layer else 2)
                assert position not in near
                assert len(near) == len({*near})
                assert all(position in links[other] for other in near)
            if layer == 0:
                assert _reached(links) == graph.count
        assert set.attribute_count == sum(attributes != b"" for _, _, attributes in self.entries())


def _reached(links: dict) -> int:
    """The number of nodes that a search can reach."""
    seen = {0}
    ahead = [0]
    while ahead:
        new = {*links[ahead.pop()]} - seen
        seen |= new
        ahead += new
    return len(seen)


show("vectorset", Vectors)
