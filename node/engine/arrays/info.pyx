# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""ARINFO: how an array is stored.

The slices, and whether they are dense, are reported as they really are. Redis also reports a slice directory
that grows by powers of two, and the capacity of slices. These figures are computed as Redis would have them
for an array with the same slices, filled one element at a time.

Source: the page of ARINFO; redis-server 8.8 for what it counts.
"""

from libc.stdint cimport uint64_t
from libc.string cimport memset, strlen

from node.engine.arrays.cells cimport Cells, cells_at, position_at
from node.engine.arrays.common cimport read_array, reply_index
from node.engine.arrays.value cimport (
    NO_INDEX, PAGE_BITS, BigArray, Slice, Walk, array_count, array_cursor, array_length, big_array, next_element, open_walk,
)
from node.engine.command cimport engine_handler
from node.engine.core.limits cimport Limits
from node.engine.lists.runs cimport Item
from node.engine.core.records cimport is_big
from node.engine.request cimport MISSING, FAILED, Key, Request
from node.engine.streams.order cimport Position, entry_at, move_on, to_first

from node.engine.arrays.commands import OF_ARRAYS, READS
from node.registry.spec import READONLY, compiled

cdef enum:
    BLOCK_BITS = 11  # log2 of the slices per block of Redis's directory
    DENSE_CAPACITY_MIN = 8
    SPARSE_CAPACITY_MIN = 4
    FIRST_BLOCKS = 4


cdef struct Shape:
    uint64_t span  # positions per slice
    uint64_t dense, sparse  # slices
    uint64_t dense_capacity, dense_count, sparse_capacity  # totals over all dense or all sparse slices
    uint64_t blocks, last  # `last`: the number of the last slice


cdef uint64_t _doubled(uint64_t capacity, uint64_t needed) noexcept nogil:
    while capacity < needed:
        capacity *= 2
    return capacity


cdef void _add_slice(Shape* shape, const Limits* limits, uint64_t number, uint64_t count, uint64_t span, bint is_dense) noexcept nogil:
    """Counts a slice whose `count` elements are spread over `span` positions."""
    if not shape.blocks or number >> BLOCK_BITS != shape.last >> BLOCK_BITS:
        shape.blocks += 1
    shape.last = number
    if is_dense:
        shape.dense += 1
        shape.dense_count += count
        shape.dense_capacity += min(_doubled(DENSE_CAPACITY_MIN, span), shape.span)
    else:
        shape.sparse += 1
        shape.sparse_capacity += min(_doubled(SPARSE_CAPACITY_MIN, count), max(<uint64_t> limits.array_sparse_max, count))


cdef uint64_t _span(const Slice* slice) noexcept nogil:
    """The number of positions from the first to the last element of a dense slice."""
    cdef char** pages = <char**> slice.memory
    cdef Cells first = cells_at(pages[0]), last = cells_at(pages[slice.pages - 1])
    return (<uint64_t> (slice.pages - 1) << PAGE_BITS) + position_at(&last, last.run.count - 1) - position_at(&first, 0) + 1


cdef void _measure_big(Shape* shape, const Limits* limits, const BigArray* big) noexcept nogil:
    cdef const Slice* slice
    cdef Position position
    shape.span = <uint64_t> 1 << big.bits
    to_first(&position)
    while position.chunk < big.slices.size:
        slice = <const Slice*> entry_at(&big.slices, &position)
        _add_slice(
            shape, limits, <uint64_t> slice.number, slice.count, _span(slice) if slice.pages else slice.count, slice.pages != 0
        )
        move_on(&big.slices, &position)


cdef void _measure_small(Shape* shape, const Limits* limits, const char* record) noexcept nogil:
    """Counts the slices that a small array would have if it were big."""
    cdef uint64_t index, first = 0, last = 0, count = 0
    cdef Walk walk
    cdef Item item
    shape.span = <uint64_t> 1 << limits.array_slice_bits
    open_walk(&walk, record, 0, NO_INDEX)
    while next_element(&walk, &index, &item):
        if count and index >> limits.array_slice_bits != last >> limits.array_slice_bits:
            _add_slice(
                shape, limits, last >> limits.array_slice_bits, count, last - first + 1, count > <uint64_t> limits.array_sparse_max
            )
            count = 0
        first, last, count = first if count else index, index, count + 1
    _add_slice(shape, limits, last >> limits.array_slice_bits, count, last - first + 1, count > <uint64_t> limits.array_sparse_max)


cdef void _reply_field(Request request, const char* name, uint64_t value) noexcept nogil:
    request.reply_bulk(name, strlen(name))
    reply_index(request, value)


cdef void _reply_mean(Request request, const char* name, uint64_t total, uint64_t count) noexcept nogil:
    request.reply_bulk(name, strlen(name))
    request.reply_double(<double> total / count if count else 0)


cdef int arinfo(Request request) noexcept nogil:
    cdef Key key
    cdef Shape shape
    cdef int found, fields
    cdef bint is_full = request.argc > 2, is_flat
    if is_full and (request.argc > 3 or not request.arg_is(2, b"full")):
        return request.reply_syntax_error()
    found = read_array(request, &key, 1)
    if found == FAILED:
        return 0
    if found == MISSING:
        return request.reply_error(b"ERR no such key")
    memset(&shape, 0, sizeof(shape))
    if is_big(key.record):
        _measure_big(&shape, &request.db.small, big_array(key.record))
    else:
        _measure_small(&shape, &request.db.small, key.record)
    is_flat = not shape.last >> BLOCK_BITS
    fields = 12 if is_full else 7
    request.reply_length(c"*" if request.version == 2 else c"%", 2 * fields if request.version == 2 else fields)
    _reply_field(request, b"count", array_count(key.record))
    _reply_field(request, b"len", array_length(key.record))
    _reply_field(request, b"next-insert-index", array_cursor(key.record) + 1 if array_cursor(key.record) + 2 else 0)
    _reply_field(request, b"slices", shape.dense + shape.sparse)
    _reply_field(request, b"directory-size", _doubled(1, shape.last + 1) if is_flat else _doubled(FIRST_BLOCKS, shape.blocks))
    _reply_field(request, b"super-dir-entries", 0 if is_flat else shape.blocks)
    _reply_field(request, b"slice-size", shape.span)
    if is_full:
        _reply_field(request, b"dense-slices", shape.dense)
        _reply_field(request, b"sparse-slices", shape.sparse)
        _reply_mean(request, b"avg-dense-size", shape.dense_capacity, shape.dense)
        _reply_mean(request, b"avg-dense-fill", shape.dense_count, shape.dense_capacity)
        _reply_mean(request, b"avg-sparse-size", shape.sparse_capacity, shape.sparse)
    return 0


compiled(
    engine_handler(arinfo), b"ARINFO", "Describes how an array is stored; FULL adds how full its slices are.",
    arity=-2, flags=READONLY, keys=READS, complexity="O(S), S: slices", **OF_ARRAYS,
)
