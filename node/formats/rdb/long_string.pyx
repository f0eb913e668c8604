# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""A long string of an RDB file, which is loaded as its pieces arrive so that it is never in memory twice."""

from libc.string cimport memcpy

from node.engine.core.blob cimport expect_bytes
from node.engine.core.buffer cimport Buffer, close
from node.engine.core.memory cimport resized
from node.engine.core.records cimport VALUE, new_record
from node.engine.core.values cimport Held
from node.engine.strings.big cimport string_of


cdef class LongString(Held):
    """A value once no bytes are `missing`. Its memory grows with what has arrived, whatever is announced."""

    cdef Buffer _arrived
    cdef readonly size_t missing

    def __init__(self, size_t size):
        self.missing = size
        expect_bytes(&self._arrived, size)

    def __dealloc__(self):
        close(&self._arrived)

    def extend(self, bytes data not None, size_t start):
        """Takes its next bytes from offset `start` of `data`; returns the offset after them."""
        cdef Buffer* arrived = &self._arrived
        cdef size_t size = min(<size_t> len(data) - start, self.missing)
        if arrived.size + size >= arrived.capacity:
            arrived.capacity = arrived.size + min(self.missing, arrived.size + size) + 1
            arrived.start = <char*> resized(arrived.start, arrived.capacity)
        memcpy(arrived.start + arrived.size, <const char*> data + start, size)
        arrived.size += size
        self.missing -= size
        if not self.missing:
            string = string_of(arrived)
            self.record = new_record(NULL, 0, VALUE, <const char*> &string, sizeof(string), 0, NULL)
        return start + size
