# cython: language_level=3, boundscheck=False, wraparound=False
"""Frees large objects in slices, so that no client waits while a set of a million members is freed.

The caller frees the first thousand elements, which for most objects is all of them. The rest is queued for
the timer (`free_for`), or freed at once if the directive for that reason says so (lazyfree-lazy-…). A command
that removes many keys frees at most `PIECES` of them itself.

Commands can drop objects faster than the timer frees them. So memory has a *ceiling* while the queue is not
empty: what was in use when it began, plus `GROWTH_BYTES`. Above it, callers go on freeing their own objects.
"""

from libc.stdint cimport int64_t

from node.base.clock cimport now_ns
from node.base.parallel cimport CACHE_LINE_BYTES, THREADS_MAX, Mutex, lock, pthread_mutex_init, thread_number, unlock
from node.engine.core.memory cimport counted_bytes, resized


cdef enum:
    PIECES = 16  # about a millisecond
    GROWTH_BYTES = 4 << 20


cdef struct Pending:
    void* thing
    Free free
    size_t at
    bint counts


cdef struct Occasion:  # of a thread's frees
    int reason
    int64_t pieces  # that it has freed synchronously
    char[CACHE_LINE_BYTES] _apart


cdef Occasion[THREADS_MAX] _occasions
cdef Mutex _mutex  # of the queue
pthread_mutex_init(&_mutex, NULL)

cdef Pending* _queue = NULL
cdef size_t _size = 0, _capacity = 0
cdef size_t _pending = 0, _freed = 0  # whole objects only: parts of other objects do not count
cdef Py_ssize_t _ceiling_bytes = 0
cdef bint[REASONS] _later

_later[REPLACED] = _later[DELETED] = _later[UNLINKED] = _later[EXPIRED] = _later[EVICTED] = _later[IN_SLICES] = True


cdef int because(int reason) noexcept nogil:
    """Sets the reason for the frees that follow; returns the previous reason, for the caller to restore."""
    cdef Occasion* occasion = &_occasions[thread_number()]
    cdef int before = occasion.reason
    occasion.reason, occasion.pieces = reason, 0
    return before


cdef bint may_wait(int reason) noexcept nogil:
    """Whether lazy freeing is on for this reason."""
    return _later[reason]


cdef bint _is_above_ceiling() noexcept nogil:
    lock(&_mutex)
    cdef bint is_above = _size and counted_bytes() > _ceiling_bytes
    unlock(&_mutex)
    return is_above


cdef void let_go(void* thing, Free free) noexcept nogil:
    """Frees an object that has no owner left, either completely or by queueing the rest for later."""
    global _queue, _size, _capacity, _pending, _ceiling_bytes
    cdef Occasion* occasion = &_occasions[thread_number()]
    cdef size_t at = 0
    if not _later[occasion.reason]:
        while free(thing, &at):
            pass
        return
    if occasion.reason == REPLACED or (occasion.reason != IN_SLICES and occasion.pieces < PIECES):
        occasion.pieces += 1
        if not free(thing, &at):
            return
    while occasion.reason != IN_SLICES and _is_above_ceiling():
        if not free(thing, &at):
            return
    lock(&_mutex)
    if not _size:
        _ceiling_bytes = counted_bytes() + GROWTH_BYTES
    if _size == _capacity:
        _capacity = 2 * _capacity or 64
        _queue = <Pending*> resized(_queue, _capacity * sizeof(Pending))
    _queue[_size] = Pending(thing, free, at, occasion.reason != IN_SLICES)
    _pending += _queue[_size].counts
    _size += 1
    unlock(&_mutex)


cdef void _free_piece() noexcept nogil:
    """Frees one piece of the last object in the queue. This may append the object's parts to the queue."""
    global _size, _pending, _freed
    cdef size_t nth = _size - 1
    cdef size_t at = _queue[nth].at
    if _queue[nth].free(_queue[nth].thing, &at):
        _queue[nth].at = at
        return
    _pending -= _queue[nth].counts
    _freed += _queue[nth].counts
    _size -= 1
    _queue[nth] = _queue[_size]


def free_for(double slice_s):
    """Frees queued objects for about `slice_s` seconds; returns whether any are left."""
    cdef int64_t end_ns = now_ns() + <int64_t> (slice_s * 1e9)
    cdef int before = because(IN_SLICES)
    while _size:
        _free_piece()
        if now_ns() >= end_ns:
            break
    because(before)
    return _size != 0


def drop_last(list things not None):
    """Drops the last item of `things`. A large item is freed in slices."""
    cdef int before = because(IN_SLICES)
    things.pop()
    because(before)


def drop_all(list things not None):
    """Drops all of `things` and frees them at once."""
    cdef int before = because(FLUSHED)
    things.clear()
    because(before)


def free_later(int reason, *, bint later):
    """Turns lazy freeing on or off for this reason."""
    _later[reason] = later


def is_idle():
    """Whether the queue is empty."""
    lock(&_mutex)
    cdef bint is_empty = _size == 0
    unlock(&_mutex)
    return is_empty


def pending():
    """How many values are waiting to be freed."""
    return _pending


def freed():
    """How many values were freed lazily since the last `reset_freed`."""
    return _freed


def reset_freed():
    global _freed
    _freed = 0


globals().update(REPLACED=REPLACED, UNLINKED=UNLINKED, DELETED=DELETED, EXPIRED=EXPIRED, EVICTED=EVICTED, GROWTH_BYTES=GROWTH_BYTES)
