# cython: language_level=3, boundscheck=False, wraparound=False
"""Freeing large things in slices, so that nobody waits for a set of a million members to go.

Whoever lets go of something frees its first thousand elements, which is all for most. What is left then waits for the timer
(`free_for`), or goes at once where the directive for the reason says so (lazyfree-lazy-…). A command that removes many keys
frees no more than `PIECES` of them itself.
"""

from libc.stdint cimport INT64_MAX, int64_t

from node.compiled.clock cimport now_ns
from node.engine.memory cimport resized


cdef enum:
    PIECES = 16  # about a millisecond


cdef struct Pending:
    void* thing
    Free free
    size_t at
    bint counts


cdef Pending* _queue = NULL
cdef size_t _size = 0, _room = 0
cdef size_t _pending = 0, _freed = 0  # of those that count: parts of others do not
cdef bint[REASONS] _later
cdef int _reason = REPLACED
cdef int64_t _pieces = INT64_MAX  # that are yet to be freed without waiting

_later[REPLACED] = _later[DELETED] = _later[UNLINKED] = _later[EXPIRED] = _later[EVICTED] = _later[IN_SLICES] = True


cdef int because(int reason) noexcept nogil:
    """What goes from here on does for this reason; returns the one before, to be given back."""
    global _reason, _pieces
    cdef int before = _reason
    _reason = reason
    _pieces = INT64_MAX if reason == REPLACED else 0 if reason == IN_SLICES else PIECES
    return before


cdef bint may_wait(int reason) noexcept nogil:
    """Whether what goes for this reason may be freed later."""
    return _later[reason]


cdef void let_go(void* thing, Free free) noexcept nogil:
    """Frees what nobody has any more: now, or what is left of it later."""
    global _queue, _pieces, _size, _room, _pending
    cdef size_t at = 0
    if not _later[_reason]:
        while free(thing, &at):
            pass
        return
    if _pieces:
        _pieces -= 1
        if not free(thing, &at):
            return
    if _size == _room:
        _room = 2 * _room or 64
        _queue = <Pending*> resized(_queue, _room * sizeof(Pending))
    _queue[_size] = Pending(thing, free, at, _reason != IN_SLICES)
    _pending += _queue[_size].counts
    _size += 1


cdef void _free_piece() noexcept nogil:
    """Of the last in the queue. Things that it has had may be added behind it meanwhile."""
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
    """Frees what waits for it, for about so many seconds; whether something is left."""
    cdef int64_t end_ns = now_ns() + <int64_t> (slice_s * 1e9)
    cdef int before = because(IN_SLICES)
    while _size:
        _free_piece()
        if now_ns() >= end_ns:
            break
    because(before)
    return _size != 0


def drop_last(list things not None):
    """Lets go of the last of these, which is freed in slices where it is large."""
    cdef int before = because(IN_SLICES)
    things.pop()
    because(before)


def drop_all(list things not None):
    """Lets go of all of these, and frees them at once."""
    cdef int before = because(FLUSHED)
    things.clear()
    because(before)


def free_later(int reason, *, bint later):
    """Whether what goes for this reason may wait."""
    _later[reason] = later


def removal(int reason):
    """The command as which a removal for this reason is propagated."""
    return b"UNLINK" if _later[reason] else b"DEL"


def is_idle():
    """Whether nothing waits."""
    return _size == 0


def pending():
    """How many values wait."""
    return _pending


def freed():
    """How many have waited and are gone, since the last `reset_freed`."""
    return _freed


def reset_freed():
    global _freed
    _freed = 0


globals().update(REPLACED=REPLACED, UNLINKED=UNLINKED, DELETED=DELETED, EXPIRED=EXPIRED, EVICTED=EVICTED)
