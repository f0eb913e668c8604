"""See native_links.pyx."""

from cpython.object cimport PyObject
from libc.stdint cimport uint64_t

from node.client.client cimport Client
from node.client.table cimport ClientTable
from node.net.connections cimport Connections
from node.proxy.forwarding.link cimport Link
from node.proxy.forwarding.owners cimport Owners


cdef class ReadyLinks


cdef class NativeLinks:
    cdef readonly Connections _loop
    cdef readonly ClientTable _clients
    cdef readonly object _acceptor
    cdef readonly dict _trunks  # by address
    cdef readonly Owners topology
    cdef readonly set open
    cdef object _link_type

    cpdef Link open_native(self, ReadyLinks pool, node, Client client)
    cpdef Link _new_link(self, ReadyLinks pool, node, Client client)


cdef class ReadyLinks:
    cdef readonly NativeLinks _all
    cdef Client _client
    cdef list _numbered  # the links, by the numbers of `Owners`
    cdef uint64_t _version  # of those numbers
    cdef readonly dict links  # by address
    cdef public object login, listener
    cdef public bint _was_refused
    cdef readonly bint is_closed

    cdef PyObject* link_for(self, int slot) except? NULL nogil
    cdef PyObject* _look_up(self, int slot) except? NULL with gil
    cpdef Link ready_to(self, node)
    cpdef Link _ready_to(self, node, Client client)
    cpdef _listen_to(self, Link link)
    cdef int _forget(self, Link link) except -1
