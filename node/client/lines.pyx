# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Formats a client for CLIENT LIST, CLIENT INFO and the log, as one line of `name=value` fields. Also finds
the clients that are not idle.

The fields are those of Redis 7.2, in its order, plus `watch`, `tot-cmds` and Valkey's `capa`. The fields of
Redis's fixed reply buffer (`rbs`, `rbp`, `obl`) are 0: all output is in the list that `oll` and `omem` show.

Source: https://redis.io/commands/client-list/
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport int64_t
from libc.string cimport memcmp, strlen

from node.client.blocks cimport Block
from node.client.client cimport READABLE, WRITABLE, Client
from node.client.modes cimport CHANNEL, PATTERN, SHARD_CHANNEL, queued_count
from node.engine.core.buffer cimport Buffer, append, clear, reserve
from node.engine.core.numbers cimport write_integer
from node.registry.command cimport Command

from node.client.fieldset_sizes import fieldset_bytes

FLAGS = b"bcdeirtuxABEIMNOPRSTU"
"""The letters that `flags` may contain, here or in Redis and Valkey."""

LINK_NAME = b"shoal-proxy"
"""The name of the clients by which other nodes forward requests."""

LISTED_AT_ONCE = 128
"""CLIENT LIST of more clients than this is built in slices."""

cdef enum:
    DIGITS_MAX = 20
    CLIENT_BYTES = 700  # measured memory of an idle connection

cdef Buffer _out


cdef inline void _put(const char* text) noexcept nogil:
    append(&_out, text, strlen(text))


cdef inline void _put_number(const char* before, int64_t number) noexcept nogil:
    _put(before)
    _out.size += write_integer(reserve(&_out, DIGITS_MAX), number)


cdef inline void _put_text(const char* before, bytes text) noexcept:
    _put(before)
    append(&_out, PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text))


cdef inline void _put_if(const char* letter, bint holds) noexcept nogil:
    if holds:
        _put(letter)


cdef bytes _taken():
    text = PyBytes_FromStringAndSize(_out.start, _out.size)
    clear(&_out)
    return text


cdef inline bint _is_of_unix_socket(bytes address) noexcept:
    cdef Py_ssize_t size = PyBytes_GET_SIZE(address)
    return size >= 2 and memcmp(PyBytes_AS_STRING(address) + size - 2, b":0", 2) == 0


cdef int _put_flags(Client client) except -1:
    cdef size_t start = _out.size
    cdef object tracked = client.tracked
    _put_if(b"S", client.is_replica)
    _put_if(b"O", client.monitors)
    _put_if(b"M", client.from_primary)
    _put_if(b"P", client.is_subscribed)
    _put_if(b"x", client.transaction != NULL)
    _put_if(b"b", client.block != NULL or client.blocks_remotely)
    _put_if(b"t", tracked is not None)
    _put_if(b"R", tracked is not None and tracked.is_broken)
    _put_if(b"B", tracked is not None and tracked.broadcasts)
    _put_if(b"d", client.is_touched)
    _put_if(b"c", client.closing)
    _put_if(b"U", _is_of_unix_socket(client.address))
    _put_if(b"r", client.readonly)
    _put_if(b"e", client.no_evict)
    _put_if(b"T", client.no_touch)
    _put_if(b"I", client.imports)
    _put_if(b"N", _out.size == start)
    return 0


cdef int _put_line(Client client, int64_t now_ms, list argv) except -1:
    cdef object tracked = client.tracked
    cdef int64_t query_bytes = client.pending_bytes()
    cdef int64_t output_bytes = client.output_bytes() if client.is_holding() else client.unsent_bytes() + client.behind_bytes
    cdef int64_t argument_bytes = 0, list_bytes = 0
    if argv is not None:
        list_bytes = len(argv) * sizeof(void*)
        for argument in argv:
            argument_bytes += len(argument)
    _put_number(b"id=", client.id)
    _put_text(b" addr=", client.address)
    _put_text(b" laddr=", client.local_address)
    _put_number(b" fd=", client.fd)
    _put_text(b" name=", client.name)
    _put_number(b" age=", (now_ms - client.created_ms) // 1000)
    _put_number(b" idle=", max(now_ms - client.last_seen_ms, 0) // 1000)  # a long list takes time
    _put(b" flags=")
    _put_flags(client)
    _put_text(b" capa=", capabilities(client))
    _put_number(b" db=", client.db.index)
    _put_number(b" sub=", client.subscriptions[<int> CHANNEL].count)
    _put_number(b" psub=", client.subscriptions[<int> PATTERN].count)
    _put_number(b" ssub=", client.subscriptions[<int> SHARD_CHANNEL].count)
    _put_number(b" multi=", -1 if client.transaction == NULL else <int64_t> queued_count(client.transaction))
    _put_number(b" watch=", client.watched.count)
    _put_number(b" qbuf=", query_bytes)
    _put_number(b" qbuf-free=0 argv-mem=", argument_bytes)
    cdef size_t queued_bytes = 0 if client.transaction == NULL else client.transaction.size_bytes
    _put_number(b" multi-mem=", queued_bytes)
    _put_number(b" rbs=0 rbp=0 obl=0 oll=", client.output_parts() if output_bytes else 0)
    _put_number(b" omem=", output_bytes)
    cdef size_t own_bytes = CLIENT_BYTES + <size_t> fieldset_bytes.get(client, 0)
    _put_number(b" tot-mem=", own_bytes + query_bytes + output_bytes + argument_bytes + queued_bytes + list_bytes)
    _put(b" events=")
    _put_if(b"r", client.events & READABLE or client.from_primary)
    _put_if(b"w", client.events & WRITABLE)
    _put_text(b" cmd=", b"NULL" if client.command == NULL else (<Command> client.command).title)
    _put_text(b" user=", client.user)
    _put_number(b" redir=", -1 if tracked is None else tracked.redirect_id)
    _put_number(b" resp=", client.protocol)
    _put_text(b" lib-name=", client.lib_name)
    _put_text(b" lib-ver=", client.lib_version)
    _put_number(b" tot-cmds=", client.total_commands)
    return 0


def not_at_rest(clients):
    """Replicas, and clients that may hold input or output. Most are idle; asking each took milliseconds."""
    cdef Client client
    return [
        client for client in clients
        if client.is_replica or client.unsent_bytes() or client.is_holding() or client.pending_bytes() or client.block
    ]


def sum_shared_output(clients):
    """At least the sum of their `shared_output_bytes`."""
    cdef Client client
    cdef size_t size = 0
    for client in clients:
        size += client.output.shared_bytes + client.held.output.shared_bytes
    return size


cpdef bint is_application(Client client) except -1:
    """Whether the client is not another node. Links without a client have only their name to show that."""
    if client.proxy is not None:
        return True
    return not (client.origin_id or client.is_replica or client.from_primary or client.moves_slots or client.name == LINK_NAME)


def count_applications(clients, int64_t active_after_ms):
    """Returns fields of INFO clients that count only applications, with the state that they have at other nodes."""
    cdef Py_ssize_t connected = 0, active = 0, blocked = 0, watching = 0, tracking = 0, subscribed = 0
    cdef Client client
    for client in clients:
        if is_application(client):
            connected += 1
            active += client.last_seen_ms > active_after_ms
            blocked += client.blocks_remotely != 0 or (client.block != NULL and (<Block> client.block).is_counted != 0)
            watching += client.watches_remotely != 0 or client.watched.count != 0
            tracking += client.tracked is not None
            subscribed += client.is_subscribed != 0
    return [
        ("connected_clients", connected), ("active_clients", active), ("blocked_clients", blocked),
        ("watching_clients", watching), ("tracking_clients", tracking), ("pubsub_clients", subscribed),
    ]


def count_seen(clients, int64_t after_ms):
    """How many clients have sent something since `after_ms`."""
    cdef Py_ssize_t count = 0
    cdef Client client
    for client in clients:
        count += client.last_seen_ms > after_ms
    return count


def client_line(Client client, int64_t now_ms, list argv=None):
    """`argv` is the request that the client is running."""
    _out.size = 0
    _put_line(client, now_ms, argv)
    return _taken()


def client_lines(list clients not None, int64_t now_ms, caller, list argv):
    """One line per client, each ending in a line feed; `caller` is running `argv`."""
    _out.size = 0
    for client in clients:
        _put_line(client, now_ms, argv if client is caller else None)
        _put(b"\n")
    return _taken()


def client_flags(Client client):
    """The letters of `flags`; N if no flag is set."""
    _out.size = 0
    _put_flags(client)
    return _taken()


cpdef bytes capabilities(Client client):
    """The letters for the capabilities that the client declared with CLIENT CAPA."""
    return b"r" if client.follows_redirects else b""
