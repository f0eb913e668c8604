"""See timetable.pyx."""

from libc.stdint cimport int64_t


cdef class Timer:
    cdef readonly int64_t at_ms
    cdef readonly object callback
    cdef int64_t _number
    cdef Py_ssize_t _position  # in the heap
    cdef Timetable _timetable

    cpdef cancel(self)


cdef class Timetable:
    cdef readonly double wakes_ms
    cdef list _heap
    cdef int64_t _last

    cpdef Timer at(self, int64_t at_ms, callback)
    cdef int _rise(self, Timer timer, Py_ssize_t position) except -1
    cdef int _sink(self, Timer timer, Py_ssize_t position) except -1
    cdef int _remove(self, Timer timer) except -1
