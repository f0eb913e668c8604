# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Vector sets: each member has a vector and, optionally, attributes in JSON.

A set is always a big value: a table of its members, their alphabetical order, and the graph of their vectors.
A member's record holds the index (`position`) of its node in the graph. The node holds the attributes and points
back to the record, so only defragmentation moves a record.

Vectors can be reduced to fewer dimensions with the signs of a Hadamard matrix, as in Redis. Output i is the
product of row i and the vector, where component j is negated if i and j have an odd number of bits in common.
This is a Walsh-Hadamard transform, which is fast and needs no matrix. Files store the matrix anyway; if a
file has a different one, that one is used.

Source: Redis 8's pages of these commands.
"""

from libc.math cimport sqrtf
from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy, memset

from node.base.atomics cimport add_int64
from node.base.parallel cimport THREADS_MAX, thread_number
from node.engine.core.memory cimport Progress, allocate, free
from node.engine.core.ranking cimport (
    Entry, Position, add_entry, close_chunks, defragment_ranked, defragment_ranking, entry_in, fill, move_on, ranking_bytes,
    take_entry,
)
from node.engine.core.records cimport STRING, changed_record, free_record, key_bytes, key_of, new_record, record_bytes
from node.engine.core.table cimport (
    close_some, find, following, hash_of, insert, next_entry_to_move, open_table, record_at, table_bytes, take,
)
from node.engine.vectors.graph cimport add_node, remove_node
from node.engine.vectors.nodes cimport (
    Attributes, attributes_bytes, close_nodes, copy_graph, defragment_node, graph_bytes, open_graph, peak_at, put_attributes,
    vector_at,
)
from node.engine.vectors.search cimport Search, close_search
from node.engine.vectors.shared cimport hold_searches, resume_searches

cdef Search[THREADS_MAX] _searches  # reused for adding vectors
cdef int64_t _sets_made = 0


cdef VectorSet* new_vector_set(int form, uint32_t dimensions, uint32_t given_dimensions, uint32_t links_max) noexcept nogil:
    """An empty set with one owner. `given_dimensions` is 0 if vectors are not reduced."""
    cdef VectorSet* set = <VectorSet*> allocate(sizeof(VectorSet))
    memset(set, 0, sizeof(VectorSet))
    set.head.type, set.head.owners = &vectors_type, 1
    set.given_dimensions, set.number = given_dimensions, add_int64(&_sets_made, 1) - 1
    open_table(&set.table)
    open_graph(&set.graph, form, dimensions, links_max)
    return set


# Members


cdef char* new_member(VectorSet* set, const char* name, size_t size, uint32_t position) noexcept nogil:
    """Adds a new member and returns its record. The caller adds its node afterwards."""
    cdef char* member = new_record(name, size, STRING, <const char*> &position, POSITION_BYTES, 0, NULL)
    insert(&set.table, member, hash_of(name, size))
    add_entry(&set.ranking, member, 0)
    return member


cdef char* find_member(const VectorSet* set, const char* name, size_t size) noexcept nogil:
    """The record of a member, NULL when there is none."""
    cdef uint64_t* entry = find(&set.table, name, size, hash_of(name, size))
    return NULL if entry == NULL else record_at(entry)


cdef bint add_vector(
    VectorSet* set, const char* name, size_t size, const Point* point, float length, size_t effort
) noexcept nogil:
    """Sets a member's vector, given in the graph's form; True if the member is new. `effort` is EF."""
    cdef char* member = find_member(set, name, size)
    cdef uint32_t position = 0
    cdef Attributes* attributes = NULL
    cdef bint is_new = member == NULL, is_shared
    if is_new:
        member = new_member(set, name, size, position)
    else:
        position = position_of_member(member)
        if (
            memcmp(vector_at(&set.graph, position), point.vector, set.graph.vector_bytes) == 0
            and peak_at(&set.graph, position) == point.peak
        ):
            node_at(&set.graph, position).length = length
            return False
    is_shared = hold_searches(&set.graph)
    if not is_new:
        attributes = node_at(&set.graph, position).attributes
        node_at(&set.graph, position).attributes = NULL
        remove_node(&set.graph, position)
    position = add_node(&set.graph, &_searches[thread_number()], point, length, member, effort)
    node_at(&set.graph, position).attributes = attributes
    if is_shared:
        resume_searches(&set.graph)
    close_search(&_searches[thread_number()])
    return is_new


cdef bint remove_vector(VectorSet* set, const char* name, size_t size) noexcept nogil:
    """Removes a member; False if it does not exist."""
    cdef char* member = take(&set.table, name, size, hash_of(name, size))
    cdef bint is_shared
    if member == NULL:
        return False
    is_shared = hold_searches(&set.graph)
    take_entry(&set.ranking, member, 0)
    set.attribute_count -= node_of(set, member).attributes != NULL
    remove_node(&set.graph, position_of_member(member))
    free_record(member)
    if is_shared:
        resume_searches(&set.graph)
    return True


cdef bint set_attributes(VectorSet* set, const char* name, size_t size, const char* text, size_t text_size) noexcept nogil:
    """Sets a member's attributes; an empty text removes them. False if the member does not exist."""
    cdef const char* member = find_member(set, name, size)
    cdef Node* node
    cdef bint is_shared
    if member == NULL:
        return False
    is_shared = hold_searches(&set.graph)
    node = node_of(set, member)
    set.attribute_count += (text_size > 0) - (node.attributes != NULL)
    put_attributes(node, text, text_size)
    if is_shared:
        resume_searches(&set.graph)
    return True


# Dimension reduction


cdef void reduce(const VectorSet* set, float* vector) noexcept nogil:
    """Projects a vector from the set's `given_dimensions` to the graph's dimensions, in place."""
    cdef uint32_t given = set.given_dimensions, left = set.graph.dimensions, size = 1, at, other, half
    cdef float scale = 1 / sqrtf(given), sum
    cdef float* reduced
    while size < given:
        size *= 2
    reduced = <float*> allocate(size * sizeof(float))
    if set.matrix != NULL:
        for at in range(left):
            sum = 0
            for other in range(given):
                sum += set.matrix[<size_t> at * given + other] * vector[other]
            reduced[at] = sum
    else:
        memset(reduced, 0, size * sizeof(float))
        memcpy(reduced, vector, given * sizeof(float))
        half = 1
        while half < size:
            for at in range(size):
                if not at & half:
                    sum = reduced[at] + reduced[at + half]
                    reduced[at + half] = reduced[at] - reduced[at + half]
                    reduced[at] = sum
            half *= 2
        for at in range(left):
            reduced[at] *= scale
    memcpy(vector, reduced, left * sizeof(float))
    free(reduced)


# The type


cdef const char* _encoding(const char* record) noexcept nogil:
    return b"raw"


cdef size_t _length(const char* record) noexcept nogil:
    return vector_set(record).table.count


cdef size_t _bytes(const Value* value, size_t samples) noexcept nogil:
    """Measures up to `samples` members and extrapolates to the rest."""
    cdef const VectorSet* set = <const VectorSet*> value
    cdef size_t total = 0, seen = 0, bucket = 0, position = 0
    cdef const char* record = following(&set.table, &bucket, &position)
    while record != NULL and (seen < samples or not samples):
        total += record_bytes(record) + attributes_bytes(node_of(set, record))
        seen += 1
        record = following(&set.table, &bucket, &position)
    if seen:
        total = <size_t> (<double> total / seen * set.table.count)
    if set.matrix != NULL:
        total += <size_t> set.given_dimensions * set.graph.dimensions * sizeof(float)
    return sizeof(VectorSet) + total + table_bytes(&set.table) + ranking_bytes(&set.ranking) + graph_bytes(&set.graph)


cdef Value* _copy(const Value* value) noexcept nogil:
    cdef const VectorSet* set = <const VectorSet*> value
    cdef VectorSet* other = new_vector_set(set.graph.form, set.graph.dimensions, set.given_dimensions, set.graph.links_max)
    cdef size_t matrix_bytes = <size_t> set.given_dimensions * set.graph.dimensions * sizeof(float)
    cdef Entry* entries = <Entry*> allocate(max(set.ranking.count, 1) * sizeof(Entry))
    cdef const char* record
    cdef char* copied
    cdef Position position
    cdef Py_ssize_t rank
    if set.matrix != NULL:
        other.matrix = <float*> allocate(matrix_bytes)
        memcpy(other.matrix, set.matrix, matrix_bytes)
    other.attribute_count = set.attribute_count
    copy_graph(&set.graph, &other.graph)
    position.chunk = position.at = 0
    for rank in range(set.ranking.count):
        record = entry_in(&set.ranking, &position).record
        copied = changed_record(record, STRING, value_of(record), POSITION_BYTES)
        insert(&other.table, copied, hash_of(key_of(record), key_bytes(record)))
        node_of(other, copied).record = copied
        entries[rank].score, entries[rank].record = 0, copied
        move_on(&set.ranking, &position)
    fill(&other.ranking, entries, set.ranking.count)
    free(entries)
    return &other.head


cdef bint _free(void* value, size_t* at) noexcept nogil:
    cdef VectorSet* set = <VectorSet*> value
    if close_nodes(&set.graph) or close_chunks(&set.ranking) or close_some(&set.table, at):
        return True
    free(set.matrix)
    free(set)
    return False


cdef bint _defragment(Value* value, Progress* progress) noexcept nogil:
    """Vectors and nodes stay: their chunks are large and always full. A set that is being searched has a second owner."""
    cdef VectorSet* set = <VectorSet*> value
    cdef uint64_t* entry = next_entry_to_move(&set.table, progress)
    cdef Node* node
    if entry == NULL:
        return defragment_ranking(&set.ranking, progress)
    defragment_ranked(&set.ranking, entry, 0)
    node = node_of(set, record_at(entry))
    node.record = record_at(entry)
    defragment_node(&set.graph, node)
    return True


vectors_type.name = b"vectorset"
vectors_type.encoding = _encoding
vectors_type.length = _length
vectors_type.bytes = _bytes
vectors_type.copy = _copy
vectors_type.free = _free
vectors_type.defragment = _defragment
