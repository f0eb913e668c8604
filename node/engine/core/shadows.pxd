"""Copy-on-write for large values: see shadows.pyx."""

from libc.stdint cimport int64_t

from node.engine.core.buffer cimport Buffer
from node.engine.core.lazyfree cimport Free
from node.engine.core.memory cimport free
from node.engine.core.table cimport Table
from node.engine.core.values cimport Type, Value


cdef struct Shadow:
    Value* live  # the shadow owns a reference to it
    Value* old  # as it was; good only for encoding
    Free close  # frees what `old` has besides `blocks` and `records`; may be NULL
    const Table* table  # of `old`, if it has one
    const void** shared  # a hash set of the parts that both had at first
    int shared_bits
    Buffer blocks, records  # the addresses of those that only `old` has
    int64_t kept_bytes
    int64_t* tally  # a sum of `kept_bytes` over several shadows; atomic


ctypedef void (*Fill)(Shadow* shadow) noexcept nogil
ctypedef bint (*IsCheap)(const Value* value) noexcept nogil

# For snapshots
cdef bint can_shadow(const Value* value) noexcept nogil
cdef Shadow* open_shadow(Value* value, int64_t* tally) noexcept nogil
cdef void close_shadow(Shadow* shadow) noexcept nogil

# For a type that fills a shadow
cdef int register_shadow(const Type* type, size_t size, Fill fill, IsCheap is_cheap) except -1
cdef void* kept_copy(Shadow* shadow, const void* data, size_t size) noexcept nogil
cdef void count_kept(Shadow* shadow, int64_t size) noexcept nogil
cdef void expect_parts(Shadow* shadow, size_t count) noexcept nogil
cdef void share_part(Shadow* shadow, const void* part) noexcept nogil
cdef void share_buckets(Shadow* shadow, Table* old) noexcept nogil

# For a type that changes a value
cdef Shadow* find_shadow(const Value* value) noexcept nogil
cdef bint leave_part(Shadow* shadow, void* part) noexcept nogil
cdef void* unshared_part(Shadow* shadow, void* part, size_t size, size_t capacity) noexcept nogil
cdef char* unshare_record(Shadow* shadow, Table* table, const char* key, size_t size, bint needs_value) noexcept nogil


cdef inline Shadow* shadow_of(const Value* value) noexcept nogil:
    """NULL if it has none."""
    return NULL if value.owners == 1 else find_shadow(value)


cdef inline void free_part(const Value* value, void* part) noexcept nogil:
    """Frees a part, or leaves it to the value's shadow."""
    cdef Shadow* shadow = shadow_of(value)
    if shadow == NULL or not leave_part(shadow, part):
        free(part)
