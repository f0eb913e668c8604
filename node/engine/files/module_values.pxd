"""The envelope of the types that are modules in Redis: see module_values.pyx."""

from libc.stdint cimport uint64_t

from node.engine.core.buffer cimport Buffer
from node.engine.core.values cimport Held, Load, Saving, Type
from node.engine.files.codes cimport LENGTH_32
from node.engine.files.listpacks cimport Text
from node.engine.files.reading cimport Input, big_endian
from node.engine.files.writing cimport write_length

cdef enum:
    MODULE_CODE = 7  # the RDB type code of them all

    # What precedes each item
    END_OPCODE = 0
    SIGNED_OPCODE = 1
    NUMBER_OPCODE = 2
    FLOAT_OPCODE = 3
    DOUBLE_OPCODE = 4
    STRING_OPCODE = 5

    SHORT_NUMBER_BYTES = 6  # of a 32-bit number with its opcode


cdef inline void put_number(Buffer* out, uint64_t number) noexcept nogil:
    write_length(out, NUMBER_OPCODE)
    write_length(out, number)


cdef inline int put_end(Buffer* out) noexcept nogil:
    """Ends a value, and returns what `Type.save` must return."""
    write_length(out, END_OPCODE)
    return MODULE_CODE


cdef inline bint _take_short_number(Input* data, uint64_t* number) noexcept nogil:
    """Reads a number of up to 32 bits, as nearly all are; False for anything else."""
    cdef const unsigned char* at = data.at
    if data.end - at < SHORT_NUMBER_BYTES or at[0] != NUMBER_OPCODE:
        return False
    if at[1] < 0x40:
        number[0] = at[1]
        data.at += 2
    elif at[1] < 0x80:
        number[0] = (at[1] & 0x3F) << 8 | at[2]
        data.at += 3
    elif at[1] == LENGTH_32:
        number[0] = big_endian(at + 2, 4)
        data.at += 6
    else:
        return False
    return True


cdef bint _take_any_number(Input* data, uint64_t* number) noexcept nogil


cdef inline bint take_number(Input* data, uint64_t* number) noexcept nogil:
    return _take_short_number(data, number) or _take_any_number(data, number)


cdef bint take_double(Input* data, double* number) noexcept nogil
cdef bint take_string(Input* data, Buffer* capacity, Text* text) noexcept nogil
cdef bint take_end(Input* data) noexcept nogil
cdef bint skip_items(Input* data) noexcept nogil

cdef void put_identifier(Buffer* out, const Type* type, int version) noexcept nogil
cdef void put_double(Buffer* out, double number) noexcept nogil
cdef void put_string(Saving* to, const char* text, size_t size) noexcept nogil
cdef void put_string_head(Buffer* out, size_t size) noexcept nogil
cdef void put_terminated(Saving* to, const char* text, size_t size) noexcept nogil

cdef int register_module_type(const Type* type, int oldest, int newest, Load load) except -1


cdef class ModuleValue(Held):
    pass
