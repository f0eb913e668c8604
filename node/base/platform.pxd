"""The C calls that differ between Linux and other systems. platform.py has those of Python, and node/net those for sockets.

platform.h has two implementations. The portable one is compiled outside Linux, or with -DSHOAL_PORTABLE.
"""

from libc.stdint cimport int64_t


cdef extern from "platform.h" nogil:
    ctypedef struct Alarm:  # by which one thread wakes another
        int fd  # readable from `ring_alarm` until `reset_alarm`
    int create_alarm(Alarm* alarm)
    void ring_alarm(const Alarm* alarm)
    void reset_alarm(const Alarm* alarm)
    void close_alarm(const Alarm* alarm)

    void init_condition(void* condition)
    int wait_at_most(void* condition, void* mutex, int64_t timeout_ns)  # has the result of pthread_cond_timedwait

    int sync_data(int fd)

    size_t malloc_usable_size(void* memory)
    void discard_pages(void* start, size_t size)  # gives them to the kernel; they stay mapped, with any content
    size_t program_break()  # the end of the C library's heap; 0 if it has none

    void thread_usage(void* usage)  # fills a `struct rusage`; the portable one counts all time as user time
