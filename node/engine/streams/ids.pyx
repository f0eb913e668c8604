# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Parses the IDs of stream entries.

An ID is one number, with the milliseconds in the high half and the sequence in the low half. So IDs compare
as numbers, and adding one gives the next ID.

Source: https://redis.io/docs/data-types/streams/, "Entry IDs"; streamGenericParseIDOrReply of Redis 7.2 for
the other accepted forms.
"""

from libc.stdint cimport uint64_t
from libc.string cimport memchr

cdef enum:
    TEXT_BYTES_MAX = 127


cdef bint _parse_unsigned(const char* text, size_t size, uint64_t* number) noexcept nogil:
    """Parses an unsigned integer as Redis does, like C's strtoull. Rejects a plain negative number."""
    cdef uint64_t value = 0
    cdef size_t at = 0, first
    cdef bint negative = False
    cdef int digit
    while at < size and (text[at] == c" " or 9 <= text[at] <= 13):
        at += 1
    if at < size and (text[at] == c"-" or text[at] == c"+"):
        negative = text[at] == c"-"
        at += 1
    first = at
    while at < size:
        digit = <unsigned char> text[at] - 48
        if digit < 0 or digit > 9 or value > (~<uint64_t> 0 - digit) // 10:
            return False
        value = value * 10 + digit
        at += 1
    number[0] = 0 - value if negative else value
    return at > first and not (negative and first == 1 and text[1] != c"0")


cdef bint parse_id(const char* text, size_t size, uint64_t missing_seq, StreamId* id) noexcept nogil:
    """Parses `<ms>-<seq>`, or `<ms>` with the sequence `missing_seq`; False if the text is neither."""
    cdef const char* end = <const char*> memchr(text, 0, size)
    cdef const char* dash
    cdef uint64_t ms, seq = missing_seq
    if size > TEXT_BYTES_MAX:
        return False
    if end != NULL:
        size = end - text
    dash = <const char*> memchr(text, c"-", size)
    if dash != NULL:
        if not _parse_unsigned(dash + 1, text + size - dash - 1, &seq):
            return False
        size = dash - text
    if not _parse_unsigned(text, size, &ms):
        return False
    id[0] = make_id(ms, seq)
    return True


cdef bint parse_ms(const char* text, size_t size, uint64_t* ms) noexcept nogil:
    """Parses `<ms>-*`, an ID whose sequence the server chooses; False for any other text."""
    return (
        2 < size <= TEXT_BYTES_MAX
        and text[size - 2] == c"-"
        and text[size - 1] == c"*"
        and memchr(text, c"-", size - 2) == NULL
        and _parse_unsigned(text, size - 2, ms)
    )
