"""Disconnects a client for whose output there is no memory."""

from node.client.client cimport Client
from node.client.topics cimport Interest, Topic


cdef inline void overflow(Client client) noexcept nogil:
    """Needs the node's lock. The client's own worker closes it later, so the caller may be looping over clients."""
    client.has_overflowed = True
    client.proceed()


cdef inline void overflow_all(const Topic* audience) noexcept nogil:
    cdef const Interest* each = audience.interests.first
    while each != NULL:
        overflow(<Client> each.holder)
        each = each.next
