"""See parallel.pyx."""

from libc.stdint cimport int64_t, uint64_t

cdef extern from "<pthread.h>" nogil:
    ctypedef struct Mutex "pthread_mutex_t":
        pass
    int pthread_mutex_init(Mutex* mutex, const void* attributes)
    int pthread_mutex_unlock(Mutex* mutex)

cdef extern from * nogil:
    """
    #if defined(__SANITIZE_ADDRESS__) || defined(__SANITIZE_THREAD__)
    #include <sanitizer/common_interface_defs.h>
    #define SHOAL_CHECKS_LOCKS 1
    #define shoal_lock_violation(text) (__sanitizer_report_error_summary(text), __sanitizer_print_stack_trace(), abort())
    #else
    #define SHOAL_CHECKS_LOCKS 0
    #define shoal_lock_violation(text) ((void) (text))
    #endif
    """
    const bint CHECKS_LOCKS "SHOAL_CHECKS_LOCKS"  # a constant, so other builds have no code for the assertions
    void lock_violation "shoal_lock_violation"(const char* text)  # writes to the sanitizer's report, and aborts
    bint _holds_gil "PyGILState_Check"()

cdef enum:
    THREADS_MAX = 129  # the main thread is number 0, and the workers follow
    COUNTS_BITS = 10
    CACHE_LINE_BYTES = 128  # with the adjacent line, which processors fetch too


cdef struct Count:  # what a thread has yet to add to a counter
    int64_t* counter
    int64_t change


cdef struct Thread:
    int number
    bint holds_node_lock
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
# These two work even while a thread runs alone, and do nothing if the lock is already as wanted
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


cdef inline void assert_node_locked() noexcept nogil:
    if CHECKS_LOCKS and is_parallel and not this_thread().holds_node_lock:
        lock_violation(b"Lock assertion failed: the thread does not hold the node's lock")


cdef inline void ensure_node_lock() noexcept nogil:
    """Takes the node's lock for a step of a request, unless the thread has it. The request's `LockSet` releases it."""
    if CHECKS_LOCKS and is_parallel and not this_thread().holds_node_lock and _holds_gil():
        lock_violation(b"Lock assertion failed: the thread takes the node's lock after the GIL")
    if is_parallel:
        take_node_lock()


cdef inline bint enter_node_lock() noexcept nogil:
    """Begins a section with the node's lock. The same function passes the result to `leave_node_lock`."""
    cdef bint was_held = not is_parallel or this_thread().holds_node_lock
    ensure_node_lock()
    return was_held


cdef inline void leave_node_lock(bint was_held) noexcept nogil:
    if is_parallel and not was_held:
        give_node_lock()


cdef inline void suspend_node_lock() noexcept nogil:
    """Begins a section without the node's lock, which the thread holds. The same function calls `resume_node_lock`."""
    assert_node_locked()
    if is_parallel:
        give_node_lock()


cdef inline void resume_node_lock() noexcept nogil:
    """Ends that section. It leaves errno as it is."""
    ensure_node_lock()


cdef inline void add_count(void* counter, int64_t change) noexcept nogil:
    """Adds to a counter of 64 bits that is read only by a thread that runs alone."""
    if is_parallel:
        count_later(<int64_t*> counter, change)
    else:
        (<int64_t*> counter)[0] += change
