# cython: language_level=3
"""Checks the sum of all clients' output, whose pieces are too small to be checked one by one.

Output is counted as it is queued, and the system is asked after every CHECK_EVERY_BYTES. Once memory is short, all output
may still grow by GRACE_BYTES, so clients that read promptly go on. Beyond that there is no *room*: reads get an error and
subscribers are disconnected, but a write that has run keeps its reply. Freed output may leave holes that nothing fits,
so there is no room either with less than LAST_BYTES free. Memory is then *exhausted*, and clients that send requests
without reading are disconnected too.

Workers share the figures without a lock; they are estimates.
"""

from libc.stdint cimport INT64_MAX, int64_t

from node.base.atomics cimport peek_size, poke_size
from node.base.clock cimport now_ns
from node.base.free_memory cimport can_allocate

from node.base.free_memory import is_available
from node.engine.core.memory import exempt_bytes

cdef enum:
    CHECK_EVERY_BYTES = 1 << 20
    GRACE_BYTES = 4 << 20
    LAST_BYTES = 7 << 20
    REFUSAL_US = 1000  # asking the system for each refusal would be slow

cdef enum State:
    ROOM
    NO_ROOM
    EXHAUSTED

cdef size_t _unchecked_bytes = 0, _refusal = NO_ROOM, _refused_until_us = 0
cdef size_t _least_exempt_bytes = INT64_MAX  # since memory became short


cdef void count_output(size_t size) noexcept nogil:
    poke_size(&_unchecked_bytes, peek_size(&_unchecked_bytes) + size)


cdef bint has_output_room(size_t size) noexcept nogil:
    return _state(size) == ROOM


cdef bint is_output_exhausted() noexcept nogil:
    return _state(0) == EXHAUSTED


cdef State _state(size_t size) noexcept nogil:
    cdef State state = ROOM
    if peek_size(&_unchecked_bytes) < CHECK_EVERY_BYTES:
        return ROOM
    cdef size_t now_us = now_ns() // 1000
    if now_us < peek_size(&_refused_until_us):
        return <State> peek_size(&_refusal)
    if can_allocate(size + CHECK_EVERY_BYTES):
        poke_size(&_least_exempt_bytes, INT64_MAX)
    else:
        state = _state_while_short(size)
    if state == ROOM:
        poke_size(&_unchecked_bytes, 0)
    elif not size:  # else less may fit
        poke_size(&_refusal, state)
        poke_size(&_refused_until_us, now_us + REFUSAL_US)
    return state


cdef State _state_while_short(size_t size) noexcept with gil:
    cdef size_t now_bytes = max(<int64_t> exempt_bytes(), 0)
    cdef size_t least_bytes = min(peek_size(&_least_exempt_bytes), now_bytes)
    poke_size(&_least_exempt_bytes, least_bytes)
    if now_bytes > GRACE_BYTES and not is_available(LAST_BYTES):  # the holes stay when the output has gone
        return EXHAUSTED
    return ROOM if now_bytes - least_bytes + size <= GRACE_BYTES else NO_ROOM
