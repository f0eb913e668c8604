# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The *introduction* that opens a native link, and the client that it gets at the far end.

It has a head, the user's name and the client's origin (`node.client.origin`). On a trunk with a `challenge`, proofs
take the origin's place (`node.proxy.peers.unproven_login`).
"""

from libc.stdint cimport int64_t, uint8_t, uint64_t

from node.acl.logins cimport Logins
from node.client.client cimport Client
from node.net.streams cimport CloseCode, Stream, Trunk

from node.client.lines import LINK_NAME
from node.resp.encode import RESP3

cdef enum:  # the offsets in the head; numbers are big-endian
    CLIENT_ID = 0
    DATABASE = 8
    IS_RESP3 = 12
    NO_TOUCH = 13
    NO_EVICT = 14
    NAME_BYTES = 15
    HEAD_BYTES = 19

cdef enum:
    CLIENT_NAME_BYTES_MAX = 256


cdef class Introductions:
    """The base of `Acceptor`, which has `proofs` and `is_proven`. `release` ends a client's reservation."""

    cdef Logins _acl
    cdef object _release
    cdef public object admission

    def __init__(self, Logins acl not None, release):
        self._acl, self._release = acl, release

    def introduction(self, Trunk trunk, Client client not None, login):
        """What `accept` needs to open a link for a client. Without a trunk, the link leads to this node."""
        cdef uint8_t[HEAD_BYTES] head
        cdef bytes name
        name, _, protocol, database, head[NO_TOUCH], head[NO_EVICT], _ = <tuple> login
        head[IS_RESP3] = protocol == 3
        _put(head, CLIENT_ID, DATABASE, client.id)
        _put(head, DATABASE, IS_RESP3, database)
        _put(head, NAME_BYTES, HEAD_BYTES, len(name))
        cdef bytes plain = (<char*> head)[:HEAD_BYTES] + name
        if trunk is None or not trunk.challenge:
            return b" ".join((plain + client.name[:CLIENT_NAME_BYTES_MAX], client.address))
        user = self._acl.users.get(name)
        if user is None or (_is_open(user) and not client.password_hash):
            return plain
        return plain + self.proofs(trunk, client, user)

    def accept(self, Trunk trunk, Stream stream not None, bytes introduction not None):
        """Gives a new stream its client, or closes it."""
        cdef const uint8_t* head = introduction
        if len(introduction) < HEAD_BYTES:
            return _refuse(stream, CloseCode.UNKNOWN_USER)
        cdef int64_t origin_id = _get(head, CLIENT_ID, DATABASE)
        cdef size_t database = _get(head, DATABASE, IS_RESP3)
        cdef size_t end = min(HEAD_BYTES + _get(head, NAME_BYTES, HEAD_BYTES), <size_t> len(introduction))
        user = self._acl.users.get((<const char*> head)[HEAD_BYTES:end])
        if user is None or origin_id <= 0:
            return _refuse(stream, CloseCode.UNKNOWN_USER)
        if trunk is not None and trunk.challenge and not (_is_open(user) or self.is_proven(trunk, user, introduction[end:])):
            return _refuse(stream, CloseCode.UNPROVEN_LOGIN)
        if trunk is not None and database >= <size_t> len(trunk.databases):
            return _refuse(stream, CloseCode.UNKNOWN_DATABASE)
        cdef Client client = self.admission.connect_link(stream, origin_id)
        self._acl.become(client, user, True)
        client.name, client.db, stream.on_signal = LINK_NAME, client.databases[database], self._release
        client.no_touch, client.no_evict = head[NO_TOUCH] != 0, head[NO_EVICT] != 0
        if trunk is None or not trunk.challenge:
            (<object> client).origin = introduction[end:]
        if head[IS_RESP3]:
            client.speak(RESP3)
        if trunk is None:
            client.address = client.local_address = b"127.0.0.1:0"
        else:
            client.address, client.local_address, client.over_tls = trunk.address, trunk.local_address, trunk.over_tls


cdef inline bint _is_open(user) except -1:
    return user.no_password and user.enabled


cdef _refuse(Stream stream, CloseCode code):
    stream.close_code = code
    stream.close()


cdef inline void _put(uint8_t* head, int start, int end, uint64_t number) noexcept:
    while end > start:
        end -= 1
        head[end], number = number & 255, number >> 8


cdef inline uint64_t _get(const uint8_t* head, int start, int end) noexcept:
    cdef uint64_t number = 0
    for byte in head[start:end]:
        number = number << 8 | byte
    return number
