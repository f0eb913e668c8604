# cython: language_level=3
"""The CPU time that the process has used, for INFO."""

from libc.stdio cimport snprintf


cdef extern from "<sys/resource.h>" nogil:
    """
    #ifndef RUSAGE_THREAD
    #define RUSAGE_THREAD 1  /* hidden without _GNU_SOURCE */
    #endif
    """
    struct timeval:
        long tv_sec
        long tv_usec
    struct rusage:
        timeval ru_utime
        timeval ru_stime
    int getrusage(int who, rusage* usage)
    int RUSAGE_SELF, RUSAGE_CHILDREN, RUSAGE_THREAD


cdef str _text(timeval time):
    cdef char[40] text
    return text[:snprintf(text, sizeof(text), b"%ld.%06ld", time.tv_sec, time.tv_usec)].decode("ascii")


cdef timeval _sum(timeval one, timeval other) noexcept:
    cdef long micros = one.tv_usec + other.tv_usec
    return timeval(one.tv_sec + other.tv_sec + micros // 1000000, micros % 1000000)


def fields() -> list[tuple[str, str]]:
    """INFO cpu."""
    cdef rusage own, of_children, of_thread
    getrusage(RUSAGE_SELF, &own)
    getrusage(RUSAGE_CHILDREN, &of_children)
    getrusage(RUSAGE_THREAD, &of_thread)
    return [
        ("used_cpu_sys", _text(own.ru_stime)),
        ("used_cpu_user", _text(own.ru_utime)),
        ("used_cpu_sys_children", _text(of_children.ru_stime)),
        ("used_cpu_user_children", _text(of_children.ru_utime)),
        ("used_cpu_sys_main_thread", _text(of_thread.ru_stime)),
        ("used_cpu_user_main_thread", _text(of_thread.ru_utime)),
        ("used_active_time_main_thread", _text(_sum(of_thread.ru_stime, of_thread.ru_utime))),  # it never spins
    ]
