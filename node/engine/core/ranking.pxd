"""A sorted index of a table's records: see ranking.pyx."""

from libc.stdint cimport uint16_t, uint64_t

from node.engine.core.memory cimport Progress


cdef struct Entry:
    double score
    char* record


cdef struct Chunk:
    Entry* memory
    uint16_t first, count, capacity  # `first`: the number of unused positions before the entries


cdef struct Ranking:  # all zeros: empty
    Chunk* chunks
    Py_ssize_t size, capacity  # of chunks
    Py_ssize_t count  # of entries


cdef struct Position:  # the position of an entry
    Py_ssize_t chunk, at


cdef inline Entry* entries_of(const Chunk* chunk) noexcept nogil:
    return chunk.memory + chunk.first


cdef inline Entry* entry_in(const Ranking* ranking, const Position* position) noexcept nogil:
    return entries_of(&ranking.chunks[position.chunk]) + position.at


cdef inline void move_on(const Ranking* ranking, Position* position) noexcept nogil:
    """Advances to the next entry."""
    position.at += 1
    if position.at == ranking.chunks[position.chunk].count:
        position.chunk += 1
        position.at = 0


cdef inline void move_back(const Ranking* ranking, Position* position) noexcept nogil:
    """Steps back to the previous entry. Before the first entry, `position` is invalid."""
    if position.at == 0:
        position.chunk -= 1
        position.at = ranking.chunks[position.chunk].count if position.chunk >= 0 else 0
    position.at -= 1


cdef void add_entry(Ranking* ranking, char* record, double score) noexcept nogil
cdef void take_entry(Ranking* ranking, const char* record, double score) noexcept nogil
cdef Entry* entry_of(const Ranking* ranking, const char* record, double score) noexcept nogil
cdef void take_entries(Ranking* ranking, Py_ssize_t start, Py_ssize_t stop) noexcept nogil
cdef Py_ssize_t rank_of(const Ranking* ranking, double score, const char* member, size_t size) noexcept nogil
cdef void locate(const Ranking* ranking, Py_ssize_t rank, Position* position) noexcept nogil
cdef void fill(Ranking* ranking, const Entry* entries, Py_ssize_t count) noexcept nogil
cdef void sort_entries(Entry* entries, Py_ssize_t count) noexcept nogil
cdef bint close_chunks(Ranking* ranking) noexcept nogil
cdef size_t ranking_bytes(const Ranking* ranking) noexcept nogil
cdef bint defragment_ranking(Ranking* ranking, Progress* progress) noexcept nogil
cdef void defragment_ranked(Ranking* ranking, uint64_t* entry, double score) noexcept nogil
