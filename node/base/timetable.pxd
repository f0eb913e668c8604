"""See timetable.pyx."""

from cpython.object cimport PyObject
from libc.stdint cimport int64_t


cdef class Timer:
    cdef readonly int64_t at_ms
    cdef object callback
    cdef int64_t _number
    cdef Py_ssize_t _position  # in the heap; negative unless it is running
    cdef Timetable _timetable

    cdef void start(self, int64_t at_ms) noexcept nogil
    cdef void stop(self) noexcept nogil


cdef class Timetable:
    cdef readonly double wakes_ms
    cdef PyObject** _heap
    cdef Py_ssize_t _count, _capacity
    cdef set _owned  # the running timers that `at` has made
    cdef int64_t _last

    cdef Timer new_timer(self, callback)
    cpdef Timer at(self, int64_t at_ms, callback)
    cdef void _grow(self) noexcept nogil
    cdef void _put(self, Timer timer, Py_ssize_t position) noexcept nogil
    cdef void _rise(self, Timer timer, Py_ssize_t position) noexcept nogil
    cdef void _sink(self, Timer timer, Py_ssize_t position) noexcept nogil
