# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""What every session does, from its client's arrival to its departure: it chooses its links, and closes them.

Many clients send one GET and leave. So this is compiled, and each other component is made when it is first needed.
"""

cimport cython
from libc.math cimport INFINITY

from node.client.client cimport Client
from node.proxy.forwarding.native_links cimport ReadyLinks
from node.proxy.forwarding.request_order cimport RequestOrder

from time import monotonic

from node.proxy.peers.login import Login, tracking_of
from node.proxy.peers.pool import LinkPool


cdef class PooledSession(RequestOrder):
    """The base of `Session`, which has `tracking_pool`. The `closers` are called when the client has gone."""

    cdef readonly object deps, server
    cdef readonly list closers
    cdef public object tracker
    cdef object _login
    cdef bytes _name  # the client's, which a link gives to its node when it opens
    cdef dict _pools  # by login, without its password

    def choose_pool(self):
        """Links that watch or track keys outlast a SELECT, a new name or password and the like."""
        cdef Client client = self.client
        cdef tuple tracking = () if client.tracked is None else tracking_of(client)
        cdef tuple state = (client.protocol, client.db.index, client.no_touch, client.no_evict, tracking)
        login, self.is_stale = tuple.__new__(Login, (client.user, client.plain_password) + state), False
        if login == self._login and client.name == self._name:
            return
        if self._login is not None and not ((tracking or self.watch is not None) and self._login.is_like(login)):
            self.close_pools()
        for pool in self._pools.values():
            pool.login = pool.login._replace(secret=login.secret)
        self._login, self._name, key = login, client.name, (client.user, state)
        if key not in self._pools:
            self._pools[key] = self.tracking_pool(login) if tracking else LinkPool(self.deps.links, login, None, client)
        self.pool = <ReadyLinks?> self._pools[key]
        if not client.is_connected:
            self.close_pools()

    def has_plain_link(self):
        return any([not link.is_native for pool in self._pools.values() for link in pool.links.values()])

    cpdef close_pools(self):
        while self._pools:
            self._pools.popitem()[1].close()
        if self.tracker is not None:
            self.tracker.close()
            self.tracker = None

    cdef int _close(self) except -1:
        self._forget_gathered()
        self.drop_unsent()
        while self.closers:
            self.closers.pop()()
        self.watch = self._scatter = None
        if not self.writes_in_rounds:  # a write must not end halfway
            self.close_pools()
        return 0


@cython.final
cdef class Sessions:
    """The sessions of a node. While `is_draining`, a new one is drained at once."""

    cdef readonly set open
    cdef public bint is_draining
    cdef object _session_type, _deps
    cdef double _adopted_s

    def __init__(self, session_type, deps):
        self.open, self._session_type, self._deps = set(), session_type, deps
        self._adopted_s = -INFINITY

    def quiet_s(self):
        """The time since the last client arrived."""
        return monotonic() - self._adopted_s

    def adopt(self, server, Client client not None):
        """Gives a new client of a proxy port its session."""
        links = self._deps.links
        cdef PooledSession session = self._session_type(client, self._deps.clients, links.topology, links.requests)
        session.deps, session.server, session.closers, session._pools = self._deps, server, [], {}
        client.proxy = session
        self.open.add(session)
        self._adopted_s = monotonic()
        if self.is_draining:
            session.drain()

    def removed(self, Client client not None):
        if client.proxy is not None:
            self.open.discard(client.proxy)
            (<PooledSession> client.proxy)._close()
            client.proxy = None
