"""See parallel.pyx."""

from libc.stdint cimport int64_t, uint64_t

cdef extern from "<pthread.h>" nogil:
    ctypedef struct Mutex "pthread_mutex_t":
        pass
    int pthread_mutex_init(Mutex* mutex, const void* attributes)
    int pthread_mutex_unlock(Mutex* mutex)

cdef enum:
    THREADS_MAX = 129  # the main thread is number 0, and the workers follow
    COUNTS_BITS = 10
    CACHE_LINE_BYTES = 128  # with the adjacent line, which processors fetch too


cdef struct Count:  # what a thread has yet to add to a counter
    int64_t* counter
    int64_t change


cdef struct Thread:
    int number
    bint holds_node_lock  # the node's
    bint has_pushed  # a message to a client, in its current request
    uint64_t random  # the state of a generator; never 0
    int count_total
    Count[1 << COUNTS_BITS] counts
    char[CACHE_LINE_BYTES] _apart


cdef bint is_parallel
cdef int worker_count  # 0: the main thread serves the clients

cdef Thread* this_thread() noexcept nogil
cdef Thread* thread_at(int number) noexcept nogil
cdef void become_worker(int number) noexcept nogil

cdef void acquire(Mutex* mutex) noexcept nogil
cdef void take_node_lock() noexcept nogil
cdef void give_node_lock() noexcept nogil
cdef bint wait_for_change(int64_t until_ns) noexcept nogil
cdef void announce_change() noexcept nogil

cdef void count_later(int64_t* counter, int64_t change) noexcept nogil
cdef void settle_counts(Thread* thread) noexcept nogil


cdef inline int thread_number() noexcept nogil:
    """The index of what each thread has for itself. A thread that runs alone uses the main thread's."""
    return this_thread().number if is_parallel else 0


cdef inline void lock(Mutex* mutex) noexcept nogil:
    if is_parallel:
        acquire(mutex)


cdef inline void unlock(Mutex* mutex) noexcept nogil:
    if is_parallel:
        pthread_mutex_unlock(mutex)


cdef inline void ensure_node_lock() noexcept nogil:
    """Takes the node's lock, unless the thread has it. It must not hold the GIL otherwise."""
    if is_parallel:
        take_node_lock()


cdef inline void unlock_node() noexcept nogil:
    if is_parallel:
        give_node_lock()


cdef inline void add_count(void* counter, int64_t change) noexcept nogil:
    """Adds to a counter of 64 bits that is read only by a thread that runs alone."""
    if is_parallel:
        count_later(<int64_t*> counter, change)
    else:
        (<int64_t*> counter)[0] += change
