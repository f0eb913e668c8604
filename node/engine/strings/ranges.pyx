# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""String commands that change or return part of a value.

Source: the pages of these commands; t_string.c of Redis 7.2 for the order of checks.
"""

from libc.stdint cimport int64_t
from libc.string cimport memcpy

from node.engine.command cimport engine_handler
from node.engine.request cimport FOUND, FAILED, Key, Request
from node.engine.strings.value cimport (
    Text, edit_string, find_string, longest_string, may_grow_string, put_string, read_string, reply_text,
)

from node.registry.keyspec import key as key_at
from node.registry.spec import ACCESS, DENYOOM, FAST, INSERT, READONLY, RO, RW, UPDATE, WRITE, compiled


cdef bint _fits(Request request, const Key* key, int64_t size) noexcept nogil:
    """Whether a string may grow to this size; if not, refuses the request."""
    if 0 <= size <= longest_string(request):
        return may_grow_string(request, key, size)
    request.reply_error(b"ERR string exceeds maximum allowed size (proto-max-bulk-len)")
    return False


cdef int append(Request request) noexcept nogil:
    cdef Key key
    cdef Text text
    cdef int found = find_string(request, &key, 1, &text)
    cdef size_t before = text.size, size = before + request.sizes[2]
    if found == FAILED or not _fits(request, &key, size):
        return 0
    if found == FOUND:
        memcpy(edit_string(request, &key, size) + before, request.argv[2], request.sizes[2])
    else:
        put_string(request, &key, request.argv[2], request.sizes[2])
    request.changed(&key, c"$", b"append")
    return request.reply_integer(size)


cdef int setrange(Request request) noexcept nogil:
    cdef Key key
    cdef Text text
    cdef int64_t offset
    cdef size_t size
    if not request.integer(2, &offset):
        return 0
    if offset < 0:
        return request.reply_error(b"ERR offset is out of range")
    if find_string(request, &key, 1, &text) == FAILED:
        return 0
    size = text.size
    if request.sizes[3]:
        if not _fits(request, &key, <int64_t> (<size_t> offset + request.sizes[3])):
            return 0
        size = max(size, <size_t> offset + request.sizes[3])
        memcpy(edit_string(request, &key, size) + offset, request.argv[3], request.sizes[3])
        request.changed(&key, c"$", b"setrange")
    return request.reply_integer(size)


cdef int getrange(Request request) noexcept nogil:
    """An end before the first byte means the first byte, as in Redis 7 (later versions return nothing then)."""
    cdef Key key
    cdef Text text
    cdef int64_t start, end, size
    if not request.integer(2, &start) or not request.integer(3, &end):
        return 0
    if read_string(request, &key, 1, &text) == FAILED:
        return 0
    size = text.size
    if start < 0 and end < 0 and start > end:
        return request.reply_bulk(b"", 0)
    start = max(start + size, 0) if start < 0 else start
    end = min(max(end + size, 0) if end < 0 else end, size - 1)
    return reply_text(request, &text, start, end - start + 1) if start <= end else request.reply_bulk(b"", 0)


cdef int strlen(Request request) noexcept nogil:
    cdef Key key
    cdef Text text
    return 0 if read_string(request, &key, 1, &text) == FAILED else request.reply_integer(text.size)


OF_STRINGS = {"group": "string", "categories": ["string"]}
RANGE_COMPLEXITY = (
    "O(M), M: bytes returned"
)

compiled(
    engine_handler(append), b"APPEND", "Appends a string to the value of a key and returns the new length; creates the key if needed.",
    arity=3, since="2.0.0", flags=WRITE | DENYOOM | FAST, keys=[key_at(1, RW | INSERT)],
    complexity="O(M) amortised, M: bytes added",
    **OF_STRINGS,
)
compiled(
    engine_handler(setrange), b"SETRANGE",
    "Overwrites part of a string, starting at an offset; pads a shorter string with zero bytes.",
    arity=4, since="2.2.0", flags=WRITE | DENYOOM, keys=[key_at(1, RW | UPDATE)],
    complexity="O(M), M: bytes written or added",
    **OF_STRINGS,
)
compiled(
    engine_handler(getrange), b"GETRANGE",
    "Returns the part of a string between two offsets, inclusive; negative offsets count from the end.",
    arity=4, since="2.4.0", flags=READONLY, keys=[key_at(1, RO | ACCESS)], complexity=RANGE_COMPLEXITY, **OF_STRINGS,
)
compiled(
    engine_handler(getrange), b"SUBSTR", "Returns the part of a string between two offsets; the former name of GETRANGE.",
    arity=4, since="1.0.0", flags=READONLY, keys=[key_at(1, RO | ACCESS)], complexity=RANGE_COMPLEXITY,
    deprecated_since="2.0.0", replaced_by="`GETRANGE`", **OF_STRINGS,
)
compiled(
    engine_handler(strlen), b"STRLEN", "Returns the length in bytes of the string value of a key, or 0 if the key is missing.",
    arity=2, since="2.2.0", flags=READONLY | FAST, keys=[key_at(1, RO)], complexity="O(1)", **OF_STRINGS,
)
