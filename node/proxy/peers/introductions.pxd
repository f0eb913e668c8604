"""See introductions.pyx."""

from node.acl.logins cimport Logins
from node.client.client cimport Client
from node.net.streams cimport Stream, Trunk


cdef class Introductions:
    cdef Logins _acl
    cdef object _release
    cdef public object admission

    cpdef bytes introduction(self, Trunk trunk, Client client, login)
    cpdef accept(self, Trunk trunk, Stream stream, bytes introduction)
