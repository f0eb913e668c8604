# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Who has sent a request, for logs and MONITOR, also if another node has forwarded it."""

cimport cython

from node.client.client cimport Client


@cython.final
cdef class LinkedClient(Client):
    """The far end of a link. Its own address stays the other node's, since redirections depend on that.

    `origin` has the real client's name and address with a space between them; it is empty if unknown.
    """

    cdef public bytes origin


cpdef tuple origin_of(Client client):
    """The real client's address and name."""
    if not (isinstance(client, LinkedClient) and (<LinkedClient> client).origin):
        return client.address, client.name
    name, _, address = (<LinkedClient> client).origin.partition(b" ")
    return address, name


def author_of(Client client not None):
    """The user and the real client's address, as in `default at 10.0.0.7:50212`."""
    return (client.user + b" at " + origin_of(client)[0]).decode("latin-1")
