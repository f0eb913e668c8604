"""See pacing.pyx."""

from node.client.client cimport Client
from node.client.table cimport ClientTable


cdef bint is_pacing() noexcept nogil
cdef bint wait_if_behind(ClientTable clients, Client client, size_t input_bytes) except -1 nogil
cdef bint wait_if_paused(ClientTable clients, Client client) except -1 nogil
cdef int wait_for_reader(Client client, waiter) except -1
