"""Arrays as values: see value.pyx."""

from libc.stdint cimport uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy

from node.engine.arrays.cells cimport Cells, Args, cells_at, position_at
from node.engine.core.limits cimport Limits
from node.engine.lists.runs cimport Item, read_before, read_text
from node.engine.core.records cimport KIND, OTHER, TYPE, big_value, is_big, value_bytes, value_of
from node.engine.request cimport Key
from node.engine.streams.ids cimport StreamId
from node.engine.streams.order cimport Order, Position
from node.engine.core.values cimport Type, Value

cdef enum:
    SMALL_ARRAY = OTHER  # kind and type of a record that holds a small array
    SMALL_CAPACITY = 4096  # maximum bytes of a small array, with wide positions
    PAGE_BITS = 6  # log2 of the positions per page


cdef extern from *:
    """
    #define SHOAL_NO_INDEX (~(uint64_t) 0)
    """
    const uint64_t NO_INDEX "SHOAL_NO_INDEX"  # not a valid index; the cursor before the first insert


cdef struct Slice:  # an entry of `Order`
    StreamId number
    char* memory  # sparse: the cells; dense: pointers to each page's cells, NULL for an empty page
    uint32_t count  # of elements
    uint16_t first, pages  # the first page and the number of pages; 0 pages: the slice is sparse


cdef struct BigArray:
    Value head
    uint64_t count  # of elements
    uint64_t cursor  # index of the last insert
    int bits  # log2 of the positions per slice
    Order slices


cdef struct Walk:  # iterates over the elements between two indices, forwards or backwards
    const BigArray* big
    const char* small  # the cells of a small array, else NULL
    uint64_t low, high  # the range still to be visited
    bint is_back, is_over
    Position slice_at  # of the current slice; only a hint, which `_seek_slice` checks
    Cells cells  # the current cells; their positions are relative to `base`
    uint64_t base
    size_t nth, left
    const char* at


cdef Type array_type


cdef inline bint is_array(const char* record) noexcept nogil:
    return record[0] & (KIND | TYPE) == SMALL_ARRAY or (is_big(record) and big_value(record).type == &array_type)


cdef inline BigArray* big_array(const char* record) noexcept nogil:
    return <BigArray*> big_value(record)


cdef inline uint64_t array_count(const char* record) noexcept nogil:
    """The number of elements."""
    return big_array(record).count if is_big(record) else cells_at(value_of(record)).run.count


cdef inline bint next_element(Walk* walk, uint64_t* index, Item* item) noexcept nogil:
    """Reads the next element and advances; False at the end. `item` is still encoded: see cells.pxd."""
    if not walk.left and not next_cells(walk):
        return False
    walk.left -= 1
    if walk.is_back:
        walk.nth -= 1
        walk.at = read_before(&walk.cells.run, walk.nth, walk.at, item)
        index[0] = walk.base + position_at(&walk.cells, walk.nth)
    else:
        walk.at = read_text(walk.cells.run.sizes[walk.nth], walk.at, item)
        index[0] = walk.base + position_at(&walk.cells, walk.nth)
        walk.nth += 1
    return True


cdef void open_walk(Walk* walk, const char* record, uint64_t start, uint64_t stop) noexcept nogil
cdef bint next_cells(Walk* walk) noexcept nogil
cdef bint find_element(const char* record, uint64_t index, Item* item) noexcept nogil
cdef uint64_t array_length(const char* record) noexcept nogil
cdef uint64_t array_cursor(const char* record) noexcept nogil
cdef void set_cursor(Key* key, uint64_t cursor) noexcept nogil
cdef void set_elements(Key* key, const Limits* limits, uint64_t index, const Args* argv, uint64_t cursor) noexcept nogil
cdef uint64_t remove_elements(Key* key, const Limits* limits, uint64_t low, uint64_t high) noexcept nogil
cdef BigArray* new_array(const Limits* limits) noexcept nogil
cdef void put_args(BigArray* big, const Limits* limits, uint64_t index, Args argv) noexcept nogil
cdef size_t small_value(const BigArray* big, int part, char* to) noexcept nogil
cdef void store_array(Key* key, BigArray* big) noexcept nogil
cdef bint check_slices(const BigArray* big) noexcept nogil
