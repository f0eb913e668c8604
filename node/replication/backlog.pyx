# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The backlog: the last bytes of the replication stream, for replicas that come back after a short absence.

A ring buffer of at most `size_bytes`. It grows as it fills, and then overwrites its oldest bytes. Offsets
count the bytes of the stream from 1, so the byte after offset n is at n + 1.

Source: https://redis.io/docs/management/replication/, "How Redis replication works".
"""

from libc.string cimport memcpy

from node.engine.core.memory cimport allocated_bytes, free, resized


cdef class Backlog:
    """Holds the bytes from offset `first` to offset `last` (`last` is `first - 1` when it is empty)."""

    def __init__(self, int64_t size_bytes, int64_t offset):
        """`offset` is the stream's current offset; the first byte appended is at `offset + 1`."""
        self.size_bytes, self.last = size_bytes, offset

    def __dealloc__(self):
        free(self._ring)

    def __len__(self):
        return self._held

    @property
    def first(self):
        return self.last - <int64_t> self._held + 1

    def append(self, bytes data not None):
        self.add(data, len(data))

    cdef void add(self, const char* data, size_t size) noexcept nogil:
        cdef size_t portion, most = self.size_bytes
        cdef const char* start = data + size - min(size, most)
        self.last += size
        size = min(size, most)
        if self._held + size > self._capacity and self._capacity < most:
            self._capacity = min(self._held + size + self._held // 8, most)
            self._ring = <char*> resized(self._ring, self._capacity)
        while size:
            if self._held < most:
                portion = min(size, most - self._held)
                memcpy(self._ring + self._held, start, portion)
                self._held += portion
            else:
                portion = min(size, most - self._at)
                memcpy(self._ring + self._at, start, portion)
                self._at = (self._at + portion) % most
            start += portion
            size -= portion

    def since(self, offset):
        """The bytes from `offset` on (empty if `offset` is `last + 1`); None if they are not held."""
        cdef size_t start
        if not self.first <= offset <= self.last + 1:
            return None
        if offset > self.last:
            return b""
        start = self._at + offset - self.first
        if start >= self._held:
            return self._ring[start - self._held:self._at]
        return self._ring[start:self._held] + self._ring[:self._at]

    def resize(self, int64_t size_bytes):
        """Keeps as many of the latest bytes as the new size allows."""
        cdef char* old = self._ring
        cdef size_t held = self._held, kept = min(held, <size_t> size_bytes), start, portion
        if size_bytes == self.size_bytes:
            return
        self.size_bytes = size_bytes
        if not self._at and self._capacity <= <size_t> size_bytes:
            return
        start = (self._at + held - kept) % held
        portion = min(kept, held - start)
        self._ring, self._held, self._capacity, self._at = <char*> resized(NULL, kept), kept, kept, 0
        memcpy(self._ring, old + start, portion)
        memcpy(self._ring + portion, old, kept - portion)
        free(old)

    def memory_beyond(self, size_t size_bytes):
        """How much memory a resize to that would free."""
        return allocated_bytes(self._ring) - size_bytes if self._capacity > size_bytes else 0
