# cython: language_level=3, cdivision=True
"""The clocks, and the CPU time that the process has used, for INFO."""

from cpython.unicode cimport PyUnicode_DecodeASCII
from libc.stdint cimport int64_t

from node.base.clock cimport now_ns, timespec
from node.base.platform cimport thread_usage
from node.base.unit_time cimport shown_time
from node.engine.core.numbers cimport write_integer


cdef extern from "<sys/resource.h>" nogil:
    struct timeval:
        long tv_sec
        long tv_usec
    struct rusage:
        timeval ru_utime
        timeval ru_stime
    int getrusage(int who, rusage* usage)
    int RUSAGE_SELF, RUSAGE_CHILDREN


cdef enum:
    DAY_S = 86400


def clock_fields(double started_s) -> list[tuple[str, int]]:
    """Fields of INFO server. `started_s` is a monotonic time."""
    cdef timespec now = shown_time()
    cdef int64_t uptime_s = <int64_t> (now_ns() / 1e9 - started_s)
    return [
        ("server_time_usec", <int64_t> now.tv_sec * 1000000 + now.tv_nsec // 1000),
        ("uptime_in_seconds", uptime_s),
        ("uptime_in_days", uptime_s // DAY_S),
        ("lru_clock", now.tv_sec & 0xFFFFFF),
    ]


cdef str _text(timeval time):
    """Seconds, with six decimals."""
    cdef char[40] text
    cdef int point = write_integer(text, time.tv_sec)
    write_integer(text + point, 1000000 + time.tv_usec)  # the point replaces the leading 1
    text[point] = c"."
    return PyUnicode_DecodeASCII(text, point + 7, NULL)


cdef timeval _sum(timeval one, timeval other) noexcept:
    cdef long micros = one.tv_usec + other.tv_usec
    return timeval(one.tv_sec + other.tv_sec + micros // 1000000, micros % 1000000)


def cpu_fields() -> list[tuple[str, str]]:
    """INFO cpu."""
    cdef rusage own, of_children, of_thread
    getrusage(RUSAGE_SELF, &own)
    getrusage(RUSAGE_CHILDREN, &of_children)
    thread_usage(&of_thread)
    return [
        ("used_cpu_sys", _text(own.ru_stime)),
        ("used_cpu_user", _text(own.ru_utime)),
        ("used_cpu_sys_children", _text(of_children.ru_stime)),
        ("used_cpu_user_children", _text(of_children.ru_utime)),
        ("used_cpu_sys_main_thread", _text(of_thread.ru_stime)),
        ("used_cpu_user_main_thread", _text(of_thread.ru_utime)),
        ("used_active_time_main_thread", _text(_sum(of_thread.ru_stime, of_thread.ru_utime))),  # it never spins
    ]
