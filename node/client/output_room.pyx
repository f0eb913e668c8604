# cython: language_level=3
"""Checks the sum of all clients' output, whose pieces are too small to be checked one by one.

All output is exempt from maxmemory, so the allocator's total of exempt bytes has that sum, whatever path a reply takes.
Freed output may leave holes that nothing fits, so only its rises are added up, and the system is asked after every
CHECK_EVERY_BYTES of them.

Once memory is short, the total may still grow by GRACE_BYTES, so clients that read promptly go on. Beyond that there is no
*room*: reads get an error and subscribers are disconnected, but a write that has run keeps its reply. With less than
LAST_BYTES free, memory is *exhausted*: clients that do not read, or whose pipelines must wait, are disconnected too. Requests
that may both write and have a long reply are refused before they run. An error replaces such a reply only if it has to pass a link.

Workers share the figures without a lock; they are estimates.
"""

from libc.stdint cimport INT64_MAX

from node.base.atomics cimport peek_size, poke_size
from node.base.clock cimport now_ns
from node.base.free_memory cimport can_allocate
from node.engine.core.memory cimport exempt_bytes

from node.base.free_memory import is_available
from node.registry.spec import Trait

cdef enum:
    CHECK_EVERY_BYTES = 1 << 20
    GRACE_BYTES = 4 << 20
    LAST_BYTES = 7 << 20
    SHORT_REPORT_BYTES = 16384
    REFUSAL_US = 1000  # asking the system for each refusal would be slow

cdef enum State:
    ROOM
    NO_ROOM
    EXHAUSTED

cdef size_t _refusal = NO_ROOM, _refused_until_us = 0
cdef size_t _seen_bytes = 0, _unchecked_bytes = 0
cdef size_t _least_exempt_bytes = INT64_MAX  # since memory was last found ample


cdef bint has_output_room(size_t size) noexcept nogil:
    return _state(size) == ROOM


cpdef bint has_report_room(size_t size) noexcept nogil:
    """For a reply such as that to INFO or CLIENT LIST. An operator needs those most while there is no room."""
    return size <= SHORT_REPORT_BYTES or not is_output_exhausted()


cdef bint is_output_exhausted() noexcept nogil:
    return _state(0) == EXHAUSTED


cdef bint keeps_reply(Command command) noexcept with gil:
    return command.spec.traits & Trait.KEEPS_REPLY


cdef State _state(size_t size) noexcept nogil:
    cdef State state = ROOM
    cdef size_t now_bytes = max(exempt_bytes(), 0), seen_bytes = peek_size(&_seen_bytes)
    if now_bytes < peek_size(&_least_exempt_bytes):
        poke_size(&_least_exempt_bytes, now_bytes)
    if now_bytes + size <= GRACE_BYTES:
        return ROOM
    poke_size(&_seen_bytes, now_bytes)
    poke_size(&_unchecked_bytes, peek_size(&_unchecked_bytes) + now_bytes - min(seen_bytes, now_bytes))
    if peek_size(&_unchecked_bytes) + size < CHECK_EVERY_BYTES:
        return ROOM
    cdef size_t now_us = now_ns() // 1000
    if now_us < peek_size(&_refused_until_us) and peek_size(&_unchecked_bytes) < 2 * CHECK_EVERY_BYTES:
        return <State> peek_size(&_refusal)
    if can_allocate(size + CHECK_EVERY_BYTES):
        poke_size(&_least_exempt_bytes, INT64_MAX)
    else:
        state = _state_while_short(now_bytes, size)
    if state == ROOM:
        poke_size(&_unchecked_bytes, 0)
    elif not size:  # else less may fit
        poke_size(&_unchecked_bytes, CHECK_EVERY_BYTES)
        poke_size(&_refusal, state)
        poke_size(&_refused_until_us, now_us + REFUSAL_US)
    return state


cdef State _state_while_short(size_t now_bytes, size_t size) noexcept with gil:
    cdef size_t least_bytes = min(peek_size(&_least_exempt_bytes), now_bytes)
    if now_bytes > GRACE_BYTES and not is_available(LAST_BYTES):  # the holes stay when the output has gone
        return EXHAUSTED
    return ROOM if now_bytes - least_bytes + size <= GRACE_BYTES else NO_ROOM
