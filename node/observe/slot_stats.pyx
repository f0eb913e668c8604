# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The reply of CLUSTER SLOT-STATS, built a few slots at a time.

`databases` is a list of `Database.slots`.
"""

from cpython.array cimport array
from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport int64_t, uint64_t

from node.engine.keyspace.slots cimport SLOTS, Slots, table_at
from node.engine.core.buffer cimport Buffer, append, close, reserve
from node.engine.core.memory cimport allocate_exempt, free_exempt
from node.engine.core.numbers cimport write_integer
from node.engine.core.records cimport big_value, is_big, record_bytes
from node.engine.core.table cimport Table, following, table_bytes

cdef enum:
    DIGITS_MAX = 20
    ELEMENTS = 5  # measured of a big value


cdef struct Rank:
    uint64_t value
    int slot


cdef size_t _value_bytes(const char* record) noexcept nogil:
    return big_value(record).type.bytes(big_value(record), ELEMENTS) if is_big(record) else 0


cdef size_t _bytes(const Table* table, size_t samples) noexcept nogil:
    """Memory of a slot's keys in one database, estimated from `samples` of them."""
    cdef size_t total = 0, seen = 0, bucket = 0, position = 0
    cdef const char* record = NULL
    if not table.count:
        return 0
    while seen < samples:
        record = following(table, &bucket, &position)
        if record == NULL:
            break
        total += record_bytes(record) + _value_bytes(record)
        seen += 1
    return total * table.count // seen + table_bytes(table)


cdef size_t _count_in(list databases, Py_ssize_t slot):
    cdef size_t total = 0
    cdef Table* table
    for slots in databases:
        table = table_at(<Slots> slots, <int> slot)
        if table != NULL:
            total += table.count
    return total


cdef size_t _bytes_in(list databases, Py_ssize_t slot, size_t samples):
    cdef size_t total = 0
    cdef Table* table
    for slots in databases:
        table = table_at(<Slots> slots, <int> slot)
        if table != NULL:
            total += _bytes(table, samples)
    return total


cdef void _put_integer(Buffer* out, uint64_t value) noexcept nogil:
    out.size += write_integer(reserve(out, DIGITS_MAX + 2), <int64_t> value)
    append(out, b"\r\n", 2)


cdef class SlotStatsReport:
    """Slots are added, then taken out as rows: ordered by `metric`, else by slot.

    `counters` holds arrays of 64-bit numbers by slot, by name. A row shows the value by which it was ordered, so the reply is
    sorted even if keys change in between.
    """

    cdef list _names, _heads, _counts
    cdef Py_ssize_t _metric  # an index into `_names`, or -1
    cdef bint _descending
    cdef Rank* _heap  # the next row is first
    cdef Py_ssize_t _size, _capacity
    cdef size_t _samples

    def __cinit__(self, dict counters not None, Py_ssize_t slots, size_t samples, bint has_maps, metric=None, bint descending=False):
        """At most `slots` may be added. Raises ValueError for an unknown metric."""
        self._names = ["key-count", *counters, "memory-bytes"]
        self._metric = -1 if metric is None else self._names.index(metric)
        self._descending, self._samples, self._capacity = descending, samples, slots
        self._counts = list(counters.values())
        assert all([numbers.itemsize == sizeof(uint64_t) and len(numbers) == SLOTS for numbers in self._counts])
        self._heads = [b"$%d\r\n%b\r\n:" % (len(name), name.encode()) for name in self._names]
        self._heads[0] = (b"%%%d\r\n" % len(self._names) if has_maps else b"*%d\r\n" % (2 * len(self._names))) + self._heads[0]
        self._heap = <Rank*> allocate_exempt(sizeof(Rank) * (slots + 1))

    def __dealloc__(self):
        free_exempt(self._heap)

    def add(self, list databases not None, bytes bitmap not None, int first, int stop):
        """Adds the slots from `first` up to `stop` that are set in `bitmap` (see `SlotSet.bitmap`)."""
        cdef const unsigned char* bits = bitmap
        cdef int slot
        assert 0 <= first <= stop <= SLOTS == 8 * len(bitmap)
        for slot in range(first, stop):
            if bits[slot >> 3] >> (slot & 7) & 1:
                assert self._size < self._capacity
                self._push(Rank(0 if self._metric < 0 else self._measure(databases, self._metric, slot), slot))

    def rows(self, list databases not None, Py_ssize_t count):
        """Takes out the next `count` slots, and returns them encoded."""
        cdef Buffer out
        cdef Rank rank
        cdef Py_ssize_t field
        cdef bytes head
        assert count <= self._size
        out.start, out.size, out.capacity = NULL, 0, 0
        try:
            for _ in range(count):
                rank = self._pop()
                append(&out, b"*2\r\n:", 5)
                _put_integer(&out, rank.slot)
                for field, head in enumerate(self._heads):
                    append(&out, <const char*> head, len(head))
                    _put_integer(&out, rank.value if field == self._metric else self._measure(databases, field, rank.slot))
            return PyBytes_FromStringAndSize(out.start, out.size)
        finally:
            close(&out)

    cdef uint64_t _measure(self, list databases, Py_ssize_t field, int slot) except? 0:
        if field == 0:
            return _count_in(databases, slot)
        if field > len(self._counts):
            return _bytes_in(databases, slot, self._samples)
        return (<array> self._counts[field - 1]).data.as_ulonglongs[slot]

    cdef inline bint _precedes(self, Rank one, Rank other) noexcept:
        if one.value == other.value:
            return one.slot < other.slot
        return (one.value > other.value) == self._descending

    cdef void _push(self, Rank rank) noexcept:
        cdef Py_ssize_t at = self._size
        self._size += 1
        while at and self._precedes(rank, self._heap[(at - 1) // 2]):
            self._heap[at] = self._heap[(at - 1) // 2]
            at = (at - 1) // 2
        self._heap[at] = rank

    cdef Rank _pop(self) noexcept:
        cdef Rank first = self._heap[0], moved = self._heap[self._size - 1]
        cdef Py_ssize_t at = 0, child = 1
        self._size -= 1
        while child < self._size:
            child += child + 1 < self._size and self._precedes(self._heap[child + 1], self._heap[child])
            if not self._precedes(self._heap[child], moved):
                break
            self._heap[at] = self._heap[child]
            at, child = child, 2 * child + 1
        self._heap[at] = moved
        return first
