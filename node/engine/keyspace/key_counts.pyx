# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Keeps the databases' counts of keys readable while workers run, for DBSIZE and eviction.

A worker collects its changes, and *publishes* them between two requests, before any client can learn of them
(`node.dispatch.lock_set`). So a count includes every acknowledged write, and no part of a running transaction or script.
"""

from node.base.atomics cimport add_int64, peek_int64
from node.base.parallel cimport CACHE_LINE_BYTES, THREADS_MAX, Count, Mutex, lock, pthread_mutex_init, this_thread, unlock
from node.engine.core.buffer cimport Buffer, append


cdef struct Unpublished:
    Buffer counts
    char[CACHE_LINE_BYTES] _apart


cdef Unpublished[THREADS_MAX] _unpublished
cdef Mutex _mutex  # makes changes to several databases appear at once
pthread_mutex_init(&_mutex, NULL)


cdef void count_keys_later(int64_t* counter, int64_t change) noexcept nogil:
    cdef Buffer* counts = &_unpublished[this_thread().number].counts
    cdef Count first = Count(counter, change)
    cdef size_t at
    for at in range(counts.size // sizeof(Count)):
        if (<Count*> counts.start)[at].counter == counter:
            (<Count*> counts.start)[at].change += change
            return
    append(counts, &first, sizeof(Count))


cdef void publish_key_counts() noexcept nogil:
    """Adds the calling thread's changes to their counters."""
    cdef Buffer* counts = &_unpublished[this_thread().number].counts
    cdef size_t at, total = counts.size // sizeof(Count)
    if total > 1:
        lock(&_mutex)
    for at in range(total):
        if (<Count*> counts.start)[at].change:
            add_int64((<Count*> counts.start)[at].counter, (<Count*> counts.start)[at].change)
    if total > 1:
        unlock(&_mutex)
    counts.size = 0


cdef int64_t published_count(const int64_t* counter) noexcept nogil:
    lock(&_mutex)
    cdef int64_t count = peek_int64(counter)
    unlock(&_mutex)
    return count
