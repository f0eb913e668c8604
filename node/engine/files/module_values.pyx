# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The envelope of the types that are modules in Redis, such as vector sets.

They share one RDB type code. A value starts with an identifier: the type's name, nine letters of 6 bits each, and
10 bits for the version of its layout. Items follow, each after its opcode, up to an end opcode.

Source: Redis's module API, RedisModule_SaveUnsigned and its like.
"""

from libc.string cimport memcpy, strchr

from node.engine.core.buffer cimport append
from node.engine.core.limits cimport Limits
from node.engine.core.values cimport Loaded, register_code
from node.engine.files.reading cimport has, read_length, read_string, reply_error, skip_bytes, skip_strings
from node.engine.files.steps cimport LONG_BYTES, save_bytes, save_string

cdef enum:
    NAME_LETTERS = 9
    VERSION_BITS = 10
    TYPES_MAX = 16

cdef const char* ALPHABET = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"


cdef struct Registered:
    uint64_t oldest, newest  # identifiers
    Load load


cdef Registered[TYPES_MAX] _registered
cdef int _count = 0


cdef class ModuleValue(Held):
    """A value that no commands can rebuild: it is rewritten and compared as its DUMP payload. See `show`."""


cdef uint64_t _identifier(const Type* type, int version) noexcept nogil:
    cdef uint64_t name = 0
    cdef int at
    for at in range(NAME_LETTERS):
        name = name << 6 | (strchr(ALPHABET, type.name[at]) - ALPHABET)
    return name << VERSION_BITS | version


cdef int register_module_type(const Type* type, int oldest, int newest, Load load) except -1:
    """Registers a type that is a module's in Redis.

    `load` reads these versions of the layout. It gets the version as `code`, and starts after the identifier.
    """
    global _count
    assert _count < TYPES_MAX and len(type.name) == NAME_LETTERS
    _registered[_count] = Registered(_identifier(type, oldest), _identifier(type, newest), load)
    _count += 1
    return 0


# Writing


cdef void put_identifier(Buffer* out, const Type* type, int version) noexcept nogil:
    write_length(out, _identifier(type, version))


cdef void put_double(Buffer* out, double number) noexcept nogil:
    write_length(out, DOUBLE_OPCODE)
    append(out, &number, sizeof(number))  # little-endian


cdef void put_string(Saving* to, const char* text, size_t size) noexcept nogil:
    """Writes a string item, as `save_string` does."""
    write_length(&to.out, STRING_OPCODE)
    save_string(to, text, size)


cdef void put_string_head(Buffer* out, size_t size) noexcept nogil:
    """Begins an uncompressed string item. The caller appends its bytes."""
    write_length(out, STRING_OPCODE)
    write_length(out, size)


cdef void put_terminated(Saving* to, const char* text, size_t size) noexcept nogil:
    """Like `put_string`, with a zero byte after the text. Uses `to.pack`."""
    if size >= LONG_BYTES:
        put_string_head(&to.out, size + 1)
        save_bytes(to, text, size)
        append(&to.out, b"\0", 1)
        return
    to.pack.size = 0
    if size:
        append(&to.pack, text, size)
    append(&to.pack, b"\0", 1)
    put_string(to, to.pack.start, to.pack.size)


# Reading


cdef bint _take_opcode(Input* data, uint64_t wanted, const char* wrong) noexcept nogil:
    cdef uint64_t opcode
    if not read_length(data, &opcode):
        return False
    return opcode == wanted or (opcode == SIGNED_OPCODE and wanted == NUMBER_OPCODE) or reply_error(data, wrong)


cdef bint _take_any_number(Input* data, uint64_t* number) noexcept nogil:
    return _take_opcode(data, NUMBER_OPCODE, b"a module value with a missing number") and read_length(data, number)


cdef bint take_double(Input* data, double* number) noexcept nogil:
    if not _take_opcode(data, DOUBLE_OPCODE, b"a module value with a missing double") or not has(data, sizeof(double)):
        return False
    memcpy(number, data.at, sizeof(double))
    data.at += sizeof(double)
    return True


cdef bint take_string(Input* data, Buffer* capacity, Text* text) noexcept nogil:
    """Reads a string item. `capacity` holds the string if it has to be decoded."""
    return _take_opcode(data, STRING_OPCODE, b"a module value with a missing string") and read_string(data, capacity, text)


cdef bint take_end(Input* data) noexcept nogil:
    return _take_opcode(data, END_OPCODE, b"a module value with data after its end")


cdef bint skip_items(Input* data) noexcept nogil:
    """Skips past the end of a value."""
    cdef uint64_t opcode, number
    cdef bint is_whole = True
    while is_whole:
        while _take_short_number(data, &number):
            pass
        if not read_length(data, &opcode):
            return False
        if opcode == END_OPCODE:
            return True
        if opcode <= NUMBER_OPCODE:
            is_whole = read_length(data, &number)
        elif opcode <= DOUBLE_OPCODE:
            is_whole = skip_bytes(data, 1, 4 if opcode == FLOAT_OPCODE else 8)
        elif opcode == STRING_OPCODE:
            is_whole = skip_strings(data, 1)
        else:
            return reply_error(data, b"a module value with an unknown opcode")
    return False


cdef const Registered* _find(uint64_t identifier) noexcept nogil:
    cdef int at
    for at in range(_count):
        if _registered[at].oldest <= identifier <= _registered[at].newest:
            return &_registered[at]
    return NULL


cdef bint _begin(Input* data, Loaded* value) noexcept nogil:
    """Reads the identifier, if it is of a known type and the value is complete."""
    cdef Input ahead = data[0]
    cdef const unsigned char* items
    if read_length(&ahead, &value.identifier) and _find(value.identifier) != NULL:
        items = ahead.at
        if value.in_steps or skip_items(&ahead):
            data.at = items
            return True
    data.missing, data.wrong = ahead.missing, ahead.wrong
    return False


cdef bint _load(Input* data, int _code, const Limits* limits, Loaded* value) noexcept nogil:
    if value.draft == NULL and not _begin(data, value):
        return False
    return _find(value.identifier).load(data, value.identifier & ((1 << VERSION_BITS) - 1), limits, value)


register_code(MODULE_CODE, _load)
