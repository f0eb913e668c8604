"""The interface of all value types: a table of functions for each type, and reference-counted big values.

A small collection is stored in its record. For a big one, the record points to a struct that starts with a
`Value`.
"""

from libc.stdint cimport int32_t, int64_t, uint64_t

from node.engine.core.buffer cimport Buffer
from node.engine.core.lazyfree cimport Free, let_go
from node.engine.core.limits cimport Limits
from node.engine.core.memory cimport Progress
from node.engine.files.reading cimport Input

cdef enum:
    # The target server for hashes with field expiries: `node.formats.rdb.primitives.RdbDialect`
    FOR_REDIS = 0
    FOR_VALKEY = 1
    FOR_ALL = 2

    STEP_ELEMENTS = 256  # written or read per step
    VALKEYS = 128  # added to type codes from VALKEYS_FIRST up in Valkey's files, where their meaning differs
    VALKEYS_FIRST = 22


cdef struct Type:
    const char* name  # as TYPE reports it
    # These take a record with a value of this type, small or big
    const char* (*encoding)(const char* record) noexcept nogil  # as OBJECT ENCODING reports it
    size_t (*length)(const char* record) noexcept nogil  # elements, members, fields, entries
    int64_t (*due_ms)(const char* record) noexcept nogil  # the earliest expiry time of a part, 0: none; NULL: parts have none
    # These take a big value
    size_t (*bytes)(const Value* value, size_t samples) noexcept nogil  # estimated from samples; 0: use all
    Value* (*copy)(const Value* value) noexcept nogil
    Free free
    # One step: offers a block or a few to the allocator (memory.pxd); False when there are no more. NULL: nothing can move.
    bint (*defragment)(Value* value, Progress* progress) noexcept nogil
    int (*save)(const char* record, Saving* to) noexcept nogil  # in RDB format; returns the RDB type code
    object (*shown)(const char* record)  # the value for Python code; NULL: a subclass of `Held`
    # The rest may be NULL, and take a record with a big value
    size_t (*inflated_bytes)(const char* record) noexcept nogil  # the size of its content if that is compressed, else 0
    void (*stored)(const char* record) noexcept nogil  # it has been put under a key: loaded, copied, moved or renamed
    # For a value that refers to other keys: see node.engine.key_links
    bint (*links_other_slots)(const char* record) noexcept nogil
    void (*rename)(void* request, const char* record, const char* name, size_t size) noexcept nogil  # before RENAME moves it


cdef struct Value:
    const Type* type
    int32_t owners  # reference count: records and Python objects


cdef struct Saving:  # state for serialising values; initially zeros, apart from the options
    Buffer out
    bint compresses
    int reader  # FOR_REDIS, FOR_VALKEY, FOR_ALL
    Buffer pack  # scratch space for compressing a string
    void* commands  # where to resume, for node.persistence.aof.key_commands; one allocation
    # For a big value that is written over several calls
    bint in_steps  # whether that is allowed
    bint goes_on  # there is more to write
    size_t phase, bucket, position  # where to resume; zeros in the first step
    size_t work  # done in this step, as a number of bytes
    void* walk  # where to resume, for a type that needs more state
    void* deferred  # long strings that later steps write: see node.engine.files.steps


cdef struct Loaded:  # a loaded value, ready for a record; initially zeros, reusable for the next value
    int kind  # including the TYPE bits
    Buffer bytes  # for a big value: its address
    int64_t due_ms  # the earliest expiry time of a part; 0: none
    # For a big value that is read over several calls
    bint in_steps  # whether that is allowed
    bint grows  # its table grows step by step: slower, but a full-sized one would stall the node
    Value* draft  # the partly built value, or NULL
    uint64_t left  # how much is left to read, in elements or a unit of the type's choice; 0: complete
    int64_t since_ms  # the base of relative expiry times
    uint64_t identifier  # the type and version of a module value
    # Scratch space, for decompressing strings and other temporary data
    Buffer pack, name, text, more, seen


# Reads a value with one of the type's RDB codes. Returns False if the value is incomplete or invalid (`data`
# says which), or belongs to another type (`data` does not say so). Check first that the value is complete:
# building half of one is wasted work. For a value that is read `in_steps`, see `ValueReader.continue_in`.
ctypedef bint (*Load)(Input* data, int code, const Limits* limits, Loaded* value) noexcept nogil


cdef inline Value* shared(Value* value) noexcept nogil:
    """Adds a reference to the value and returns it."""
    value.owners += 1
    return value


cdef inline void release(Value* value) noexcept nogil:
    """Drops a reference, and frees the value if it was the last."""
    value.owners -= 1
    if not value.owners:
        let_go(value, value.type.free)


cdef bint is_type_name(const char* name, size_t size) noexcept nogil
cdef int register_type(const Type* type, int small) except -1
cdef int register_code(int code, Load load) except -1
cdef Load loader_of(int code) noexcept nogil
cdef const Type* type_of(const char* record) noexcept nogil
cdef const char* type_name(const char* record) noexcept nogil
cdef size_t big_bytes(const char* record) noexcept nogil
cdef int64_t part_due_ms(const char* record) noexcept nogil
cdef void notify_stored(const char* record) noexcept nogil


cdef class Held:
    cdef char* record


cdef object held(const char* record)
cdef object taken(char* record)
cdef object made_of(int kind, Buffer* content)
