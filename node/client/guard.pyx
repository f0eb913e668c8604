# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""What a reply may show on a primary whose shard has an active record (`gossip.durable`).

A reply leaves at once if the last changes of its slots are within `visible_offset`, and its request arrived before the
lease ends. Otherwise it is held. `node.dispatch.holding` decides that, and `node.replication.confirmation` releases it.

Without a record, and on a replica, it is on with `appendfsync always`. Its offsets are then positions in the append-only
file, of which the synced ones are visible, and no lease is needed.

Times are those of `lease_clock_ms`. Workers read the offsets without a lock; the lease changes only while they are stopped.
"""

cimport cython
from libc.string cimport memset

from node.base.atomics cimport poke_int64
from node.base.clock cimport clock_gettime, timespec
from node.base.parallel cimport ensure_node_lock
from node.engine.core.memory cimport allocate, free


cdef extern from "<time.h>":
    int CLOCK_BOOTTIME

cdef enum:
    ASK_AGAIN_MS = 20  # one request for a lease covers the replies of a longer time than this


cpdef int64_t lease_clock_ms() noexcept nogil:
    """Reads a clock that counts time in suspend."""
    cdef timespec now
    clock_gettime(CLOCK_BOOTTIME, &now)
    return <int64_t> now.tv_sec * 1000 + now.tv_nsec // 1000000


@cython.final
cdef class ReplyGuard:
    """Any thread may call `on_lease_wanted`, with the node's lock."""

    def __dealloc__(self):
        free(self.changed_at)

    def turn_on(self, *, bint has_record):
        """Starts over: any slot may have been changed by the last change."""
        cdef int64_t* offsets = <int64_t*> allocate((ALL_SLOTS + 1) * sizeof(int64_t))
        memset(offsets, 0, ALL_SLOTS * sizeof(int64_t))
        free(self.changed_at)
        offsets[<int> ALL_SLOTS] = self.last_change = self.data_offset[0]
        self.changed_at, self.visible_offset, self.is_on, self.has_record = offsets, NO_OFFSET, True, has_record

    def turn_off(self):
        self.is_on = self.has_record = False

    def last_change_of(self, int slot):
        """The offset of the slot's last change; only while the guard is on."""
        return max(self.changed_at[slot], self.changed_at[<int> ALL_SLOTS])

    cdef int64_t use_lease(self) except -1 nogil:
        """Returns the time, and asks for a new lease if little of it is left."""
        cdef int64_t now_ms = lease_clock_ms()
        if now_ms >= self.renew_from_ms and now_ms >= peek_int64(&self._asked_ms) + ASK_AGAIN_MS:
            poke_int64(&self._asked_ms, now_ms)
            ensure_node_lock()
            with gil:
                self.on_lease_wanted()
        return now_ms
