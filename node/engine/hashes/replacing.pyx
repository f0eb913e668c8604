# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Stores a whole hash for HIMPORT SET, whose names of fields are not in the request: see node.dispatch.fieldsets."""

from node.engine.hashes.common cimport create_hash
from node.engine.rewriting cimport PROPAGATED_COPIES, rewrite_text

cdef enum:
    STRING_BYTES = 32  # about what a name or a value takes beside its text


cdef void replace_hash(Request request, Key* key, const char** strings, const size_t* sizes, int count) noexcept nogil:
    """Replaces a looked-up key, with its expiry time. `strings` are `count` different names, each followed by its value.

    They must outlast the request's effects. It is propagated as DEL and HSET.
    """
    cdef int at
    cdef size_t size = 0
    for at in range(2 * count):
        size += sizes[at] + STRING_BYTES
    if not request.has_memory(size * (1 + PROPAGATED_COPIES if request.is_followed else 1)):
        return
    if key.record != NULL or key.was_expired:
        request.rewrite_as_del(key)
    request.rewrite(2 + 2 * count)
    rewrite_text(request, b"HSET")
    request.rewrite_arg(key.name, key.size)
    for at in range(2 * count):
        request.rewrite_arg(strings[at], sizes[at])
    create_hash(request, key, strings, sizes, count)
    for at in range(0, 2 * count if request.records_parts else 0, 2):
        request.record_part(0)  # makes room; the name is no argument
        request.parts[request.part_count - 1].name, request.parts[request.part_count - 1].size = strings[at], sizes[at]
    request.changed(key, c"h", b"hset")
    request.reply(b"+OK\r\n", 5)
