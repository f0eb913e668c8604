"""JSON strings as items."""

from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memcpy, memmove

from node.engine.json.items cimport ESCAPED, LONG_STRING, SHORT_STRING, SHORT_STRING_MAX, STRING_HEAD_BYTES
from node.engine.json.piles cimport Pile, add, room


cdef extern from * nogil:
    """
    #include <stdint.h>

    /* Of eight characters, marks the first quote, backslash or control character, and perhaps some after it. */
    __attribute__((unused)) static inline uint64_t shoal_json_specials(uint64_t text, int with_others) {
        const uint64_t ones = 0x0101010101010101;
        uint64_t marks = ((text - 0x20 * ones) | ((text ^ '"' * ones) - ones) | ((text ^ 92 * ones) - ones)) & ~text;
        return (with_others ? marks | text : marks) & 0x80 * ones;
    }
    """
    uint64_t _specials "shoal_json_specials"(uint64_t text, bint with_others)
    int _trailing_zeros "__builtin_ctzll"(unsigned long long number)


cdef inline const char* behind_plain(const char* at, const char* end, bint only_ascii) noexcept nogil:
    """Skips characters that need no escape."""
    cdef uint64_t eight
    while end - at >= 8:
        memcpy(&eight, at, 8)
        eight = _specials(eight, only_ascii)
        if eight:
            return at + (_trailing_zeros(eight) >> 3)
        at += 8
    while at < end and not _specials(<unsigned char> at[0], only_ascii) & 0x80:
        at += 1
    return at


cdef inline int letter_bytes(const char* text, const char* end) noexcept nogil:
    """The length of the UTF-8 character at `text`; 0 if it is invalid (RFC 3629)."""
    cdef const unsigned char* at = <const unsigned char*> text
    cdef int size = 2 if at[0] < 0xE0 else 3 if at[0] < 0xF0 else 4
    cdef int low = 0xA0 if at[0] == 0xE0 else 0x90 if at[0] == 0xF0 else 0x80
    cdef int high = 0x9F if at[0] == 0xED else 0x8F if at[0] == 0xF4 else 0xBF
    if at[0] < 0x80:
        return 1
    if not 0xC2 <= at[0] <= 0xF4 or end - text < size or not low <= at[1] <= high:
        return 0
    return size if at[size - 1] & 0xC0 == 0x80 and at[(size + 1) >> 1] & 0xC0 == 0x80 else 0


cdef inline size_t begin_string(Pile* out) noexcept nogil:
    """Append the text after this, and pass the result to `end_string`."""
    room(out, STRING_HEAD_BYTES)
    out.size += STRING_HEAD_BYTES
    return out.size - STRING_HEAD_BYTES


cdef inline void end_string(Pile* out, size_t head) noexcept nogil:
    cdef char* text = out.start + head + STRING_HEAD_BYTES
    cdef uint32_t size = <uint32_t> (out.size - head - STRING_HEAD_BYTES)
    cdef bint is_plain = behind_plain(text, text + size, False) == text + size
    if is_plain and size <= SHORT_STRING_MAX:
        out.start[head] = <char> (SHORT_STRING + size)
        memmove(out.start + head + 1, text, size)
        out.size = head + 1 + size
    else:
        out.start[head] = LONG_STRING if is_plain else ESCAPED
        memcpy(out.start + head + 1, &size, 4)


cdef inline void add_plain_string(Pile* out, const char* text, size_t size, const char* readable_end) noexcept nogil:
    """Appends a string that needs no escapes."""
    cdef uint32_t length = <uint32_t> size
    cdef char* to = room(out, size + 17)
    if size > SHORT_STRING_MAX:
        out.size += STRING_HEAD_BYTES
        to[0] = LONG_STRING
        memcpy(to + 1, &length, 4)
        add(out, text, size)
        return
    out.size += 1 + size
    to[0] = <char> (SHORT_STRING + size)
    if size <= 16 and readable_end - text >= 16:  # a copy of fixed size needs no call
        memcpy(to + 1, text, 16)
    else:
        memcpy(to + 1, text, size)
