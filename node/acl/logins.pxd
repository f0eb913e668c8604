"""See logins.pyx."""

from node.base.clock cimport Clock
from node.client.client cimport Client


cdef class Logins:
    cdef public dict users
    cdef Clock _now

    cpdef bint authenticate(self, Client client, bytes name, bytes password, bytes command) except -1
    cpdef become(self, Client client, user, bint logged_in)
