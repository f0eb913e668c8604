"""Cells: the strings of one part of an array, with their positions. See cells.pyx."""

from libc.stdint cimport int64_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy

from node.engine.lists.runs cimport Item, Run
from node.engine.core.numbers cimport write_integer

cdef enum:
    HEAD_BYTES = 6
    WIDTH_SHIFT = 12  # where the width code starts in the header's count field
    CELLS_BYTES_MAX = 32768
    CELLS_MAX = 256
    KEPT_MAX = 63  # bytes of an inline string; a longer one gets its own block
    SMALL_KEPT_MAX = 250  # the limit in a small array, which has only inline strings
    ITEM_BYTES_MAX = 256
    DIGITS_MAX = 20
    PLACES_MAX = 6  # of a SCALED decimal; with more, a double may print with an exponent

    # The first byte of an item that is not plain text
    SCALED = 0xF7  # up to 0xFC: a decimal with 1 to PLACES_MAX places, as a NUMBER without its point
    FAR = 0xFD  # a pointer to the text
    NUMBER = 0xFE  # a little-endian integer
    TEXT = 0xFF  # escapes a text that starts with one of these bytes


cdef const char* NO_CELLS  # empty cells: just a header of HEAD_BYTES


cdef struct Cells:
    size_t bytes  # total size
    size_t width  # bytes per position; 0: positions are consecutive from `first`
    uint64_t first
    const char* positions
    Run run


cdef struct Args:  # request arguments to be stored at consecutive positions
    const char** texts
    const size_t* sizes
    size_t count


cdef struct Draft:  # cells that are being written
    char* start
    size_t count, width, written
    unsigned char* size_to
    char* to


cdef inline Cells cells_at(const char* start) noexcept nogil:
    cdef uint16_t bytes, count, first
    cdef Cells cells
    memcpy(&bytes, start, 2)
    memcpy(&count, start + 2, 2)
    memcpy(&first, start + 4, 2)
    cells.bytes, cells.first, cells.positions = bytes, first, start + HEAD_BYTES
    cells.width = (1 << (count >> WIDTH_SHIFT)) >> 1
    cells.run.count = count & ((1 << WIDTH_SHIFT) - 1)
    cells.run.sizes = <const unsigned char*> cells.positions + cells.run.count * cells.width
    cells.run.start = <const char*> cells.run.sizes + cells.run.count
    cells.run.end = start + bytes
    return cells


cdef inline uint64_t position_at(const Cells* cells, size_t nth) noexcept nogil:
    cdef uint16_t two
    cdef uint32_t four
    cdef uint64_t eight
    if not cells.width:
        return cells.first + nth
    if cells.width == 1:
        return <unsigned char> cells.positions[nth]
    if cells.width == 2:
        memcpy(&two, cells.positions + nth * 2, 2)
        return two
    if cells.width == 4:
        memcpy(&four, cells.positions + nth * 4, 4)
        return four
    memcpy(&eight, cells.positions + nth * 8, 8)
    return eight


cdef inline size_t cells_before(const Cells* cells, uint64_t position) noexcept nogil:
    """The number of strings before position `position`."""
    cdef size_t low = 0, high = cells.run.count, middle
    if not cells.width:
        return 0 if position <= cells.first else min(position - cells.first, high)
    while low < high:
        middle = (low + high) >> 1
        if position_at(cells, middle) < position:
            low = middle + 1
        else:
            high = middle
    return low


cdef inline bint is_plain(const Item* item) noexcept nogil:
    """Whether the item's text is the string itself and needs no decoding."""
    return not item.size or <unsigned char> item.text[0] < SCALED


cdef inline bint is_number(const Item* item) noexcept nogil:
    return item.size != 0 and <unsigned char> item.text[0] == NUMBER


cdef inline bint is_scaled(const Item* item) noexcept nogil:
    return item.size != 0 and SCALED <= <unsigned char> item.text[0] < FAR


cdef inline size_t places_of(const Item* item) noexcept nogil:
    return <unsigned char> item.text[0] - SCALED + 1


cdef inline int64_t number_of(const Item* item) noexcept nogil:
    """Decodes a NUMBER or SCALED item. With the header, there are always at least eight bytes before its end."""
    cdef int64_t number
    memcpy(&number, item.text + item.size - 8, 8)
    return number >> (64 - 8 * (item.size - 1))


cdef inline void read_cell(Item* item, char* digits) noexcept nogil:
    """Decodes an item into its string. `digits` is a buffer for the digits of a number."""
    cdef const char* far
    cdef int64_t number
    if is_plain(item):
        return
    if <unsigned char> item.text[0] == NUMBER:
        number = number_of(item)
        item.text, item.size = digits, write_integer(digits, number)
    elif <unsigned char> item.text[0] == TEXT:
        item.text += 1
        item.size -= 1
    elif is_scaled(item):
        read_scaled(item, digits)
    else:
        memcpy(&far, item.text + 1, 8)
        memcpy(&item.size, far, 8)
        item.text = far + 8


cdef void read_scaled(Item* item, char* digits) noexcept nogil
cdef void begin_cells(Draft* draft, char* memory, size_t count, uint64_t first, uint64_t last) noexcept nogil
cdef void add_cells(Draft* draft, const Cells* cells, size_t start, size_t stop, int64_t moved) noexcept nogil
cdef void add_args(Draft* draft, uint64_t position, const Args* argv, size_t kept_max) noexcept nogil
cdef size_t end_cells(Draft* draft) noexcept nogil
cdef size_t splice_cells(
    const Cells* cells, uint64_t low, uint64_t high, const Args* argv, size_t kept_max, char* to
) noexcept nogil
cdef bint overwrite_cell(const Cells* cells, size_t nth, const Args* arg, size_t kept_max) noexcept nogil
cdef void read_nth(const Cells* cells, size_t nth, Item* item) noexcept nogil
cdef void free_far(const Cells* cells, size_t start, size_t stop) noexcept nogil
cdef bint defragment_far(const char* start, size_t* nth) noexcept nogil
cdef void copy_far(const char* start) noexcept nogil
cdef size_t far_bytes(const Cells* cells) noexcept nogil
