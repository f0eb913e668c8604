# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The conditions of a node that decide whether a command may run. Each is cleared by the code that set it."""

from libc.stdlib cimport calloc, free

cdef enum:
    SLOTS = 16384


cdef class ServerState:
    """The conditions that decide whether a command may run.

    A slot is *held* while requests for it may have to wait, because its keys are moving to another node.
    """

    def __dealloc__(self):
        free(self.holds)
        free(self.reserved)

    def set(self, int flag, bint is_on):
        self.flags = self.flags | flag if is_on else self.flags & ~flag

    def __contains__(self, int flag):
        return self.flags & flag != 0

    cdef int begin_reserving(self) except -1:
        if self.reserved == NULL:
            self.reserved = <int*> calloc(SLOTS, sizeof(int))
            if self.reserved == NULL:
                raise MemoryError
        self.flags |= SLOTS_RESERVED
        return 0

    def hold_slot(self, int slot):
        """Holds nest: each needs its own `release_slot`."""
        if self.holds == NULL:
            self.holds = <uint32_t*> calloc(SLOTS, sizeof(uint32_t))
            if self.holds == NULL:
                raise MemoryError
            self.flags |= SLOTS_HELD
        self.holds[slot] += 1
        self._hold_count += 1

    def release_slot(self, int slot):
        assert self.holds != NULL and self.holds[slot], "the slot is held"
        self.holds[slot] -= 1
        self._hold_count -= 1
        if not self._hold_count:
            free(self.holds)
            self.holds = NULL
            self.flags &= ~SLOTS_HELD
