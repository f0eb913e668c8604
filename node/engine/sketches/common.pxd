"""What the commands of the probabilistic types share: see common.pyx."""

from libc.stdint cimport int64_t, uint64_t

from node.engine.core.values cimport Type
from node.engine.request cimport Handler, Key, Request
from node.engine.sketches.value cimport Sketch

cdef enum:  # the outcome of adding an item to a filter
    PRESENT = 0
    ADDED
    FULL
    NO_MEMORY

cdef enum:  # kinds of commands
    READS = 0
    INSERTS = 1
    UPDATES = 2
    DELETES = 3
    MERGES = 4
    SLOW = 8  # added to a kind


cdef Sketch* sketch_at(const Key* key, const Type* type) noexcept nogil
cdef Sketch* demand(Request request, const Key* key, const Type* type, const char* missing) noexcept nogil
cdef bint is_free(Request request, Key* key, const Type* type, const char* exists) noexcept nogil
cdef int create(Request request, Key* key, Sketch* sketch, const char* event) noexcept nogil
cdef int reply_changed(Request request, Key* key, const char* event) noexcept nogil
cdef void propagate_before(Request request, int arg) noexcept nogil

cdef bint integer_in(
    Request request, int arg, int64_t least, int64_t most, uint64_t* value, const char* invalid, const char* outside
) noexcept nogil
cdef bint fraction(Request request, int arg, double* value) noexcept nogil
cdef bint may_create(Request request, double size) noexcept nogil
cdef int growth_outcome(Request request, const Sketch* filter, double size) noexcept nogil
cdef bint is_quick(Request request, double steps) noexcept nogil
cdef bint are_quick(Request request, int first, uint64_t item_steps, uint64_t byte_steps) noexcept nogil

cdef int reject_arity(Request request, const char* name) noexcept nogil
cdef void reply_failure(Request request, const char* why) noexcept nogil
cdef void reply_field(Request request, const char* name, int64_t value) noexcept nogil

cdef int reply_chunk(Request request, const Sketch* filter, size_t first_part, uint64_t cursor) noexcept nogil
cdef int load_chunk(Request request, const Type* type, size_t first_part, uint64_t cursor, const char* event) noexcept nogil

cdef int declare(Handler handler, const char* name, int arity, int kind, const char* complexity, const char* summary) except -1
