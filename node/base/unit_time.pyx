# cython: language_level=3
"""The time that TIME and INFO show. It stands still during a unit: a transaction, a script or a module's command.

The cached time of the turn would not do. Scripts use the microseconds to tell their runs apart, and the time must
not be earlier than that of a TIME just before. A unit runs to its end on one thread, so each thread has one value.
"""

from node.base.clock cimport time_of_day, timespec


cdef extern from "<time.h>" nogil:
    """
    static __thread struct timespec shoal_frozen;
    """
    timespec _frozen "shoal_frozen"  # 0 seconds while time passes


cdef void freeze_time() noexcept nogil:
    global _frozen
    _frozen = time_of_day()


cpdef void thaw_time() noexcept nogil:
    """Lets time pass again in this thread."""
    _frozen.tv_sec = 0


cdef timespec shown_time() noexcept nogil:
    return _frozen if _frozen.tv_sec else time_of_day()
