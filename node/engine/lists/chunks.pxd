"""The chunks of big lists: see chunks.pyx."""

from libc.stdint cimport int32_t, int64_t, uint8_t, uint32_t

from node.engine.lists.runs cimport Item, Run
from node.engine.core.values cimport Value


cdef enum:  # the states of a chunk
    PLAIN = 0
    COMPRESSED = 1
    INCOMPRESSIBLE = 2  # plain, and not worth another try until it changes


cdef struct Chunk:  # consecutive strings of a list
    char* memory  # space for their sizes, then for their text
    int64_t number  # of its first string; a list's strings are numbered consecutively, from any base
    uint32_t capacity, start, end  # the text area's capacity, and the range in use
    uint8_t slots, first, count  # the size array's capacity, and the range in use
    uint8_t state  # in any state, `memory` has `slots + capacity` bytes


cdef struct BigList:
    Value head
    Chunk* memory  # the chunks start at index `first`
    Py_ssize_t first, size, capacity
    Py_ssize_t count  # of strings
    int64_t packed_bytes, excess_bytes  # see value.pyx for these and the next
    bint is_quick
    int32_t depth  # chunks at each end that are not compressed; 0: none is compressed


cdef struct Position:  # the position of a string
    Py_ssize_t chunk, at


cdef inline Chunk* chunks_of(const BigList* big) noexcept nogil:
    return big.memory + big.first


cdef inline Run run_in(const Chunk* chunk) noexcept nogil:
    """The strings of a chunk. Those of a compressed one are valid until any other is read or compressed."""
    cdef Run run
    cdef const char* text = chunk.memory + chunk.slots
    if chunk.state == COMPRESSED:
        return decompressed_run(chunk)
    run.sizes, run.count = <const unsigned char*> chunk.memory + chunk.first, chunk.count
    run.start, run.end = text + chunk.start, text + chunk.end
    return run


cdef Run decompressed_run(const Chunk* chunk) noexcept nogil
cdef void fit_ends(BigList* big) noexcept nogil
cdef void compress_ends(BigList* big) noexcept nogil
cdef size_t span_bytes(const BigList* big, Py_ssize_t start, Py_ssize_t stop) noexcept nogil
cdef void locate(const BigList* big, Py_ssize_t index, Position* position) noexcept nogil
cdef void push_item(BigList* big, const Item* item, bint left) noexcept nogil
cdef void push_to_new_chunk(BigList* big, const Item* item) noexcept nogil
cdef void drop_items(BigList* big, Py_ssize_t count, bint left) noexcept nogil
cdef void put_item(BigList* big, const Position* position, size_t gone, const Item* item) noexcept nogil
cdef size_t remove_equal(BigList* big, const Item* unwanted, size_t limit, bint from_end) noexcept nogil
cdef void copy_chunks(const BigList* big, BigList* other) noexcept nogil
cdef bint close_chunks(BigList* big) noexcept nogil
cdef size_t chunks_bytes(const BigList* big) noexcept nogil
