"""See fieldsets.pyx."""

from node.dispatch.call cimport Call


cdef int prepare(Call call) except -1 with gil
cdef bint attach_fields(Call call) except -1 with gil
cdef int import_hash(Call call) except -1 nogil
