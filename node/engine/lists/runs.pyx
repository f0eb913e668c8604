# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Runs: sequences of strings whose sizes are stored in a separate array, one byte each.

So a string has one byte of overhead, and the last is found as fast as the first. Any other is found by adding
up the sizes before it, eight at a time. A string of 255 bytes or more also has its full size before its text.
"""

from libc.stdint cimport uint64_t
from libc.string cimport memcmp, memcpy, memmove


cdef enum:
    ARG = 8

cdef uint64_t ONES = 0x0101010101010101
cdef uint64_t HIGHS = 0x8080808080808080
cdef uint64_t EVENS = 0x00FF00FF00FF00FF
cdef uint64_t QUARTERS = 0x0001000100010001


cdef const char* text_at(const Run* run, size_t position) noexcept nogil:
    """Where the string at index `position` starts; the end of the run if `position` is the count."""
    cdef const char* at = run.start
    cdef const unsigned char* size = run.sizes
    cdef const unsigned char* stop = size + position
    cdef uint64_t arg
    cdef Item item
    while size + ARG <= stop:
        memcpy(&arg, size, ARG)
        if (~arg - ONES) & arg & HIGHS:  # a LONG_SIZE is among them
            for _ in range(ARG):
                at = read_text(size[0], at, &item)
                size += 1
        else:
            at += ((arg & EVENS) + (arg >> 8 & EVENS)) * QUARTERS >> 48
            size += ARG
    while size < stop:
        at = read_text(size[0], at, &item)
        size += 1
    return at


cdef const char* find_equal(const Run* run, size_t* position, const char* at, const Item* wanted) noexcept nogil:
    """Advances `position` (which starts at `at`) to the next match or to the end; returns where that starts."""
    cdef const unsigned char* size = run.sizes + position[0]
    cdef const unsigned char* end = run.sizes + run.count
    cdef unsigned char size_byte = <unsigned char> min(wanted.size, <size_t> LONG_SIZE)
    cdef const char* text = wanted.text
    cdef char first = text[0] if wanted.size else 0
    cdef Item item
    while size < end:
        if size[0] == size_byte and (size_byte == LONG_SIZE or not size_byte or at[0] == first):
            read_text(size_byte, at, &item)
            if item.size == wanted.size and memcmp(item.text, text, item.size) == 0:
                break
        if size[0] == LONG_SIZE:
            at = read_text(LONG_SIZE, at, &item)
        else:
            at += size[0]
        size += 1
    position[0] = size - run.sizes
    return at


cdef size_t count_equal(const Run* run, const Item* wanted) noexcept nogil:
    """How many strings equal `wanted`."""
    cdef size_t position = 0, count = 0
    cdef const char* at = find_equal(run, &position, run.start, wanted)
    while position < run.count:
        count += 1
        position += 1
        at = find_equal(run, &position, at + text_bytes(wanted.size), wanted)
    return count


cdef char* write_without(
    const Run* run, const Item* unwanted, size_t skip, size_t count, unsigned char* sizes_to, char* to
) noexcept nogil:
    """Copies the run, omitting `count` matches of `unwanted` after the first `skip`; returns the text's end.

    That many matches must exist. The output may overwrite the run itself.
    """
    cdef size_t kept = 0, position = 0, text = text_bytes(unwanted.size)
    cdef const char* kept_at = run.start
    cdef const char* at = run.start
    while count:
        at = find_equal(run, &position, at, unwanted)
        if skip:
            skip -= 1
        else:
            memmove(sizes_to, run.sizes + kept, position - kept)
            memmove(to, kept_at, at - kept_at)
            sizes_to += position - kept
            to += at - kept_at
            kept, kept_at = position + 1, at + text
            count -= 1
        position += 1
        at += text
    memmove(sizes_to, run.sizes + kept, run.count - kept)
    memmove(to, kept_at, run.end - kept_at)
    return to + (run.end - kept_at)


cdef Cut cut_of(const Run* run, size_t position, size_t count) noexcept nogil:
    """The range of `count` strings from index `position`."""
    cdef Cut cut
    cdef Item item
    cut.position, cut.count = position, count
    cut.start = cut.end = text_at(run, position)
    if count == 1:
        cut.end = read_text(run.sizes[position], cut.start, &item)
    elif count:
        cut.end = run.end if position + count == run.count else text_at(run, position + count)
    return cut


cdef size_t spliced_text(const Run* run, const Cut* cut, const Item* item) noexcept nogil:
    """How much text `write_spliced` writes."""
    return run.end - run.start - (cut.end - cut.start) + (0 if item == NULL else text_bytes(item.size))


cdef void write_spliced(
    const Run* run, const Cut* cut, const Item* item, unsigned char* sizes_to, char* to
) noexcept nogil:
    """Copies the run, with the cut replaced by `item` (NULL: by nothing)."""
    cdef size_t behind = cut.position + cut.count
    memcpy(sizes_to, run.sizes, cut.position)
    memcpy(to, run.start, cut.start - run.start)
    sizes_to += cut.position
    to += cut.start - run.start
    if item != NULL:
        to = write_text(sizes_to, to, item)
        sizes_to += 1
    memcpy(sizes_to, run.sizes + behind, run.count - behind)
    memcpy(to, cut.end, run.end - cut.end)
