# cython: language_level=3, boundscheck=False, wraparound=False
"""Python objects for values, and the lookup of a record's type: see values.pxd.

Python code gets a value to read it, to store it under another key, or to write it to a file. The object has
its own record without a key, which holds a copy of a small value or a reference to a big one.
"""

from libc.string cimport strlen
from posix.strings cimport strncasecmp

from node.engine.core.buffer cimport close
from node.engine.core.records cimport KIND, TYPE, VALUE, big_value, free_record, is_big, new_record, value_bytes, value_of

cdef enum:
    KINDS = 256
    CODES = 256
    NAMES_MAX = 32

cdef const Type* _small[KINDS]  # by kind and type of a record
cdef Load[CODES] _loaders
cdef dict _classes = {}
cdef const char* _names[NAMES_MAX]  # the keys of `_classes`, for code without the GIL


cdef int register_type(const Type* type, int small) except -1:
    """Registers `type` for small values whose records have the kind and type bits `small`."""
    _small[small] = type
    return 0


cdef int register_code(int code, Load load) except -1:
    """Registers `load` as the reader of this RDB type code."""
    _loaders[code] = load
    return 0


cdef Load loader_of(int code) noexcept nogil:
    """NULL for a code that no type has registered."""
    return _loaders[code]


def show(str name not None, shown: type):
    """Registers `shown`, a subclass of `Held`, as the Python class for values of the named type."""
    cdef bytes key = name.encode()
    if key not in _classes:
        assert len(_classes) < NAMES_MAX
        _names[len(_classes)] = key
    _classes[key] = shown


cdef bint is_type_name(const char* name, size_t size) noexcept nogil:
    """Whether TYPE can return this name, ignoring case."""
    cdef int at
    if size == 6 and not strncasecmp(name, b"string", size):
        return True
    for at in range(NAMES_MAX):
        if _names[at] != NULL and strlen(_names[at]) == size and not strncasecmp(name, _names[at], size):
            return True
    return False


cdef const Type* type_of(const char* record) noexcept nogil:
    """The record's type; NULL for a string stored inline."""
    return big_value(record).type if is_big(record) else _small[<unsigned char> record[0] & (KIND | TYPE)]


cdef const char* type_name(const char* record) noexcept nogil:
    """The name that TYPE reports."""
    cdef const Type* type = type_of(record)
    if type == NULL:
        return b"string"
    return type.name


cdef size_t big_bytes(const char* record) noexcept nogil:
    """The memory of a big value, which takes a pass over its elements; 0 for a small one, and for NULL."""
    if record == NULL or not is_big(record):
        return 0
    return big_value(record).type.bytes(big_value(record), 0)


cdef void notify_stored(const char* record) noexcept nogil:
    """Tells the type of an existing value that this is the record of its new key."""
    if is_big(record) and big_value(record).type.stored != NULL:
        big_value(record).type.stored(record)


cdef int64_t part_due_ms(const char* record) noexcept nogil:
    """The earliest expiry time of any part of the value; 0 if no part has one."""
    cdef const Type* type = type_of(record)
    return 0 if type == NULL or type.due_ms == NULL else type.due_ms(record)


cdef object held(const char* record):
    """The record's value as a Python object. A big value is shared, so the object sees later changes."""
    cdef const Type* type = type_of(record)
    cdef Held made
    if type.shown != NULL:
        return type.shown(record)
    made = taken(new_record(NULL, 0, record[0] & (KIND | TYPE), value_of(record), value_bytes(record), 0, NULL))
    if is_big(record):
        shared(big_value(record))
    return made


cdef object taken(char* record):
    """Wraps a record in a Python object, which takes ownership of it."""
    cdef Held made = _classes[type_of(record).name]()
    made.record = record
    return made


cdef object made_of(int kind, Buffer* content):
    """Like `taken`, for a new record made from the buffer's content. Closes the buffer."""
    value = taken(new_record(NULL, 0, kind, content.start, content.size, 0, NULL))
    close(content)
    return value


cdef class Held:
    """A value of any type."""

    def __dealloc__(self):
        if self.record != NULL:
            free_record(self.record)

    def __len__(self):
        return type_of(self.record).length(self.record)

    @property
    def type_name(self):
        """The name that TYPE reports."""
        return <bytes> type_of(self.record).name

    def encoding(self):
        """The name that OBJECT ENCODING reports."""
        return <bytes> type_of(self.record).encoding(self.record)

    def copy(self):
        """An independent copy of the value."""
        cdef Held other = held(self.record)
        cdef Value* copied
        if is_big(self.record):
            copied = big_value(self.record).type.copy(big_value(self.record))
            free_record(other.record)
            other.record = new_record(NULL, 0, VALUE, <const char*> &copied, 8, 0, NULL)
        return other

    def total_bytes(self):
        """The value's memory, inside and outside its record."""
        return value_bytes(self.record) + self.memory_bytes(0)

    def memory_bytes(self, size_t samples=5):
        """The value's memory outside its record, estimated from `samples` elements (0: all)."""
        return big_value(self.record).type.bytes(big_value(self.record), samples) if is_big(self.record) else 0
