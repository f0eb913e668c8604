# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Cells store strings with their positions: a small array, a sparse slice of a big one, or a dense page.

    head        2 bytes each: total size, count with the width code, first position (if consecutive)
    positions   the positions in order, each as wide as the last one needs; omitted if consecutive
    sizes       a byte each
    texts       back to back

Without gaps, an element takes one byte more than its text, and lookup is as fast as in a list
(lists/runs.pyx). An integer is stored in binary if that is shorter, and so is a decimal of up to 15 digits.
A long string gets its own block, so that it is not copied along with its neighbours.
A small array is copied as a whole and has no such blocks.
"""

from node.engine.lists.runs cimport read_text, text_at, write_text
from node.engine.core.memory cimport block_bytes, give_block, move_block, should_move, take_block
from node.engine.core.numbers cimport parse_integer


cdef extern from *:
    int leading_zeros "__builtin_clzll"(unsigned long long number) nogil


cdef enum:
    SHORT_NUMBER = 3  # digits; with fewer, the binary form is never shorter
    SCALED_DIGITS_MAX = 15  # a double holds that many
    FAR_ITEM_BYTES = 9
    FAR_HEAD_BYTES = 8

NO_CELLS = b"\6\0\0\0\0\0"


# Items


cdef inline size_t _number_bytes(int64_t number) noexcept nogil:
    """The bytes needed for `number`, including its sign."""
    cdef uint64_t magnitude = <uint64_t> (number ^ number >> 63)
    return (72 - leading_zeros(magnitude | 1) - (not magnitude)) >> 3


cdef inline bint _parse_scaled(const char* text, size_t size, int64_t* number, size_t* places) noexcept nogil:
    """Parses a decimal into its digits and its number of places; False unless `read_scaled` gives the same text."""
    cdef size_t at, first = text[0] == c"-", point = 0
    cdef int64_t digits = 0
    if size - first > SCALED_DIGITS_MAX + 1:
        return False
    for at in range(first, size):
        if c"0" <= text[at] <= c"9":
            digits = digits * 10 + (text[at] - c"0")
        elif text[at] == c"." and at > first and not point:
            point = at
        else:
            return False
    if not point or (text[first] == c"0" and point > first + 1) or (first and not digits):
        return False
    number[0], places[0] = -digits if first else digits, size - point - 1
    return 0 < places[0] <= PLACES_MAX


cdef void read_scaled(Item* item, char* digits) noexcept nogil:
    """Decodes a SCALED item into the end of `digits`, which holds DIGITS_MAX."""
    cdef int64_t number = number_of(item)
    cdef uint64_t rest = -number if number < 0 else number
    cdef char* end = digits + DIGITS_MAX
    cdef char* point = end - places_of(item) - 1
    cdef char* at = end
    while rest or at >= point:
        at -= 1
        if at == point:
            at[0] = c"."
        else:
            at[0] = <char> (c"0" + rest % 10)
            rest //= 10
    if number < 0:
        at -= 1
        at[0] = c"-"
    item.text, item.size = at, end - at


cdef inline void _make_item(Item* item, char* memory, const char* text, size_t size, size_t kept_max) noexcept nogil:
    """Encodes a string. The item points to the text itself or into `memory`, which holds ITEM_BYTES_MAX."""
    cdef int64_t number
    cdef size_t width, places = 0
    cdef char* far
    item.text, item.size = text, size
    if SHORT_NUMBER <= size <= DIGITS_MAX and parse_integer(text, size, &number):
        width = _number_bytes(number)
        if width + 1 < size:
            memory[0] = <char> NUMBER
            memcpy(memory + 1, &number, 8)
            item.text, item.size = memory, width + 1
    elif size >= SHORT_NUMBER and _parse_scaled(text, size, &number, &places):
        memory[0] = <char> (SCALED + places - 1)
        memcpy(memory + 1, &number, 8)
        item.text, item.size = memory, _number_bytes(number) + 1
    elif size > kept_max:
        far = take_block(FAR_HEAD_BYTES + size)
        memcpy(far, &size, FAR_HEAD_BYTES)
        memcpy(far + FAR_HEAD_BYTES, text, size)
        memory[0] = <char> FAR
        memcpy(memory + 1, &far, 8)
        item.text, item.size = memory, FAR_ITEM_BYTES
    elif size and <unsigned char> text[0] >= SCALED:
        memory[0] = <char> TEXT
        memcpy(memory + 1, text, size)
        item.text, item.size = memory, size + 1


cdef inline char* _far_text(const Item* item) noexcept nogil:
    """The separate block that holds the item's text; NULL if the item is inline."""
    cdef char* far = NULL
    if item.size == FAR_ITEM_BYTES and <unsigned char> item.text[0] == FAR:
        memcpy(&far, item.text + 1, 8)
    return far


cdef inline size_t _block_size(const char* far) noexcept nogil:
    cdef size_t size
    memcpy(&size, far, FAR_HEAD_BYTES)
    return FAR_HEAD_BYTES + size


cdef void read_nth(const Cells* cells, size_t nth, Item* item) noexcept nogil:
    """Reads the item of the `nth` string, which must exist."""
    read_text(cells.run.sizes[nth], text_at(&cells.run, nth), item)


cdef void free_far(const Cells* cells, size_t start, size_t stop) noexcept nogil:
    """Frees the separate blocks of the strings from `start` up to, but not including, `stop`."""
    cdef const char* at = text_at(&cells.run, start)
    cdef char* far
    cdef Item item
    while start < stop:
        at = read_text(cells.run.sizes[start], at, &item)
        far = _far_text(&item)
        if far != NULL:
            give_block(far, _block_size(far))
        start += 1


cdef void copy_far(const char* start) noexcept nogil:
    """Duplicates the separate blocks of copied cells, which still share them with the original."""
    cdef Cells cells = cells_at(start)
    cdef const char* at = cells.run.start
    cdef char* far
    cdef char* copied
    cdef size_t nth
    cdef Item item
    for nth in range(cells.run.count):
        at = read_text(cells.run.sizes[nth], at, &item)
        far = _far_text(&item)
        if far != NULL:
            copied = take_block(_block_size(far))
            memcpy(copied, far, _block_size(far))
            memcpy(<char*> item.text + 1, &copied, 8)


cdef bint defragment_far(const char* start, size_t* nth) noexcept nogil:
    """Offers the separate blocks from string `nth` on to the allocator, until one is moved; False if none was."""
    cdef Cells cells = cells_at(start)
    cdef const char* at = text_at(&cells.run, min(nth[0], cells.run.count))
    cdef char* far
    cdef Item item
    while nth[0] < cells.run.count:
        at = read_text(cells.run.sizes[nth[0]], at, &item)
        nth[0] += 1
        far = _far_text(&item)
        if far != NULL and should_move(far, _block_size(far)):
            far = move_block(far, _block_size(far))
            memcpy(<char*> item.text + 1, &far, 8)
            return True
    return False


cdef size_t far_bytes(const Cells* cells) noexcept nogil:
    """The memory used by the separate blocks of long strings."""
    cdef const char* at = cells.run.start
    cdef char* far
    cdef size_t nth, total = 0
    cdef Item item
    for nth in range(cells.run.count):
        at = read_text(cells.run.sizes[nth], at, &item)
        far = _far_text(&item)
        if far != NULL:
            total += block_bytes(_block_size(far))
    return total


# Writing


cdef void begin_cells(Draft* draft, char* memory, size_t count, uint64_t first, uint64_t last) noexcept nogil:
    """Starts writing `count` strings at positions `first` to `last`. The caller must add all, in order."""
    cdef uint16_t code = 0, start = 0
    if last - first + 1 == count and first <= 0xFFFF:
        start = <uint16_t> first
    else:
        code = 1 if last <= 0xFF else 2 if last <= 0xFFFF else 3 if last <= 0xFFFFFFFFu else 4
    draft.start, draft.count, draft.written = memory, count, 0
    draft.width = (1 << code) >> 1
    draft.size_to = <unsigned char*> memory + HEAD_BYTES + count * draft.width
    draft.to = <char*> draft.size_to + count
    code = <uint16_t> (count | code << WIDTH_SHIFT)
    memcpy(memory + 2, &code, 2)
    memcpy(memory + 4, &start, 2)


cdef inline void _put_position(Draft* draft, uint64_t position) noexcept nogil:
    cdef char* to = draft.start + HEAD_BYTES + draft.written * draft.width
    if draft.width == 1:
        to[0] = <char> position
    elif draft.width == 2:
        memcpy(to, &position, 2)
    elif draft.width == 4:
        memcpy(to, &position, 4)
    elif draft.width == 8:
        memcpy(to, &position, 8)
    draft.written += 1


cdef void add_cells(Draft* draft, const Cells* cells, size_t start, size_t stop, int64_t moved) noexcept nogil:
    """Copies the strings from `start` to before `stop` from `cells`, shifting their positions by `moved`."""
    cdef const char* text
    cdef const char* end
    cdef size_t nth
    if start == stop:
        return
    text = text_at(&cells.run, start)
    end = cells.run.end if stop == cells.run.count else text_at(&cells.run, stop)
    memcpy(draft.size_to, cells.run.sizes + start, stop - start)
    memcpy(draft.to, text, end - text)
    draft.size_to += stop - start
    draft.to += end - text
    if not draft.width:
        draft.written += stop - start
    elif draft.width == cells.width and not moved:
        memcpy(
            draft.start + HEAD_BYTES + draft.written * draft.width, cells.positions + start * cells.width,
            (stop - start) * cells.width
        )
        draft.written += stop - start
    else:
        for nth in range(start, stop):
            _put_position(draft, position_at(cells, nth) + moved)


cdef void add_args(Draft* draft, uint64_t position, const Args* argv, size_t kept_max) noexcept nogil:
    """Adds arguments from position `position` on. Those longer than `kept_max` get their own blocks."""
    cdef char[ITEM_BYTES_MAX] memory
    cdef size_t nth
    cdef Item item
    for nth in range(argv.count):
        _make_item(&item, memory, argv.texts[nth], argv.sizes[nth], kept_max)
        draft.to = write_text(draft.size_to, draft.to, &item)
        draft.size_to += 1
        _put_position(draft, position + nth)


cdef size_t end_cells(Draft* draft) noexcept nogil:
    """Finishes the draft after all strings were added; returns its size in bytes."""
    cdef uint16_t bytes = <uint16_t> (draft.to - draft.start)
    memcpy(draft.start, &bytes, 2)
    return bytes


cdef size_t splice_cells(
    const Cells* cells, uint64_t low, uint64_t high, const Args* argv, size_t kept_max, char* to
) noexcept nogil:
    """Copies `cells` to `to`, replacing positions `low` to `high` with `argv`.

    `argv` has one string per position, or is empty. Returns the size in bytes; 0 if no string is left.
    """
    cdef size_t start = cells_before(cells, low), stop = cells_before(cells, high + 1)
    cdef size_t count = start + argv.count + cells.run.count - stop
    cdef uint64_t first, last
    cdef Draft draft
    if not count:
        return 0
    first = position_at(cells, 0) if start else low if argv.count else position_at(cells, stop)
    if stop < cells.run.count:
        last = position_at(cells, cells.run.count - 1)
    else:
        last = high if argv.count else position_at(cells, start - 1)
    begin_cells(&draft, to, count, first, last)
    add_cells(&draft, cells, 0, start, 0)
    add_args(&draft, low, argv, kept_max)
    add_cells(&draft, cells, stop, cells.run.count, 0)
    return end_cells(&draft)


cdef bint overwrite_cell(const Cells* cells, size_t nth, const Args* arg, size_t kept_max) noexcept nogil:
    """Overwrites the `nth` string in place; False unless old and new are inline and of equal encoded size."""
    cdef char[ITEM_BYTES_MAX] memory
    cdef Item old, item
    read_nth(cells, nth, &old)
    if _far_text(&old) != NULL or arg.sizes[0] > kept_max:
        return False
    _make_item(&item, memory, arg.texts[0], arg.sizes[0], kept_max)
    if item.size != old.size:
        return False
    memcpy(<char*> old.text, item.text, item.size)
    return True
