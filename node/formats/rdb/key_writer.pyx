# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Writes tables as RDB records (see `node.formats.rdb.file`), without a Python object per key or value.

Writing modifies nothing that it reads, not even a reference count, so a saving child process copies almost
none of its shared memory.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport uint64_t

from node.engine.files.codes cimport OP_EXPIRE_MS, OP_FREQ, OP_IDLE
from node.engine.keyspace.slots cimport SLOTS, Slots, table_at
from node.engine.core.buffer cimport Buffer, append, clear, reserve
from node.engine.files.value cimport STRING_CODE, close_saving, save_value
from node.engine.files.writing cimport write_length, write_string, write_time
from node.engine.core.memory cimport prefetch
from node.engine.core.records cimport (
    KIND, PACKED, TIMED, big_value, expiry_of, is_big, key_bytes, key_of, lru_of, record_bytes,
)
from node.engine.strings.big cimport big_string, is_big_string
from node.engine.core.table cimport Bucket, Table, record_at
from node.engine.core.values cimport Saving


cdef enum:
    AHEAD = 16  # bucket entries whose keys are prefetched together
    LINE_BYTES = 64
    STEP_BYTES = 16384
    FETCHED_LINES = 4  # cache lines prefetched for a small collection
    LONG_BYTES = 1 << 20  # a longer string is not compressed, and is written in steps


cdef inline void _put_byte(Buffer* out, int byte) noexcept nogil:
    reserve(out, 1)[0] = <char> byte
    out.size += 1


cdef int _put_usage(Buffer* out, const char* record, usage) except -1:
    """Writes a key's idle time or frequency, if known."""
    idle_s, freq = usage(lru_of(record))
    if idle_s is not None:
        _put_byte(out, OP_IDLE)
        write_length(out, idle_s)
    if freq is not None:
        _put_byte(out, OP_FREQ)
        _put_byte(out, freq)
    return 0


cdef inline bint _is_long_string(const char* record) noexcept nogil:
    return is_big(record) and is_big_string(record) and big_string(record).size > LONG_BYTES


cdef void _put_more(Saving* to, const char* record) noexcept nogil:
    """Writes the next step of a value."""
    cdef size_t size
    if not _is_long_string(record):
        save_value(record, to)
        return
    size = min(big_string(record).size - to.position, <size_t> STEP_BYTES)
    append(&to.out, big_string(record).start + to.position, size)
    to.position += size
    to.goes_on = to.position < big_string(record).size


cdef int _put_key(Saving* to, const char* record, usage) except -1:
    """Writes the metadata, the key and the value's first step. The type code is filled in afterwards."""
    cdef size_t code_at
    cdef int code = STRING_CODE
    if record[0] & TIMED:
        _put_byte(&to.out, OP_EXPIRE_MS)
        write_time(&to.out, expiry_of(record))
    if usage is not None:
        _put_usage(&to.out, record, usage)
    code_at = to.out.size
    _put_byte(&to.out, 0)
    write_string(&to.out, key_of(record), key_bytes(record), to.compresses)
    if _is_long_string(record):
        write_length(&to.out, big_string(record).size)
        to.position, to.goes_on = 0, True
    else:
        code = save_value(record, to)
    to.out.start[code_at] = <char> code
    return 0


cdef void _fetch(const uint64_t* entries, size_t count) noexcept nogil:
    """Prefetches keys and values. They are scattered in memory, and fetching them together costs one wait."""
    cdef size_t at, line
    cdef const char* record
    for at in range(count):
        prefetch(record_at(&entries[at]))
    for at in range(count):
        record = record_at(&entries[at])
        if record == NULL:
            continue
        if record[0] & KIND >= PACKED:
            for line in range(1, min(record_bytes(record) // LINE_BYTES + 1, <size_t> FETCHED_LINES)):
                prefetch(record + line * LINE_BYTES)
        elif is_big(record):
            prefetch(big_value(record))


cdef void _prefetch(Slots slots, int slot) noexcept nogil:
    """Prefetches the next slots' tables, buckets and records, one stage per call: most slots are small."""
    cdef const Bucket* bucket
    cdef size_t at
    if slot + 3 >= SLOTS:
        return
    prefetch(table_at(slots, slot + 3))
    if table_at(slots, slot + 2) != NULL:
        prefetch(table_at(slots, slot + 2).directory[0])
        prefetch(<const char*> table_at(slots, slot + 2).directory[0] + LINE_BYTES)
    if table_at(slots, slot + 1) != NULL:
        bucket = table_at(slots, slot + 1).directory[0]
        for at in range(min(<size_t> AHEAD, bucket.capacity)):
            prefetch(record_at(&bucket.entries[at]))


cdef class TableWriter:
    """Writes a database's keys and values. The tables must not change between steps.

    Each `step()` returns the next bytes; `goes_on` says whether there may be more, and `keys` how many keys
    the step started. `reader` selects the format for hashes with expiring fields: see
    `node.formats.rdb.primitives.RdbDialect`. `usage` decodes a key's LRU/LFU data.
    """

    cdef Slots _slots
    cdef object _usage
    cdef int _slot
    cdef size_t _index, _position  # position of the next key in that slot
    cdef const char* _record  # the record with a partly written value, while `_saving.goes_on`
    cdef Saving _saving
    cdef readonly bint goes_on
    cdef readonly size_t keys

    def __init__(self, Slots slots not None, bint compresses, int reader, usage):
        self._slots, self._usage, self.goes_on = slots, usage, True
        self._saving.compresses, self._saving.reader, self._saving.in_steps = compresses, reader, True

    def __dealloc__(self):
        close_saving(&self._saving)

    def step(self, size_t bytes_max):
        """The next bytes, about `bytes_max`; a step may overshoot."""
        cdef Saving* to = &self._saving
        clear(&to.out)
        self.keys = 0
        while to.goes_on and to.out.size < bytes_max:
            _put_more(to, self._record)
        while self.goes_on and not to.goes_on and to.out.size < bytes_max:
            self._write_on(bytes_max)
        return PyBytes_FromStringAndSize(to.out.start, to.out.size)

    cdef int _write_on(self, size_t bytes_max) except -1:
        """Writes a bucket's keys, until the output is large enough or a value needs more steps."""
        cdef Saving* to = &self._saving
        cdef Bucket* bucket
        cdef const char* record
        cdef const Table* table
        while self._slot < SLOTS and table_at(self._slots, self._slot) == NULL:
            self._slot += 1
        if self._slot == SLOTS:
            self.goes_on = False
            return 0
        table = table_at(self._slots, self._slot)
        bucket = table.directory[self._index]
        if self._index >> bucket.depth == 0:
            while self._position < bucket.capacity:
                if self._position % AHEAD == 0:
                    _fetch(&bucket.entries[self._position], min(<size_t> AHEAD, bucket.capacity - self._position))
                record = record_at(&bucket.entries[self._position])
                self._position += 1
                if record == NULL:
                    continue
                _put_key(to, record, self._usage)
                self.keys += 1
                while to.goes_on and to.out.size < bytes_max:
                    _put_more(to, record)
                if to.out.size >= bytes_max:
                    self._record = record
                    return 0
        self._position = 0
        self._index += 1
        if self._index >> table.depth:
            self._slot, self._index = self._slot + 1, 0
            _prefetch(self._slots, self._slot)
        return 0
