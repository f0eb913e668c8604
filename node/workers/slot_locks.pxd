"""See slot_locks.pyx."""

from libc.stdint cimport int64_t, uint8_t, uint16_t, uint64_t

from node.base.atomics cimport peek_byte, replace_byte
from node.engine.keyspace.slots cimport SLOTS, slot_owners


cdef extern from * nogil:
    """
    #ifdef __x86_64__
    #define shoal_prefetch_to_write(byte) __asm__ volatile("prefetchw %0" : : "m"(*(byte)))
    #else
    #define shoal_prefetch_to_write(byte) __builtin_prefetch(byte, 1)
    #endif
    """
    void _prefetch_to_write "shoal_prefetch_to_write"(const uint8_t* byte)


cdef struct SlotLocks:  # of a worker
    int worker
    int count
    int is_awaited  # another worker sleeps until it unlocks
    bint has_token
    uint64_t ticket  # while it waits for slots: the lower, the longer it has waited; else 0
    int64_t waited_ns  # asleep, since the worker last reset it
    int rival  # the worker that it last waited for
    uint16_t[SLOTS] slots


cdef SlotLocks* locks_of(int worker) noexcept nogil
cdef bint lock_slots(SlotLocks* locks, const int* slots, size_t count) noexcept nogil
cdef void unlock_slots(SlotLocks* locks) noexcept nogil
cdef bint acquire_token(SlotLocks* locks) noexcept nogil
cdef void release_token(SlotLocks* locks) noexcept nogil


cdef inline void prefetch_lock(int slot) noexcept nogil:
    _prefetch_to_write(&slot_owners[slot])


cdef inline bint try_slot(SlotLocks* locks, int slot) noexcept nogil:
    """Locks a slot if it is free; returns whether the worker has it now."""
    cdef uint8_t owner = peek_byte(&slot_owners[slot])
    if owner or not replace_byte(&slot_owners[slot], 0, <uint8_t> locks.worker):
        return owner == locks.worker
    locks.slots[locks.count] = <uint16_t> slot
    locks.count += 1
    return True
