"""Bounds the steps in which a big value is saved: see steps.pyx."""

from node.engine.core.values cimport Saving
from node.engine.files.writing cimport write_string

cdef enum:
    STEP_BYTES = 32 << 10
    ELEMENT_WORK = 128  # an element costs as much as this many bytes, besides its own
    LONG_BYTES = 128 << 10  # a longer string takes several steps


cdef void defer_string(Saving* to, const char* text, size_t size) noexcept nogil
cdef void save_bytes(Saving* to, const char* data, size_t size) noexcept nogil
cdef void begin_deferred(Saving* to, int code) noexcept nogil
cdef int write_deferred(Saving* to) noexcept nogil
cdef void close_deferred(Saving* to) noexcept nogil


cdef inline bint ends_step(Saving* to) noexcept nogil:
    """Whether the next element must be left to the next step. Sets `goes_on` to the answer."""
    to.goes_on = to.in_steps and to.work >= STEP_BYTES
    to.work += ELEMENT_WORK
    return to.goes_on


cdef inline void save_string(Saving* to, const char* text, size_t size) noexcept nogil:
    """Writes a string, which must stay valid until the type's next step."""
    if size > LONG_BYTES and to.in_steps:
        defer_string(to, text, size)
    else:
        to.work += size
        write_string(&to.out, text, size, to.compresses)
