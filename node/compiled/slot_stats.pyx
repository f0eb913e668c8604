# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""What slots hold, for those who only look: 16,384 of them in a few milliseconds.

`databases` are their `Database.slots`.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from cpython.object cimport PyObject
from libc.stdint cimport int64_t, uint64_t

from node.compiled.slots cimport SLOTS, Slots, table_at
from node.compiled.table cimport Table
from node.engine.buffer cimport Buffer, append, close, reserve
from node.engine.numbers cimport write_integer
from node.engine.records cimport big_value, is_big, record_bytes
from node.engine.table cimport Table as Records, following, table_bytes

cdef enum:
    COUNTERS_MAX = 8
    DIGITS_MAX = 20
    ELEMENTS = 5  # that are measured of a big value


cdef size_t _value_bytes(const char* record) noexcept nogil:
    return big_value(record).type.bytes(big_value(record), ELEMENTS) if is_big(record) else 0


cdef size_t _bytes(const Records* table, size_t samples) noexcept nogil:
    """Memory of a slot's keys in one database, after a look at some of them."""
    cdef size_t total = 0, seen = 0, bucket = 0, place = 0
    cdef const char* record = NULL
    if not table.count:
        return 0
    while seen < samples:
        record = following(table, &bucket, &place)
        if record == NULL:
            break
        total += record_bytes(record) + _value_bytes(record)
        seen += 1
    return total * table.count // seen + table_bytes(table)


cdef size_t _count_in(list databases, Py_ssize_t slot):
    cdef size_t total = 0
    cdef PyObject* table
    for slots in databases:
        table = table_at(<Slots> slots, <int> slot)
        if table != NULL:
            total += (<Table> table).data.count
    return total


cdef size_t _bytes_in(list databases, Py_ssize_t slot, size_t samples):
    cdef size_t total = 0
    cdef PyObject* table
    for slots in databases:
        table = table_at(<Slots> slots, <int> slot)
        if table != NULL:
            total += _bytes(&(<Table> table).data, samples)
    return total


def key_counts(list databases not None):
    """By slot."""
    return [_count_in(databases, slot) for slot in range(SLOTS)] if databases else []


def memory_bytes(list databases not None, size_t samples):
    """By slot, estimated from so many keys of each and database."""
    return [_bytes_in(databases, slot, samples) for slot in range(SLOTS)] if databases else []


def tables_bytes(Slots slots not None):
    """The tables of one database, without keys and values."""
    cdef size_t total = 0
    cdef int slot
    cdef PyObject* table
    for slot in range(SLOTS):
        table = table_at(slots, slot)
        if table != NULL:
            total += table_bytes(&(<Table> table).data)
    return total


cdef void _put_field(Buffer* out, bytes name, uint64_t value):
    append(out, <const char*> name, len(name))
    _put_integer(out, value)


cdef void _put_integer(Buffer* out, uint64_t value) noexcept nogil:
    out.size += write_integer(reserve(out, DIGITS_MAX + 2), <int64_t> value)
    append(out, b"\r\n", 2)


def rows(list databases not None, list slots not None, dict counters not None, size_t samples, bint has_maps):
    """The reply of CLUSTER SLOT-STATS for `slots`. `counters` are arrays of 64-bit numbers by slot, by name."""
    cdef Buffer out
    cdef (uint64_t*)[COUNTERS_MAX] counts
    cdef Py_ssize_t slot, at, count = 0
    cdef list heads = [b"$%d\r\n%b\r\n:" % (len(name), name) for name in map(str.encode, counters)]
    assert len(heads) <= COUNTERS_MAX
    for numbers in counters.values():
        assert numbers.itemsize == sizeof(uint64_t)
        counts[count] = <uint64_t*> <size_t> numbers.buffer_info()[0]
        count += 1
    head = b"\r\n" + (b"%%%d" % (count + 2) if has_maps else b"*%d" % (2 * count + 4)) + b"\r\n$9\r\nkey-count\r\n:"
    out.start, out.size, out.room = NULL, 0, 0
    append(&out, b"*", 1)
    _put_integer(&out, len(slots))
    for slot in slots:
        append(&out, b"*2\r\n:", 5)
        out.size += write_integer(reserve(&out, DIGITS_MAX), slot)
        _put_field(&out, head, _count_in(databases, slot))
        for at in range(count):
            _put_field(&out, heads[at], counts[at][slot])
        _put_field(&out, b"$12\r\nmemory-bytes\r\n:", _bytes_in(databases, slot, samples))
    try:
        return PyBytes_FromStringAndSize(out.start, out.size)
    finally:
        close(&out)
