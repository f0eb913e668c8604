# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Encodes a snapshot's keys as RDB records (see `node.formats.rdb.file`)."""

cimport cython
from libc.stdint cimport int64_t

from node.engine.core.buffer cimport Buffer, reserve
from node.engine.core.records cimport TIMED, expiry_of, key_bytes, key_of, lru_of
from node.engine.core.values cimport Saving
from node.engine.files.codes cimport OP_EXPIRE_MS, OP_FREQ, OP_IDLE, OP_RESIZE_DB, OP_SELECT_DB
from node.engine.files.value cimport save_value
from node.engine.files.writing cimport write_length, write_string, write_time
from node.engine.keyspace.snapshot cimport Encoder
from node.engine.keyspace.use_clock cimport FREQUENCIES, TIMES, UseClock


cdef inline void _put_byte(Buffer* out, int byte) noexcept nogil:
    reserve(out, 1)[0] = <char> byte
    out.size += 1


@cython.final
cdef class RdbEncoder(Encoder):
    """`reader` selects the format for hashes with expiring fields: see `node.formats.rdb.primitives.RdbDialect`.

    With `usage`, a clock and the time, each key's idle time or frequency is written too.
    """

    cdef UseClock _uses
    cdef int64_t _now_ms

    def __init__(self, bint compresses, int reader, usage):
        self.compresses, self.reader = compresses, reader
        if usage is not None:
            self._uses, self._now_ms = usage

    cdef void select(self, Buffer* out, int db, size_t key_count, size_t expire_count) noexcept nogil:
        _put_byte(out, OP_SELECT_DB)
        write_length(out, db)
        if key_count:
            _put_byte(out, OP_RESIZE_DB)
            write_length(out, key_count)
            write_length(out, expire_count)

    cdef void write(self, const char* record, Saving* to) noexcept nogil:
        cdef size_t code_at
        cdef int code
        if to.goes_on:
            save_value(record, to)
            return
        if record[0] & TIMED:
            _put_byte(&to.out, OP_EXPIRE_MS)
            write_time(&to.out, expiry_of(record))
        if self._uses is not None:
            self._put_usage(&to.out, record)
        code_at = to.out.size  # the type code is known after the value's first step
        _put_byte(&to.out, 0)
        write_string(&to.out, key_of(record), key_bytes(record), to.compresses)
        code = save_value(record, to)
        to.out.start[code_at] = <char> code

    cdef void _put_usage(self, Buffer* out, const char* record) noexcept nogil:
        if self._uses.observed == TIMES:
            _put_byte(out, OP_IDLE)
            write_length(out, self._uses.idle_ms(lru_of(record), self._now_ms) // 1000)
        elif self._uses.observed == FREQUENCIES:
            _put_byte(out, OP_FREQ)
            _put_byte(out, <int> self._uses.frequency(lru_of(record), self._now_ms))
