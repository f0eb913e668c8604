# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Extends `node.engine.request` for the commands of this folder.

It adds arguments as `bytes`, and keys that only the handler can locate. plane.pyx reads the requests and
propagates the changes.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from cpython.list cimport PyList_GET_SIZE

from node.engine.crc16 cimport slot_of


cdef class Request(Whole):
    """The current request. The same object is reused for each one."""

    # Arguments

    cdef object arg(self, int arg):
        """An argument as `bytes`."""
        return PyBytes_FromStringAndSize(self.argv[arg], self.sizes[arg])

    cdef bint position_key(self, int arg) noexcept:
        """Registers a key that only the handler can locate; call in order. True if it is served here."""
        cdef int slot = slot_of(self.argv[arg], self.sizes[arg])
        self.key_slots[arg] = slot
        self.first_key = self.first_key or arg
        return self._served[slot] and (slot == self.key_slots[self.first_key] or not self._by_slot)

    # Propagation

    cdef bint has_followers(self) noexcept:
        """Whether changes go to replicas, the AOF or a watcher."""
        return PyList_GET_SIZE(self._sinks) != 0 or PyList_GET_SIZE(self._watchers) != 0

    cdef bint is_watched(self) noexcept:
        """Whether a watcher or sink needs each change separately."""
        return self.has_followers() and not self._tells_bytes
