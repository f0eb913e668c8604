# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""What all compiled code needs to know about worker threads. node/workers/README.md has the locking rules.

`is_parallel` is True while workers may run at the same time. It is False while one thread runs alone: always
without workers, and else between `begin_exclusive` and `end_exclusive` (`node.workers.exclusion`). It changes
only while all other threads are stopped. Every lock here is skipped while it is False.

Counters that every command changes would move between the processors' caches all the time. So each thread
keeps its own changes (`add_count`), and they are added up before a thread runs alone.
"""

from libc.errno cimport ETIMEDOUT
from libc.string cimport memset

from node.base.atomics cimport add_int64, relax
from node.base.clock cimport now_ns
from node.base.platform cimport init_condition, wait_at_most

cdef extern from "<pthread.h>" nogil:
    """
    #ifdef __GLIBC__ /* saves a call for each access; musl refuses it in a library that is loaded late */
    __attribute__((tls_model("initial-exec")))
    #endif
    static __thread void *shoal_thread;
    """
    void* _thread "shoal_thread"  # NULL unless it is a worker
    ctypedef struct pthread_cond_t:
        pass
    int pthread_mutex_lock(Mutex* mutex)
    int pthread_mutex_trylock(Mutex* mutex)
    int pthread_cond_wait(pthread_cond_t* condition, Mutex* mutex)
    int pthread_cond_broadcast(pthread_cond_t* condition)

cdef enum:
    SPINS = 64  # a few microseconds in all; a holder that takes longer has probably been preempted
    SPIN_PAUSES = 4
    COUNTS = 1 << COUNTS_BITS


cdef struct NodeLock:
    char[CACHE_LINE_BYTES] _before
    Mutex mutex
    pthread_cond_t changed
    char[CACHE_LINE_BYTES] _behind


cdef Thread[THREADS_MAX] _threads  # takes memory only for those that run
cdef NodeLock _node

pthread_mutex_init(&_node.mutex, NULL)
init_condition(&_node.changed)


cdef Thread* this_thread() noexcept nogil:
    return &_threads[0] if _thread == NULL else <Thread*> _thread


cdef Thread* thread_at(int number) noexcept nogil:
    return &_threads[number]


cdef void become_worker(int number) noexcept nogil:
    global _thread
    _thread = &_threads[number]
    _threads[number].number, _threads[number].random = number, <uint64_t> 0x9E3779B97F4A7C15 * now_ns() | 1


def worker_number():
    """The calling thread's number; 0 if it is not a worker."""
    return this_thread().number


def runs_in_parallel():
    return is_parallel


# Locks


cdef void acquire(Mutex* mutex) noexcept nogil:
    for _ in range(SPINS):
        if pthread_mutex_trylock(mutex) == 0:
            return
        for _ in range(SPIN_PAUSES):
            relax()
    pthread_mutex_lock(mutex)


cdef void take_node_lock() noexcept nogil:
    cdef Thread* thread = this_thread()
    if not thread.holds_node_lock:
        acquire(&_node.mutex)
        thread.holds_node_lock = True


cdef void give_node_lock() noexcept nogil:
    cdef Thread* thread = this_thread()
    if thread.holds_node_lock:
        thread.holds_node_lock = False
        pthread_mutex_unlock(&_node.mutex)


def with_node_lock(work, *args):
    """Calls `work` for a handler or a script, which may not be holding the node's lock."""
    if not is_parallel or this_thread().holds_node_lock:
        return work(*args)
    with nogil:
        was_held = enter_node_lock()
    try:
        return work(*args)
    finally:
        leave_node_lock(was_held)


def without_node_lock(work):
    """Calls `work`, which takes long and touches nothing that is shared."""
    suspend_node_lock()
    try:
        return work()
    finally:
        with nogil:
            resume_node_lock()


cdef bint wait_for_change(int64_t until_ns) noexcept nogil:
    """Sleeps without the node's lock until any thread calls `announce_change`; False at the deadline. 0: none."""
    assert_node_locked()
    if not until_ns:
        return pthread_cond_wait(&_node.changed, &_node.mutex) == 0
    return wait_at_most(&_node.changed, &_node.mutex, max(until_ns - now_ns(), 0)) != ETIMEDOUT


cdef void announce_change() noexcept nogil:
    """Wakes the threads in `wait_for_change`."""
    assert_node_locked()
    pthread_cond_broadcast(&_node.changed)


# Counters


cdef void count_later(int64_t* counter, int64_t change) noexcept nogil:
    cdef Thread* thread = this_thread()
    cdef size_t at = <uint64_t> <size_t> counter * <uint64_t> 0x9E3779B97F4A7C15 >> (64 - COUNTS_BITS)
    while thread.counts[at].counter != counter:
        if thread.counts[at].counter == NULL:
            thread.counts[at] = Count(counter, change)
            thread.count_total += 1
            if thread.count_total > COUNTS // 2:
                settle_counts(thread)
            return
        at = (at + 1) % COUNTS
    thread.counts[at].change += change


cdef void settle_counts(Thread* thread) noexcept nogil:
    """Adds a thread's changes to their counters. Another thread may do so while that one is stopped."""
    cdef int at
    if not thread.count_total:
        return
    for at in range(COUNTS):
        if thread.counts[at].counter != NULL:
            add_int64(thread.counts[at].counter, thread.counts[at].change)
    memset(thread.counts, 0, sizeof(thread.counts))
    thread.count_total = 0
