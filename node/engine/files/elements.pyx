# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Reads a collection's strings from a file.

They are stored one by one, or packed into one string:

    listpack    see listpacks.pxd
    ziplist     length in bytes (4), offset of the last entry (4), number of entries (2; 65535: unknown),
                entries, 0xFF. An entry is the previous entry's length (1 or 5 bytes), its encoding, and a
                string or an integer
    zipmap      number of pairs (1; from 254 up: unknown), pairs, 0xFF. A pair is the field's length, the
                field, the value's length, the number of unused bytes after the value, and the value

Servers before Redis 7.0 wrote ziplists, those before 2.6 zipmaps. Sizes are little-endian.

Source: rdb.c, ziplist.c and zipmap.c of Redis 6.2.
"""

from libc.stdint cimport int64_t
from libc.string cimport memcpy, memset

from node.engine.files.listpacks cimport HEADER_BYTES, is_listpack
from node.engine.core.buffer cimport reserve
from node.engine.files.reading cimport (
    big_endian, has, read_length, reject_empty, signed_at, skip_bytes, skip_strings, unsigned_at,
)
from node.engine.core.numbers cimport write_integer
from node.engine.core.table cimport hash_of

cdef enum:
    WAITING_BYTES_MAX = 256 << 10

cdef enum:
    PACK_END = 0xFF
    COUNT_UNKNOWN = 0xFFFF
    ZIPLIST_HEADER_BYTES = 10
    LONG_LENGTH = 254

UNKNOWN_COUNT = <uint64_t> -1


cdef bint open_elements(Elements* elements, Input* data, int form, int width, Buffer* capacity) noexcept nogil:
    """Starts reading a collection with `width` strings per element. An empty collection is refused."""
    cdef Text text
    elements.form, elements.number, elements.before = form, 0, 0
    if form == ONE_BY_ONE:
        if not read_length(data, &elements.count):
            return False
        if not has(data, elements.count):  # each takes at least a byte
            return False
        elements.count *= width
        return True if elements.count else reject_empty(data)
    if not read_string(data, capacity, &text):
        return False
    elements.start, elements.end = text.start, text.start + text.size - 1
    if not _is_framed(elements, text.size):
        return reply_error(data, b"a packed collection with a wrong length or end marker")
    rewind(elements)
    if elements.at == elements.end and elements.count in (0, UNKNOWN_COUNT):
        return reject_empty(data)
    return not elements.count % width or elements.count == UNKNOWN_COUNT or reply_error(data, b"an incomplete element")


cdef bint _is_framed(Elements* elements, size_t size) noexcept nogil:
    """Checks a packed collection's declared length and end marker, and reads its declared count."""
    cdef const unsigned char* start = <const unsigned char*> elements.start
    if elements.form == LISTPACK:
        if not is_listpack(elements.start, size):
            return False
        elements.count = unsigned_at(start + 4, 2)
    elif elements.form == ZIPLIST:
        if size <= ZIPLIST_HEADER_BYTES or unsigned_at(start, 4) != size:
            return False
        elements.count = unsigned_at(start + 8, 2)
    else:
        if size < 2:
            return False
        elements.count = 2 * start[0] if start[0] < LONG_LENGTH else UNKNOWN_COUNT
    if elements.form != ZIPMAP and elements.count == COUNT_UNKNOWN:
        elements.count = UNKNOWN_COUNT
    return start[size - 1] == PACK_END


cdef void rewind(Elements* elements) noexcept nogil:
    """Goes back to the first string of a packed collection."""
    cdef int head = HEADER_BYTES if elements.form == LISTPACK else ZIPLIST_HEADER_BYTES if elements.form == ZIPLIST else 1
    elements.at, elements.number, elements.before = elements.start + head, 0, 0


cdef bint are_complete(Input* data, uint64_t count, int strings, size_t size) noexcept nogil:
    """Whether `data` holds `count` complete elements, each made of `strings` strings and `size` more bytes.

    Checked before a big value is read. Otherwise half a value would be built and discarded again and again
    while it arrives.
    """
    cdef Input ahead = data[0]
    if not size:
        if skip_strings(&ahead, count * strings):
            return True
    else:
        while count and skip_strings(&ahead, strings) and skip_bytes(&ahead, 1, size):
            count -= 1
        if not count:
            return True
    data.missing, data.wrong = ahead.missing, ahead.wrong
    return False


cdef uint64_t step_length(Input* data, int code, uint64_t most, AreComplete has_all) noexcept nogil:
    """How many elements a step reads: `most`, or fewer if much input would wait for the rest. 0: see `data`."""
    while not has_all(data, code, most):
        if data.wrong != NULL or most == 1 or data.end - data.at <= WAITING_BYTES_MAX:
            return 0
        most, data.missing = most // 2, 0
    return most


cdef bint next_packed(Elements* elements, Input* data, Text* text) noexcept nogil:
    """`next_element` for the old encodings, and for the end of any packed collection."""
    if elements.at < elements.end and elements.number != elements.count:
        elements.number += 1
        if elements.form == ZIPLIST:
            return _next_in_ziplist(elements, text) or reply_error(data, b"a corrupt ziplist entry")
        return _next_in_zipmap(elements, text) or reply_error(data, b"a corrupt zipmap pair")
    if elements.at < elements.end or elements.count not in (elements.number, UNKNOWN_COUNT):
        reply_error(data, b"a packed collection with a wrong entry count")
    elif elements.form == ZIPMAP and elements.number & 1:
        reply_error(data, b"a zipmap with an incomplete pair")
    elif elements.form == ZIPLIST and unsigned_at(<const unsigned char*> elements.start + 4, 4) != (
        <uint64_t> (elements.end - elements.start) - elements.before
    ):
        reply_error(data, b"a ziplist with a wrong tail offset")
    return False


cdef bint _next_in_ziplist(Elements* elements, Text* text) noexcept nogil:
    cdef const unsigned char* at = <const unsigned char*> elements.at
    cdef size_t left = elements.end - elements.at, head = 1, before = at[0], width = 0, size
    cdef int64_t number
    if before >= LONG_LENGTH:
        if left < 5:
            return False
        head, before = 5, unsigned_at(at + 1, 4)
    if before != elements.before or head >= left:
        return False
    at += head
    left -= head
    if at[0] < 0xC0:
        head, size = 1, at[0]
        if at[0] >= 0x40:
            head = 2 if at[0] < 0x80 else 5
            if left < head:
                return False
            size = <size_t> (at[0] & 63) << 8 | at[1] if head == 2 else big_endian(at + 1, 4)
        if size > left - head:
            return False
        text.start, text.size = <const char*> at + head, size
        at += head + size
    else:
        number = at[0] - 0xF1
        if not 0xF1 <= at[0] <= 0xFD:
            width = 2 if at[0] == 0xC0 else 4 if at[0] == 0xD0 else 8 if at[0] == 0xE0 else 3 if at[0] == 0xF0 else 1
            if (width == 1 and at[0] != 0xFE) or left <= width:
                return False
            number = signed_at(at + 1, width)
        text.start, text.size = text.digits, write_integer(text.digits, number)
        at += 1 + width
    elements.before = <const char*> at - elements.at
    elements.at = <const char*> at
    return True


cdef bint _next_in_zipmap(Elements* elements, Text* text) noexcept nogil:
    """The next field or value."""
    cdef const unsigned char* at = <const unsigned char*> elements.at
    cdef size_t left = elements.end - elements.at, head = 1, size = at[0], unused = 0
    if size > LONG_LENGTH or (size == LONG_LENGTH and left < 5):
        return False
    if size == LONG_LENGTH:
        head, size = 5, unsigned_at(at + 1, 4)
    if not elements.number & 1:
        if left <= head:
            return False
        unused = at[head]
        head += 1
    if head + size + unused > left:
        return False
    text.start, text.size = <const char*> at + head, size
    elements.at = text.start + size + unused
    return True


# Detecting duplicate elements


cdef uint64_t _factor = hash_of("elements", 8) | 1  # unpredictable, so nobody can choose colliding elements


cdef inline uint64_t _arg(const char* at) noexcept nogil:
    cdef uint64_t arg
    memcpy(&arg, at, 8)
    return arg


cdef uint64_t _mixed(const char* text, size_t size) noexcept nogil:
    """A faster hash than `hash_of`."""
    cdef uint64_t mixed = size, last = 0
    cdef size_t at = 0
    while at + 8 < size:
        mixed = (mixed ^ _arg(text + at)) * _factor
        mixed ^= mixed >> 32
        at += 8
    if size >= 8:
        last = _arg(text + size - 8)
    else:
        for at in range(size):
            last = last << 8 | <unsigned char> text[at]
    mixed = (mixed ^ last) * _factor
    return mixed ^ mixed >> 32


cdef void expect_elements(Buffer* seen, size_t count) noexcept nogil:
    """Resets `seen`, and sizes it for up to `count` elements."""
    cdef size_t capacity = 8 * sizeof(uint64_t)
    while capacity < 2 * count * sizeof(uint64_t):
        capacity *= 2
    seen.size = 0
    memset(reserve(seen, capacity), 0, capacity)
    seen.size = capacity


cdef bint is_new(Buffer* seen, const char* text, size_t size) noexcept nogil:
    """Whether the element is seen for the first time. Only hashes are compared, so the caller must confirm a
    False: a collision is possible, though extremely unlikely.
    """
    cdef uint64_t hashed = _mixed(text, size) | 1
    cdef uint64_t* hashes = <uint64_t*> seen.start
    cdef size_t mask = seen.size // sizeof(uint64_t) - 1, at = hashed >> 20 & mask
    while hashes[at]:
        if hashes[at] == hashed:
            return False
        at = (at + 1) & mask
    hashes[at] = hashed
    return True
