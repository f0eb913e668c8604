# cython: language_level=3
"""Notices when clients' buffers outgrow their budget. `node.memory.client_eviction` then enforces it.

All buffers are exempt from maxmemory, so the allocator's exempt total shows their growth, whatever path a reply takes.
It is checked against maxmemory-clients and the machine's free memory after every STEP_BYTES of growth. The machine must have
room for another such growth, as one reply.

Once a check fails, no further client is served until the turn has ended and the budget has been enforced. The turn's
replies are sent first, so a client that reads them promptly is no longer among the largest.

Workers share the figures without a lock; they are estimates.
"""

from libc.stdint cimport INT64_MAX, int64_t

from node.base.atomics cimport peek_int64, poke_int64
from node.base.free_memory cimport can_allocate
from node.engine.core.memory cimport exempt_bytes

cdef enum:
    STEP_BYTES = 1 << 20
    MIN_BYTES = 4 << 20  # of the headroom, which clients may use while memory is short
    REPLY_COPIES = 5  # while a script builds a long reply
    EXCEEDED = -1

BUDGET_BYTES_MIN = MIN_BYTES

# Values of the exempt total
cdef int64_t _enforced_bytes = 0  # when the budget was last enforced
cdef int64_t _limit_bytes = INT64_MAX  # at which clients may have reached maxmemory-clients
cdef int64_t _next_check_bytes = STEP_BYTES  # or EXCEEDED


cpdef bint is_over_budget() noexcept nogil:
    """Whether the budget must be enforced before more clients are served."""
    return exempt_bytes() > peek_int64(&_next_check_bytes) and _fails_check()


cdef bint _fails_check() noexcept nogil:
    cdef int64_t now_bytes = exempt_bytes(), due_bytes = peek_int64(&_next_check_bytes)
    cdef bint fits = due_bytes != EXCEEDED and now_bytes <= _limit_bytes and has_room_for(STEP_BYTES + max(now_bytes - due_bytes, 0))
    poke_int64(&_next_check_bytes, now_bytes + STEP_BYTES if fits else EXCEEDED)
    return not fits


cdef bint can_queue(size_t size) noexcept nogil:
    """Whether output may grow in the middle of a command, which cannot wait for the budget to be enforced."""
    return exempt_bytes() + <int64_t> size <= _enforced_bytes + MIN_BYTES or can_allocate(size)


cpdef bint has_room_for(size_t reply_bytes) noexcept nogil:
    """Whether the machine has the memory for a reply of this size, and some to spare."""
    return can_allocate(REPLY_COPIES * reply_bytes + MIN_BYTES)


def is_memory_short():
    """Whether the machine has nothing free beyond the headroom."""
    return not can_allocate(STEP_BYTES)


def allow_growth(size_bytes):
    """Records that the budget has been enforced, and what is left of maxmemory-clients; None without that limit."""
    global _enforced_bytes, _limit_bytes
    _enforced_bytes = max(exempt_bytes(), 0)
    _limit_bytes = INT64_MAX if size_bytes is None else min(_enforced_bytes + size_bytes, INT64_MAX)
    poke_int64(&_next_check_bytes, _enforced_bytes + STEP_BYTES)
