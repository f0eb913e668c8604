# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The owner of each slot, as a table."""

from libc.string cimport memset


cdef class Owners:
    """The base of `node.proxy.peers.topology.Topology`, which raises `version` and has `list_owners` and `list_ids`.

    Each owner has a number, which is 0 for none.
    """

    def __cinit__(self):
        self.version = 1

    cpdef owner(self, int slot):
        """Returns the address of the slot's owner; None if it has no reachable owner."""
        self._update()
        return self._addresses[self.numbers[slot]]

    cpdef dict node_ids(self):
        """The ID of the node at each address."""
        self._update()
        return self._ids

    cdef int _update(self) except -1:
        cdef int first, last, slot, number
        if self._known_version == self.version:
            return 0
        self._known_version, self._addresses, self._ids = self.version, [None], self.list_ids()
        memset(self.numbers, 0, sizeof(self.numbers))
        for address, ranges in self.list_owners():
            number = len(self._addresses)
            self._addresses.append(address)
            for first, last in ranges:
                for slot in range(first, last + 1):
                    self.numbers[slot] = number
        return 0
