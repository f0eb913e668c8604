# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Finds, opens and closes the links that need no waiting. `node.proxy.peers.pool` adds all that does.

PHP and serverless applications connect for every request, so each of theirs opens a link.
"""

from node.base.borrowed cimport list_item, list_len
from node.net.streams cimport CloseCode, Stream, Trunk

from functools import partial


SELF = ("", 0)


cdef class NativeLinks:
    """The base of `LinkManager`, which opens the trunks and has `plain_removed` and `refusals`.

    `open` has all links of the node.
    """

    def __init__(self, context, acceptor, Owners topology not None, link_type):
        self._loop, self._clients, self._acceptor, self.topology = context.loop, context.clients, acceptor, topology
        self._link_type, self._trunks, self.open = link_type, {}, set()

    cpdef Link open_native(self, ReadyLinks pool, node, Client client):
        """Opens a link without waiting; None if there is no trunk to the node."""
        cdef Trunk trunk = self._trunks.get(node)
        if trunk is not None and not trunk.closing:
            stream = trunk.open(self._acceptor.introduction(trunk, client, pool.login))
        elif node == SELF:
            stream, far_end = Stream.pair()
            self._acceptor.accept(None, far_end, self._acceptor.introduction(None, client, pool.login))
        else:
            return None
        cdef Link link = self._new_link(pool, node, client)
        link.connect(self._loop, -1, stream, client)
        self.open.add(link)
        return link

    cpdef Link _new_link(self, ReadyLinks pool, node, Client client):
        cdef Link link = self._link_type(next(self._clients.next_ids), client.databases, client.changes, client.served)
        link.pool, link.node = pool, node
        return link

    def removed(self, Client client not None):
        """Call with each client that has gone, if it may be a link."""
        if not isinstance(client, Link):
            return
        cdef Link link = <Link> client
        self.open.discard(link)
        if not link.is_native:
            self.plain_removed(link)
        elif (code := (<Stream> link.socket).close_code):
            link.refusal = self.refusals.get(code)
            if code == CloseCode.OVER_LIMIT:
                link.origin.close("a buffer limit was exceeded at another node")
        (<ReadyLinks> link.pool)._forget(link)
        link.report_loss()


cdef class ReadyLinks:
    """The base of `LinkPool`. `links` are those that are ready. Given its `client`, it opens native links by itself."""

    def __init__(self, NativeLinks links not None, login, listener=None, Client client=None):
        self._all, self.login, self.listener, self._client, self.links, self._numbered = links, login, listener, client, {}, []

    cdef PyObject* link_for(self, int slot) except? NULL nogil:
        """The link to the slot's owner; NULL if none is ready."""
        cdef int number = self._all.topology.numbers[slot]
        cdef PyObject* link = <PyObject*> None
        if self._version == self._all.topology.version and number < list_len(self._numbered):
            link = list_item(self._numbered, number)
        return link if link != <PyObject*> None and not (<Link> link).closing else self._look_up(slot)

    cdef PyObject* _look_up(self, int slot) except? NULL with gil:
        cdef Owners owners = self._all.topology
        node = owners.owner(slot)
        link = None if node is None else self.ready_to(node)
        if self._version != owners.version:
            self._version, self._numbered = owners.version, []
        while len(self._numbered) <= owners.numbers[slot]:
            self._numbered.append(None)
        self._numbered[owners.numbers[slot]] = link
        return NULL if link is None else <PyObject*> link

    cpdef Link ready_to(self, node):
        return self._ready_to(node, self._client)

    cpdef Link _ready_to(self, node, Client client):
        cdef Link link = self.links.get(node)
        if link is not None:
            return None if link.closing else link  # the requests of a closing link must come back first
        if client is None or self.is_closed or self._was_refused or self.login.tracking:
            return None
        if (link := self._all.open_native(self, node, client)) is not None:
            self._listen_to(link)
            self.links[node], link.was_ready = link, True
        return link

    cpdef _listen_to(self, Link link):
        if self.listener is not None:
            link.on_push = partial(self.listener.pushed, link)

    cdef int _forget(self, Link link) except -1:
        link.on_push = None
        self._was_refused |= link.refusal is not None
        if self.links.get(link.node) is link:
            del self.links[link.node]
        if self.listener is not None and link.was_ready:
            self.listener.lost(link)
        return 0

    def close(self):
        self.is_closed, self.listener, self._numbered = True, None, []
        for link in list(self.links.values()):
            (<Link> link).retire()
