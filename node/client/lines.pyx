# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Formats a session for CLIENT LIST, CLIENT INFO and the log, as one line of `name=value` fields. Also finds
the sessions that are not idle.

The fields are those of Redis 7.2, in its order, plus `watch`, `tot-cmds` and Valkey's `capa`. The fields of
Redis's fixed reply buffer (`rbs`, `rbp`, `obl`) are 0: all output is in the list that `oll` and `omem` show.

Source: https://redis.io/commands/client-list/
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport int64_t
from libc.string cimport strlen

from node.compiled.attributes cimport read
from node.compiled.places cimport Py_None, at, fd_of, is_a, is_steady, is_true
from node.engine.buffer cimport Buffer, append, clear, reserve
from node.engine.numbers cimport write_integer

import sys

FLAGS = b"bcdeirtuxABEIMNOPRSTU"
"""The letters that `flags` may contain, here or in Redis and Valkey."""

LISTED_AT_ONCE = 128
"""CLIENT LIST of more clients than this is built in slices."""

cdef enum:
    DIGITS_MAX = 20
    SESSION_BYTES = 1500  # measured memory of an idle connection (session, call, connection, parser)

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


cdef int _put_flags(session) except -1:
    cdef size_t start = _out.size
    cdef object tracked = session.tracked, watch = session.watch
    _put_if(b"S", session.is_replica)
    _put_if(b"O", session.monitors)
    _put_if(b"M", session.from_primary)
    _put_if(b"P", session.subscriptions is not None)
    _put_if(b"x", session.queue is not None)
    _put_if(b"b", session.blocked is not None)
    _put_if(b"t", tracked is not None)
    _put_if(b"R", tracked is not None and tracked.is_broken)
    _put_if(b"B", tracked is not None and tracked.broadcasts)
    _put_if(b"d", watch is not None and watch.touched)
    _put_if(b"c", session.closing)
    _put_if(b"U", (<bytes?> session.address).endswith(b":0"))
    _put_if(b"r", session.readonly)
    _put_if(b"e", session.no_evict)
    _put_if(b"T", session.no_touch)
    _put_if(b"I", session.imports)
    _put_if(b"N", _out.size == start)
    return 0


cdef bint _is_at_rest(session) except -1:
    """Whether the session's connection has no buffered input or output, which is the usual case."""
    cdef object transport = session.transport
    return (
        is_a(transport, at.connection)
        and is_steady(transport)
        and read(transport, at.connection_partial) == Py_None
        and not is_true(transport, at.connection_queued)
        and session.blocked is None
    )


cdef int _put_line(session, int64_t now_ms, list argv) except -1:
    cdef object transport = session.transport, command = session.last_command, queue = session.queue
    cdef object subscriptions = session.subscriptions, watch = session.watch, tracked = session.tracked
    cdef bint is_at_rest = _is_at_rest(session)
    cdef int64_t query_bytes = 0 if is_at_rest else transport.pending_bytes()
    cdef int64_t output_bytes = 0 if is_at_rest else transport.output_bytes()
    cdef int64_t argument_bytes = 0 if argv is None else sum([len(arg) for arg in argv])
    _put_number(b"id=", session.id)
    _put_text(b" addr=", session.address)
    _put_text(b" laddr=", session.local_address)
    _put_number(b" fd=", fd_of(transport) if is_at_rest else transport.descriptor())
    _put_text(b" name=", session.name)
    _put_number(b" age=", (now_ms - <int64_t> session.created_ms) // 1000)
    _put_number(b" idle=", max(now_ms - <int64_t> session.last_seen_ms, 0) // 1000)  # a long list takes time
    _put(b" flags=")
    _put_flags(session)
    _put_text(b" capa=", capabilities(session))
    _put_number(b" db=", session.call.db.index)
    _put_number(b" sub=", 0 if subscriptions is None else len(subscriptions.channels))
    _put_number(b" psub=", 0 if subscriptions is None else len(subscriptions.patterns))
    _put_number(b" ssub=", 0 if subscriptions is None else len(subscriptions.shard_channels))
    _put_number(b" multi=", -1 if queue is None else len(queue))
    _put_number(b" watch=", 0 if watch is None else len(watch.keys))
    _put_number(b" qbuf=", query_bytes)
    _put_number(b" qbuf-free=0 argv-mem=", argument_bytes)
    _put_number(b" multi-mem=", 0 if queue is None else queue.size_bytes)
    _put_number(b" rbs=0 rbp=0 obl=0 oll=", 0 if is_at_rest else transport.output_parts())
    _put_number(b" omem=", output_bytes)
    _put_number(b" tot-mem=", SESSION_BYTES + query_bytes + output_bytes + argument_bytes + (sys.getsizeof(argv) if argv else 0))
    _put_text(b" events=", b"r" if is_at_rest else transport.waits_for().encode())
    _put_text(b" cmd=", b"NULL" if command is None else command.title)
    _put_text(b" user=", session.user)
    _put_number(b" redir=", -1 if tracked is None else tracked.redirect_id)
    _put_number(b" resp=", session.speaks.version)
    _put_text(b" lib-name=", session.lib_name)
    _put_text(b" lib-ver=", session.lib_version)
    _put_number(b" tot-cmds=", session.total_commands)
    return 0


def not_at_rest(sessions):
    """Replicas, and sessions that may hold input or output. Most are idle; asking each took milliseconds."""
    return [session for session in sessions if session.is_replica or not _is_at_rest(session)]


def count_seen(sessions, int64_t after_ms):
    """How many sessions have sent something since `after_ms`."""
    cdef Py_ssize_t count = 0
    for session in sessions:
        count += <int64_t> session.last_seen_ms > after_ms
    return count


def client_line(session, int64_t now_ms, list argv=None):
    """`argv` is the request that the session is running."""
    _out.size = 0
    _put_line(session, now_ms, argv)
    return _taken()


def client_lines(list sessions not None, int64_t now_ms, caller, list argv):
    """One line per session, each ending in a line feed; `caller` is running `argv`."""
    _out.size = 0
    for session in sessions:
        _put_line(session, now_ms, argv if session is caller else None)
        _put(b"\n")
    return _taken()


def session_flags(session):
    """The letters of `flags`; N if no flag is set."""
    _out.size = 0
    _put_flags(session)
    return _taken()


cpdef bytes capabilities(session):
    """The letters for the capabilities that the client declared with CLIENT CAPA."""
    return b"r" if session.follows_redirects else b""
