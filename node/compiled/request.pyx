# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""What the commands of this folder work with, beside what all have (node.engine.request): words as `bytes`, and keys that only
they can place. Who reads requests, and tells others of the changes, is plane.pyx.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from cpython.list cimport PyList_GET_SIZE

from node.engine.crc16 cimport slot_of


cdef class Request(Whole):
    """The one at hand: the same object serves one after the other."""

    # The words

    cdef object word(self, int word):
        """A word of the request as `bytes`."""
        return PyBytes_FromStringAndSize(self.words[word], self.sizes[word])

    cdef bint place_key(self, int word) noexcept:
        """Notes a key that stands where only the handler knows, in their order; whether it is served here."""
        cdef int slot = slot_of(self.words[word], self.sizes[word])
        self.key_slots[word] = slot
        self.first_key = self.first_key or word
        return self._served[slot] and (slot == self.key_slots[self.first_key] or not self._by_slot)

    # Who is told of changes

    cdef bint has_followers(self) noexcept:
        """Whether replicas, the AOF or somebody else are told of changes."""
        return PyList_GET_SIZE(self._sinks) != 0 or PyList_GET_SIZE(self._watchers) != 0

    cdef bint is_watched(self) noexcept:
        """Whether somebody looks at changes one by one."""
        return self.has_followers() and not self._tells_bytes
