# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Arrays: strings at indices up to 2^64 - 2, with gaps of any length.

A small array is inline in its record: its cells (cells.pyx), then the cursor (the index of the last insert)
in as few bytes as it needs.

A big array is an ordered set of slices, each covering `array-slice-size` positions. A slice with up to
`array-sparse-kmax` elements is sparse: one block of cells with their positions. A slice with more is dense:
one page per 64 positions, from its first non-empty page to its last. It becomes sparse again when only
`array-sparse-kmin` elements are left. So lookup is direct where elements are close together, an isolated
element costs no more than its slice's entry, and no cost depends on the magnitude of an index.

Source: the pages of the array commands; redis.conf of Redis 8.8 for the directives.
"""

from libc.stdint cimport int64_t
from libc.string cimport memset

from node.engine.arrays.cells cimport (
    CELLS_BYTES_MAX, DIGITS_MAX, HEAD_BYTES, KEPT_MAX, NO_CELLS, SMALL_KEPT_MAX, Draft, add_args, add_cells, begin_cells,
    cells_before, copy_far, defragment_far, end_cells, far_bytes, free_far, overwrite_cell, read_cell, read_nth, splice_cells,
)
from node.engine.lists.runs cimport text_at
from node.engine.core.bounds cimport bounded
from node.engine.core.memory cimport Progress, allocate, block_bytes, defragmented_block, free, give_block, take_block
from node.engine.core.records cimport VALUE, changed_record
from node.engine.streams.order cimport (
    Position, add_to, close_order, copy_order, defragment_order, entry_at, entry_to_move, last_entry, look_up, move_back,
    move_on, open_order, order_bytes, seek, take_from, to_first,
)
from node.engine.core.table cimport replace
from node.engine.core.values cimport register_type, release

cdef enum:
    PAGE_POSITIONS = 1 << PAGE_BITS
    CURSOR_BYTES_MAX = 8
    SMALL_ELEMENTS_MAX = 128
    SMALL_BYTES_MAX = 1024
    CLOSED_ELEMENTS = 1000  # elements freed per step, rounded up to whole slices
    CAPACITY_STEP = 64  # blocks for cells are multiples of this many bytes; smaller ones have their exact size
    CHUNK_BITS = 8  # log2 of the slices in a full chunk of an `Order`


# Small arrays


cdef inline size_t _write_cursor(char* to, uint64_t cursor) noexcept nogil:
    """Returns how many bytes it takes."""
    cdef size_t size = 1 if cursor <= 0xFF else 2 if cursor <= 0xFFFF else 4 if cursor <= 0xFFFFFFFFu else 8
    if cursor == NO_INDEX:
        return 0
    memcpy(to, &cursor, CURSOR_BYTES_MAX)
    return size


cdef uint64_t array_cursor(const char* record) noexcept nogil:
    """The index of the last insert; NO_INDEX if there was none."""
    cdef uint64_t cursor = 0
    cdef size_t cells, size
    if is_big(record):
        return big_array(record).cursor
    cells = cells_at(value_of(record)).bytes
    size = value_bytes(record) - cells
    if not size:
        return NO_INDEX
    memcpy(&cursor, value_of(record) + cells, size)
    return cursor


cdef void _store(Key* key, int kind, const void* value, size_t size) noexcept nogil:
    """Replaces the key's value with a new representation of the array."""
    cdef char* record = changed_record(key.record, kind, <const char*> value, size)
    replace(key.entry, record)
    key.record = record


cdef void _store_small(Key* key, char* value, size_t size, uint64_t cursor) noexcept nogil:
    """Stores the cells in `value` as the key's array (size 0: empty). `value` needs space for the cursor."""
    _store(key, SMALL_ARRAY, value, _end_small(value, size, cursor))


cdef inline size_t _end_small(char* value, size_t size, uint64_t cursor) noexcept nogil:
    """Appends the cursor to the cells (size 0: empty); returns the small array's size in bytes."""
    if not size:
        size = HEAD_BYTES
        memcpy(value, NO_CELLS, HEAD_BYTES)
    return size + _write_cursor(value + size, cursor)


cdef bint _set_small(Key* key, uint64_t index, const Args* argv, uint64_t cursor) noexcept nogil:
    """`set_elements` for a small array; False if the array must become big first."""
    cdef char[SMALL_CAPACITY] value
    cdef Cells cells = cells_at(value_of(key.record))
    cdef size_t nth, size = cells.bytes
    if cells.run.count + argv.count > SMALL_ELEMENTS_MAX:
        return False
    for nth in range(argv.count):
        if argv.sizes[nth] > SMALL_KEPT_MAX:
            return False
        size += argv.sizes[nth]
    if size > SMALL_BYTES_MAX:
        return False
    if argv.count == 1 and cursor == array_cursor(key.record):
        nth = cells_before(&cells, index)
        if nth < cells.run.count and position_at(&cells, nth) == index and overwrite_cell(&cells, nth, argv, SMALL_KEPT_MAX):
            return True
    size = splice_cells(&cells, index, index + argv.count - 1, argv, SMALL_KEPT_MAX, value)
    _store_small(key, value, size, cursor)
    return True


cdef void _make_big(Key* key, const Limits* limits) noexcept nogil:
    cdef BigArray* big = new_array(limits)
    cdef char[DIGITS_MAX] digits
    cdef uint64_t index
    cdef Walk walk
    cdef Item item
    cdef Args arg
    big.cursor = array_cursor(key.record)
    arg.texts, arg.sizes, arg.count = &item.text, &item.size, 1
    open_walk(&walk, key.record, 0, NO_INDEX)
    while next_element(&walk, &index, &item):
        read_cell(&item, digits)
        put_args(big, limits, index, arg)
    _store(key, VALUE, &big, sizeof(big))


cdef void store_array(Key* key, BigArray* big) noexcept nogil:
    """Stores `big` as the key's array and takes ownership of it. Converts it to a small array if it fits."""
    cdef char[SMALL_CAPACITY] value
    cdef size_t size = small_value(big, 1, value)
    if size:
        release(&big.head)
        _store(key, SMALL_ARRAY, value, size)
    else:
        _store(key, VALUE, &big, sizeof(big))


cdef size_t small_value(const BigArray* big, int part, char* to) noexcept nogil:
    """Writes `big` to `to` as a small array and returns its size in bytes.

    Returns 0 if the array exceeds 1/`part` of the limits for small arrays.
    """
    cdef char[DIGITS_MAX] digits
    cdef uint64_t index = 0, first = 0, count = 0
    cdef size_t size = 0
    cdef Walk walk
    cdef Item item
    cdef Args arg
    cdef Draft draft
    if not big.count:
        return _end_small(to, 0, big.cursor)
    if big.count > <size_t> (SMALL_ELEMENTS_MAX // part):
        return 0
    _open_big(&walk, big, 0, NO_INDEX)
    while next_element(&walk, &index, &item):
        read_cell(&item, digits)
        if not count:
            first = index
        count += 1
        size += item.size
        if item.size > SMALL_KEPT_MAX or size > <size_t> (SMALL_BYTES_MAX // part):
            return 0
    arg.texts, arg.sizes, arg.count = &item.text, &item.size, 1
    begin_cells(&draft, to, count, first, index)
    _open_big(&walk, big, 0, NO_INDEX)
    while next_element(&walk, &index, &item):
        read_cell(&item, digits)
        add_args(&draft, index, &arg, SMALL_KEPT_MAX)
    return _end_small(to, end_cells(&draft), big.cursor)


# Pages and sparse slices: cells in blocks of their own


cdef inline Cells _cells_in(const char* memory) noexcept nogil:
    return cells_at(NO_CELLS if memory == NULL else memory)


cdef inline size_t _capacity_for(size_t bytes) noexcept nogil:
    """The capacity for cells of this size, rounded up so that few changes need a new block."""
    return bytes if bytes <= CAPACITY_STEP else (bytes + CAPACITY_STEP - 1) & ~<size_t> (CAPACITY_STEP - 1)


cdef inline void _give_cells(char* memory) noexcept nogil:
    give_block(memory, _capacity_for(cells_at(memory).bytes))


cdef void _put_cells(char** memory, const char* cells, size_t size) noexcept nogil:
    """Replaces the cells at `memory` with `size` bytes of new cells; size 0 frees them."""
    cdef size_t old = 0 if memory[0] == NULL else cells_at(memory[0]).bytes
    if block_bytes(_capacity_for(old)) != block_bytes(_capacity_for(size)):
        if old:
            _give_cells(memory[0])
        memory[0] = take_block(_capacity_for(size)) if size else NULL
    if size:
        memcpy(bounded(memory[0], _capacity_for(size)), cells, size)


cdef size_t _set_cells(char** memory, uint64_t position, const Args* argv) noexcept nogil:
    """Stores `argv` in the cells from position `position` on; returns how many positions were empty."""
    cdef char[CELLS_BYTES_MAX] changed
    cdef Cells cells = _cells_in(memory[0])
    cdef size_t start = cells_before(&cells, position), stop = cells_before(&cells, position + argv.count)
    if argv.count == 1 and start < stop and overwrite_cell(&cells, start, argv, KEPT_MAX):
        return 0
    free_far(&cells, start, stop)
    _put_cells(memory, changed, splice_cells(&cells, position, position + argv.count - 1, argv, KEPT_MAX, changed))
    return argv.count - (stop - start)


cdef size_t _cut_cells(char** memory, uint64_t low, uint64_t high) noexcept nogil:
    """Removes the strings between two positions; returns how many."""
    cdef char[CELLS_BYTES_MAX] changed
    cdef Cells cells = _cells_in(memory[0])
    cdef size_t start = cells_before(&cells, low), stop = cells_before(&cells, high + 1)
    cdef Args none
    if start == stop:
        return 0
    none.count = 0
    free_far(&cells, start, stop)
    _put_cells(memory, changed, splice_cells(&cells, low, high, &none, KEPT_MAX, changed))
    return stop - start


# Dense slices


cdef inline char** _pages(const Slice* slice) noexcept nogil:
    return <char**> slice.memory


cdef void _set_window(Slice* slice, uint64_t first, uint64_t last) noexcept nogil:
    """Resizes a dense slice to cover pages `first` to `last`. Pages that it drops must be empty."""
    cdef size_t count = last - first + 1, page
    cdef char** pages
    if slice.pages == count and slice.first == first:
        return
    pages = <char**> take_block(count * sizeof(char*))
    memset(pages, 0, count * sizeof(char*))
    for page in range(max(first, <uint64_t> slice.first), min(last + 1, <uint64_t> slice.first + slice.pages)):
        pages[page - first] = _pages(slice)[page - slice.first]
    if slice.pages:
        give_block(slice.memory, slice.pages * sizeof(char*))
    slice.memory, slice.first, slice.pages = <char*> pages, <uint16_t> first, <uint16_t> count


cdef void _make_dense(Slice* slice, uint64_t first, uint64_t last) noexcept nogil:
    """Converts a sparse slice to pages, including pages `first` to `last`, which are about to be filled."""
    cdef char[CELLS_BYTES_MAX] page_cells
    cdef char* old = slice.memory
    cdef Cells cells = _cells_in(old)
    cdef size_t start = 0, stop
    cdef uint64_t page
    cdef Draft draft
    if cells.run.count:
        first = min(first, position_at(&cells, 0) >> PAGE_BITS)
        last = max(last, position_at(&cells, cells.run.count - 1) >> PAGE_BITS)
    _set_window(slice, first, last)
    while start < cells.run.count:
        page = position_at(&cells, start) >> PAGE_BITS
        stop = cells_before(&cells, (page + 1) << PAGE_BITS)
        begin_cells(
            &draft, page_cells, stop - start, position_at(&cells, start) & (PAGE_POSITIONS - 1),
            position_at(&cells, stop - 1) & (PAGE_POSITIONS - 1)
        )
        add_cells(&draft, &cells, start, stop, -<int64_t> (page << PAGE_BITS))
        _put_cells(&_pages(slice)[page - first], page_cells, end_cells(&draft))
        start = stop
    if old != NULL:
        _give_cells(old)


cdef void _make_sparse(Slice* slice) noexcept nogil:
    """Converts a dense slice with few elements to a sparse one."""
    cdef char[CELLS_BYTES_MAX] gathered
    cdef char** pages = _pages(slice)
    cdef Cells first = cells_at(pages[0]), cells = cells_at(pages[slice.pages - 1])
    cdef uint64_t base = <uint64_t> slice.first << PAGE_BITS
    cdef size_t page
    cdef Draft draft
    begin_cells(
        &draft, gathered, slice.count, base + position_at(&first, 0),
        base + ((slice.pages - 1) << PAGE_BITS) + position_at(&cells, cells.run.count - 1)
    )
    for page in range(slice.pages):
        if pages[page] != NULL:
            cells = cells_at(pages[page])
            add_cells(&draft, &cells, 0, cells.run.count, base + (page << PAGE_BITS))
            _give_cells(pages[page])
    give_block(slice.memory, slice.pages * sizeof(char*))
    slice.memory, slice.first, slice.pages = NULL, 0, 0
    _put_cells(&slice.memory, gathered, end_cells(&draft))


# Slices


cdef inline Slice* _slice_at(const BigArray* big, uint64_t number) noexcept nogil:
    """Looks up a slice by number; NULL if missing. Indexes directly if there are no gaps before it."""
    cdef uint64_t chunk = number >> CHUNK_BITS
    cdef Position position
    cdef Slice* slice
    if chunk < big.slices.size:
        position.chunk, position.at = <uint32_t> chunk, number & ((1 << CHUNK_BITS) - 1)
        if position.at < big.slices.chunks[position.chunk].count:
            slice = <Slice*> entry_at(&big.slices, &position)
            if slice.number == number:
                return slice
    return <Slice*> look_up(&big.slices, number)


cdef void _set_in_slice(BigArray* big, Slice* slice, const Limits* limits, uint64_t position, Args argv) noexcept nogil:
    """Stores `argv` in a slice from position `position` on. All of them must fit in the slice."""
    cdef Cells cells
    cdef uint64_t last = (position + argv.count - 1) >> PAGE_BITS, first = position >> PAGE_BITS
    cdef size_t left = argv.count, new = 0
    if not slice.pages:
        cells = _cells_in(slice.memory)
        new = argv.count - (cells_before(&cells, position + argv.count) - cells_before(&cells, position))
        if slice.count + new <= <size_t> limits.array_sparse_max:
            _set_cells(&slice.memory, position, &argv)
            left = 0
        else:
            new = 0
            _make_dense(slice, first, last)
    elif first < slice.first or last >= <uint64_t> slice.first + slice.pages:
        _set_window(slice, min(first, <uint64_t> slice.first), max(last, <uint64_t> slice.first + slice.pages - 1))
    while left:
        argv.count = min(left, PAGE_POSITIONS - (position & (PAGE_POSITIONS - 1)))
        new += _set_cells(&_pages(slice)[(position >> PAGE_BITS) - slice.first], position & (PAGE_POSITIONS - 1), &argv)
        left -= argv.count
        position += argv.count
        argv.texts += argv.count
        argv.sizes += argv.count
    slice.count += <uint32_t> new
    big.count += new


cdef void put_args(BigArray* big, const Limits* limits, uint64_t index, Args argv) noexcept nogil:
    """Stores `argv` in a big array from `index` on."""
    cdef uint64_t span = <uint64_t> 1 << big.bits
    cdef size_t left = argv.count
    cdef Slice* slice
    while left:
        argv.count = min(left, span - (index & (span - 1)))
        slice = _slice_at(big, index >> big.bits)
        if slice == NULL:
            slice = <Slice*> add_to(&big.slices, index >> big.bits)
            slice.memory, slice.count, slice.first, slice.pages = NULL, 0, 0, 0
        _set_in_slice(big, slice, limits, index & (span - 1), argv)
        left -= argv.count
        index += argv.count
        argv.texts += argv.count
        argv.sizes += argv.count


cdef size_t _cut_slice(Slice* slice, const Limits* limits, uint64_t low, uint64_t high) noexcept nogil:
    """Removes a slice's elements between two positions, then shrinks or converts it; returns how many."""
    cdef size_t removed = 0
    cdef uint64_t page, base, first = slice.first, last = first + slice.pages - 1
    if not slice.pages:
        removed = _cut_cells(&slice.memory, low, high)
        slice.count -= <uint32_t> removed
        return removed
    for page in range(max(first, low >> PAGE_BITS), min(last, high >> PAGE_BITS) + 1):
        if _pages(slice)[page - first] != NULL:
            base = page << PAGE_BITS
            removed += _cut_cells(&_pages(slice)[page - first], max(low, base) - base, min(high - base, <uint64_t> PAGE_POSITIONS - 1))
    slice.count -= <uint32_t> removed
    if not slice.count:
        give_block(slice.memory, slice.pages * sizeof(char*))
        return removed
    while _pages(slice)[first - slice.first] == NULL:
        first += 1
    while _pages(slice)[last - slice.first] == NULL:
        last -= 1
    _set_window(slice, first, last)
    if slice.count <= min(limits.array_sparse_min, limits.array_sparse_max):
        _make_sparse(slice)
    return removed


cdef bint check_slices(const BigArray* big) noexcept nogil:
    """Whether each slice's count is correct and its first and last pages are not empty."""
    cdef uint64_t total = 0
    cdef size_t count, page
    cdef Slice* slice
    cdef Position position
    to_first(&position)
    while position.chunk < big.slices.size:
        slice = <Slice*> entry_at(&big.slices, &position)
        if slice.pages:
            count = 0
            for page in range(slice.pages):
                count += _cells_in(_pages(slice)[page]).run.count
            if _pages(slice)[0] == NULL or _pages(slice)[slice.pages - 1] == NULL:
                return False
        else:
            count = _cells_in(slice.memory).run.count
        if not count or count != slice.count:
            return False
        total += count
        move_on(&big.slices, &position)
    return total == big.count


# Any array


cdef void set_elements(Key* key, const Limits* limits, uint64_t index, const Args* argv, uint64_t cursor) noexcept nogil:
    """Stores `argv` from `index` on and sets the array's cursor to `cursor`."""
    if not is_big(key.record):
        if _set_small(key, index, argv, cursor):
            return
        _make_big(key, limits)
    big_array(key.record).cursor = cursor
    put_args(big_array(key.record), limits, index, argv[0])


cdef void set_cursor(Key* key, uint64_t cursor) noexcept nogil:
    """Sets the cursor: the next insert goes after this index, or to index 0 for NO_INDEX."""
    cdef char[SMALL_CAPACITY] value
    cdef size_t size
    if is_big(key.record):
        big_array(key.record).cursor = cursor
    else:
        size = cells_at(value_of(key.record)).bytes
        memcpy(value, value_of(key.record), size)
        _store_small(key, value, size, cursor)


cdef uint64_t remove_elements(Key* key, const Limits* limits, uint64_t low, uint64_t high) noexcept nogil:
    """Removes the elements between two indices; returns how many. The caller must delete an empty array."""
    cdef char[SMALL_CAPACITY] value
    cdef BigArray* big
    cdef Cells cells
    cdef Slice* slice
    cdef Position position
    cdef Args none
    cdef uint64_t removed = 0, number, first
    cdef size_t size
    if not is_big(key.record):
        cells = cells_at(value_of(key.record))
        removed = cells_before(&cells, high + 1) - cells_before(&cells, low)
        if removed:
            none.count = 0
            size = splice_cells(&cells, low, high, &none, SMALL_KEPT_MAX, value)
            _store_small(key, value, size, array_cursor(key.record))
        return removed
    big = big_array(key.record)
    number = low >> big.bits
    while True:
        seek(&big.slices, number, &position)
        slice = <Slice*> entry_at(&big.slices, &position)
        if slice == NULL or slice.number > high >> big.bits:
            break
        number = <uint64_t> slice.number
        first = number << big.bits
        removed += _cut_slice(
            slice, limits, max(low, first) - first, min(high - first, (<uint64_t> 1 << big.bits) - 1)
        )
        if not slice.count:
            take_from(&big.slices, number)
        number += 1
    big.count -= removed
    size = small_value(big, 2, value) if removed else 0
    if size:
        _store(key, SMALL_ARRAY, value, size)
    return removed


cdef bint find_element(const char* record, uint64_t index, Item* item) noexcept nogil:
    """Looks up the encoded item at `index`; False if there is none."""
    cdef const char* memory
    cdef BigArray* big
    cdef Slice* slice
    cdef Cells cells
    cdef size_t nth
    if not is_big(record):
        memory = value_of(record)
    else:
        big = big_array(record)
        slice = _slice_at(big, index >> big.bits)
        if slice == NULL:
            return False
        index &= (<uint64_t> 1 << big.bits) - 1
        memory = slice.memory
        if slice.pages:
            if index >> PAGE_BITS < slice.first or index >> PAGE_BITS >= <uint64_t> slice.first + slice.pages:
                return False
            memory = _pages(slice)[(index >> PAGE_BITS) - slice.first]
            index &= PAGE_POSITIONS - 1
    if memory == NULL:
        return False
    cells = cells_at(memory)
    nth = cells_before(&cells, index)
    if nth == cells.run.count or position_at(&cells, nth) != index:
        return False
    read_nth(&cells, nth, item)
    return True


cdef uint64_t array_length(const char* record) noexcept nogil:
    """The highest used index plus one. The array must not be empty."""
    cdef const char* memory
    cdef Slice* slice
    cdef Cells cells
    cdef uint64_t base = 0
    if not is_big(record):
        memory = value_of(record)
    else:
        slice = <Slice*> last_entry(&big_array(record).slices)
        memory, base = slice.memory, <uint64_t> slice.number << big_array(record).bits
        if slice.pages:
            memory = _pages(slice)[slice.pages - 1]
            base += <uint64_t> (slice.first + slice.pages - 1) << PAGE_BITS
    cells = cells_at(memory)
    return base + position_at(&cells, cells.run.count - 1) + 1


# Walks


cdef void open_walk(Walk* walk, const char* record, uint64_t start, uint64_t stop) noexcept nogil:
    """Starts a walk from `start` to `stop`, both included; backwards if `start` is greater."""
    _open_big(walk, big_array(record) if is_big(record) else NULL, start, stop)
    walk.small = value_of(record)


cdef void _open_big(Walk* walk, const BigArray* big, uint64_t start, uint64_t stop) noexcept nogil:
    walk.big, walk.left, walk.is_over = big, 0, False
    walk.is_back = start > stop
    to_first(&walk.slice_at)
    walk.low, walk.high = min(start, stop), max(start, stop)


cdef inline void _seek_slice(const Order* slices, uint64_t number, Position* position) noexcept nogil:
    """Like `seek`, but needs no search if `position` is at the slice with this number or the one before."""
    cdef uint64_t current
    if position.chunk < slices.size and position.at < slices.chunks[position.chunk].count:
        current = <uint64_t> (<Slice*> entry_at(slices, position)).number
        if current == number:
            return
        if current + 1 == number:
            move_on(slices, position)
            return
    seek(slices, number, position)


cdef inline const char* _cells_from(
    const BigArray* big, Position* position, uint64_t index, uint64_t* base, uint64_t* end
) noexcept nogil:
    """The first cells that may hold an element at or after `index`. They cover indices `base` to `end`."""
    cdef uint64_t first, page
    cdef Slice* slice
    _seek_slice(&big.slices, index >> big.bits, position)
    while True:
        slice = <Slice*> entry_at(&big.slices, position)
        if slice == NULL:
            return NULL
        first = <uint64_t> slice.number << big.bits
        if not slice.pages:
            base[0], end[0] = first, first + (<uint64_t> 1 << big.bits) - 1
            return slice.memory
        page = max((max(index, first) - first) >> PAGE_BITS, <uint64_t> slice.first)
        while page < <uint64_t> slice.first + slice.pages:
            if _pages(slice)[page - slice.first] != NULL:
                base[0] = first + (page << PAGE_BITS)
                end[0] = base[0] + PAGE_POSITIONS - 1
                return _pages(slice)[page - slice.first]
            page += 1
        move_on(&big.slices, position)


cdef inline const char* _cells_up_to(
    const BigArray* big, Position* position, uint64_t index, uint64_t* base, uint64_t* end
) noexcept nogil:
    """The last cells that may hold an element at or before `index`. They cover indices `base` to `end`."""
    cdef uint64_t first, page
    cdef Slice* slice
    _seek_slice(&big.slices, index >> big.bits, position)
    slice = <Slice*> entry_at(&big.slices, position)
    if (slice == NULL or slice.number > index >> big.bits) and not move_back(&big.slices, position):
        return NULL
    while True:
        slice = <Slice*> entry_at(&big.slices, position)
        first = <uint64_t> slice.number << big.bits
        if not slice.pages:
            base[0], end[0] = first, first + (<uint64_t> 1 << big.bits) - 1
            return slice.memory
        page = min((index - first) >> PAGE_BITS, <uint64_t> slice.first + slice.pages - 1)
        while page >= slice.first:
            if _pages(slice)[page - slice.first] != NULL:
                base[0] = first + (page << PAGE_BITS)
                end[0] = base[0] + PAGE_POSITIONS - 1
                return _pages(slice)[page - slice.first]
            if not page:
                break
            page -= 1
        if not move_back(&big.slices, position):
            return NULL


cdef bint next_cells(Walk* walk) noexcept nogil:
    """Moves a walk to the next cells that have elements between its bounds; False when there are none."""
    cdef const char* memory
    cdef uint64_t end
    cdef size_t start, stop
    while not walk.is_over:
        if walk.big == NULL:
            memory, walk.base, end = walk.small, 0, NO_INDEX
        elif walk.is_back:
            memory = _cells_up_to(walk.big, &walk.slice_at, walk.high, &walk.base, &end)
        else:
            memory = _cells_from(walk.big, &walk.slice_at, walk.low, &walk.base, &end)
        if memory == NULL or walk.base > walk.high or end < walk.low:
            break
        walk.cells = cells_at(memory)
        start = cells_before(&walk.cells, walk.low - walk.base) if walk.low > walk.base else 0
        stop = cells_before(&walk.cells, walk.high - walk.base + 1) if walk.high < end else walk.cells.run.count
        if walk.is_back:
            walk.is_over = walk.base <= walk.low
            walk.high = walk.base - 1
        else:
            walk.is_over = end >= walk.high
            walk.low = end + 1
        if start < stop:
            walk.left, walk.nth = stop - start, stop if walk.is_back else start
            if walk.nth == walk.cells.run.count:
                walk.at = walk.cells.run.end
            else:
                walk.at = text_at(&walk.cells.run, walk.nth) if walk.nth else walk.cells.run.start
            return True
    walk.is_over = True
    return False


# The type


cdef BigArray* new_array(const Limits* limits) noexcept nogil:
    """An empty big array with one owner."""
    cdef BigArray* big = <BigArray*> allocate(sizeof(BigArray))
    big.head.type, big.head.owners = &array_type, 1
    big.count, big.cursor, big.bits = 0, NO_INDEX, <int> limits.array_slice_bits
    open_order(&big.slices, sizeof(Slice))
    return big


cdef const char* _encoding(const char* _) noexcept nogil:
    return b"sliced-array"


cdef size_t _length(const char* record) noexcept nogil:
    return array_count(record)


cdef size_t _cells_bytes(const char* memory) noexcept nogil:
    cdef Cells cells = _cells_in(memory)
    return 0 if memory == NULL else block_bytes(_capacity_for(cells.bytes)) + far_bytes(&cells)


cdef size_t _bytes(const Value* value, size_t samples) noexcept nogil:
    cdef const BigArray* big = <const BigArray*> value
    cdef size_t total = 0, seen = 0, page
    cdef Slice* slice
    cdef Position position
    to_first(&position)
    while seen < big.slices.count and (seen < samples or not samples):
        slice = <Slice*> entry_at(&big.slices, &position)
        if not slice.pages:
            total += _cells_bytes(slice.memory)
        for page in range(slice.pages):
            total += sizeof(char*) + _cells_bytes(_pages(slice)[page])
        seen += 1
        move_on(&big.slices, &position)
    if seen:
        total = <size_t> (<double> total / seen * big.slices.count)
    return sizeof(BigArray) + total + order_bytes(&big.slices)


cdef char* _copied(const char* memory) noexcept nogil:
    cdef size_t size
    cdef char* other
    if memory == NULL:
        return NULL
    size = cells_at(memory).bytes
    other = take_block(_capacity_for(size))
    memcpy(other, memory, size)
    copy_far(other)
    return other


cdef Value* _copy(const Value* value) noexcept nogil:
    cdef const BigArray* big = <const BigArray*> value
    cdef BigArray* other = <BigArray*> allocate(sizeof(BigArray))
    cdef char** pages
    cdef size_t page
    cdef Slice* slice
    cdef Position position
    other[0] = big[0]
    other.head.owners = 1
    copy_order(&big.slices, &other.slices)
    to_first(&position)
    while position.chunk < other.slices.size:
        slice = <Slice*> entry_at(&other.slices, &position)
        if slice.pages:
            pages = <char**> take_block(slice.pages * sizeof(char*))
            for page in range(slice.pages):
                pages[page] = _copied(_pages(slice)[page])
            slice.memory = <char*> pages
        else:
            slice.memory = _copied(slice.memory)
        move_on(&other.slices, &position)
    return &other.head


cdef void _free_cells(char* memory) noexcept nogil:
    cdef Cells cells
    if memory != NULL:
        cells = cells_at(memory)
        free_far(&cells, 0, cells.run.count)
        _give_cells(memory)


cdef void _free_slice(const Slice* slice) noexcept nogil:
    cdef size_t page
    if not slice.pages:
        _free_cells(slice.memory)
        return
    for page in range(slice.pages):
        _free_cells(_pages(slice)[page])
    give_block(slice.memory, slice.pages * sizeof(char*))


cdef bint _free(void* value, size_t* _at) noexcept nogil:
    cdef BigArray* big = <BigArray*> value
    cdef const Slice* slice = <const Slice*> last_entry(&big.slices)
    cdef size_t freed = 0
    while slice != NULL and freed < CLOSED_ELEMENTS:
        freed += slice.count
        _free_slice(slice)
        take_from(&big.slices, slice.number)
        slice = <const Slice*> last_entry(&big.slices)
    if slice != NULL:
        return True
    close_order(&big.slices)
    free(big)
    return False


cdef bint _defragment(Value* value, Progress* progress) noexcept nogil:
    """`progress.part` is the page of a dense slice, and `progress.item` the string in it."""
    cdef BigArray* big = <BigArray*> value
    cdef Slice* slice = <Slice*> entry_to_move(&big.slices, progress)
    cdef char** cells
    if slice == NULL:
        return defragment_order(&big.slices, progress)
    if progress.part >= max(<size_t> slice.pages, <size_t> 1):
        if slice.pages:
            slice.memory = defragmented_block(slice.memory, slice.pages * sizeof(char*))
        progress.position, progress.part = progress.position + 1, 0
        return True
    cells = _pages(slice) + progress.part if slice.pages else &slice.memory
    if cells[0] != NULL:
        if defragment_far(cells[0], &progress.item):
            return True
        cells[0] = defragmented_block(cells[0], _capacity_for(cells_at(cells[0]).bytes))
    progress.part, progress.item = progress.part + 1, 0
    return True


array_type.name = b"array"
array_type.encoding = _encoding
array_type.length = _length
array_type.bytes = _bytes
array_type.copy = _copy
array_type.free = _free
array_type.defragment = _defragment
register_type(&array_type, SMALL_ARRAY)
