"""What serving.pyx asks of transactions: see transactions.pyx."""

from node.compiled.plane cimport Plane

cdef int run_transaction(Plane plane, object session, size_t* position, size_t end) except -2
cdef bint begin_transaction(Plane plane, object session) except -1
cdef bint take_queued(Plane plane, object session, size_t end) except -1
