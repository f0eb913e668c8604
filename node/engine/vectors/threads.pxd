"""Worker threads that run without the GIL: see threads.pyx."""

from cpython.ref cimport PyObject

from node.base.platform cimport Alarm


cdef extern from "<pthread.h>" nogil:
    ctypedef struct pthread_mutex_t:
        pass
    ctypedef struct pthread_cond_t:
        pass


cdef struct Work:  # a job for a thread; the first field of a struct with the job's data
    void (*run)(Work* work) noexcept nogil
    PyObject* owner  # the object that contains this struct
    Work* next


cdef class Threads:
    cdef pthread_mutex_t _lock  # guards the fields below
    cdef pthread_cond_t _has_changed
    cdef Work* _first  # the queue of jobs not yet started
    cdef Work* _last
    cdef Work* _done
    cdef bint _ends
    cdef Alarm _alarm

    cdef void put(self, Work* work, object owner)
