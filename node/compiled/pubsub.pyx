# cython: language_level=3, boundscheck=False, wraparound=False
"""PUBLISH and SPUBLISH as in `node.dispatch.pubsub`, for publishers that have no subscriptions."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.dict cimport PyDict_GetItem
from cpython.list cimport PyList_GET_SIZE
from cpython.object cimport PyObject
from libc.string cimport memcpy

from node.compiled.attributes cimport place_of, read
from node.engine.crc16 cimport slot_of
from node.engine.numbers cimport write_integer
from node.compiled.natives cimport declare
from node.compiled.plane cimport Plane
from node.compiled.propagation cimport propagate_input
from node.compiled.request cimport PASS
from node.compiled.sending cimport push

cdef enum:
    LENGTHS_BYTES = 96  # upper bound on the RESP framing of a message

cdef Py_ssize_t _speaks
cdef object _resp3


cdef class Publisher:
    """The node's subscriptions that publishing needs: by channel, by pattern, and shard channels by slot."""

    cdef object pubsub
    cdef dict channels, patterns, slots
    cdef int turn_messages


cdef char* _put_bulk(char* out, const char* data, size_t size) noexcept:
    out[0] = c"$"
    out += 1 + write_integer(out + 1, size)
    memcpy(out, b"\r\n", 2)
    memcpy(out + 2, data, size)
    memcpy(out + 2 + size, b"\r\n", 2)
    return out + size + 4


cdef bytes _message(Plane plane, bytes head, bytes pattern):
    """Encodes the request's channel and message after `head`, which gives the message type."""
    cdef size_t size = PyBytes_GET_SIZE(head) + plane.sizes[1] + plane.sizes[2] + LENGTHS_BYTES
    cdef char* start
    cdef char* out
    if pattern is not None:
        size += PyBytes_GET_SIZE(pattern)
    plane.reserve(size)
    out = start = plane.out + plane.out_bytes  # where the reply will be
    memcpy(out, PyBytes_AS_STRING(head), PyBytes_GET_SIZE(head))
    out += PyBytes_GET_SIZE(head)
    if pattern is not None:
        out = _put_bulk(out, PyBytes_AS_STRING(pattern), PyBytes_GET_SIZE(pattern))
    out = _put_bulk(out, plane.argv[1], plane.sizes[1])
    out = _put_bulk(out, plane.argv[2], plane.sizes[2])
    return PyBytes_FromStringAndSize(start, out - start)


cdef int _deliver(Plane plane, dict audience, bytes array) except -1:
    cdef bytes pushed = None
    for session in audience:
        if read(session, _speaks) != <PyObject*> _resp3:
            push(plane, session, array)
        else:
            if pushed is None:
                pushed = b">" + array[1:]
            push(plane, session, pushed)
    return 0


cdef int _publish(Plane plane, dict audience, bytes head, list patterns, bint sharded) except -2:
    """Delivers to `audience` (None: nobody) and the subscribers of `patterns`; forwards to other nodes."""
    cdef Publisher publisher = <Publisher> plane.publisher
    cdef Py_ssize_t receivers = len(audience) if audience is not None else 0
    cdef Py_ssize_t queued
    cdef bint is_first  # in this turn
    for pattern in patterns or ():
        receivers += len(<dict> publisher.patterns[pattern])
    if receivers:
        plane.is_unsettled = True
        is_first = publisher.pubsub.queued_ms != plane.now_ms
        queued = receivers if is_first else publisher.pubsub.queued + receivers
        if queued >= publisher.turn_messages:
            return PASS
        publisher.pubsub.queued = queued
        if is_first:
            publisher.pubsub.queued_ms = plane.now_ms
        if audience is not None:
            _deliver(plane, audience, _message(plane, head, None))
        for pattern in patterns or ():
            _deliver(plane, publisher.patterns[pattern], _message(plane, b"*4\r\n$8\r\npmessage\r\n", pattern))
    if plane._by_slot or PyList_GET_SIZE(plane._sinks):
        plane.is_unsettled = True
        propagate_input(plane)
        publisher.pubsub.pass_on(plane.db.index, plane.arg(1), plane.arg(2), sharded)
    plane.reply_integer(receivers)
    return 0


cdef int publish(Plane plane) except -2:
    cdef Publisher publisher = <Publisher> plane.publisher
    cdef PyObject* audience = NULL
    cdef bytes channel
    cdef list patterns = None
    if plane.is_subscribed:
        return PASS
    if plane.in_unit and (plane._invalidates or (PyList_GET_SIZE(plane._sinks) and not plane._by_slot)):
        return PASS  # the message must stay in order with the unit's propagation and invalidations
    if publisher.channels or publisher.patterns:
        channel = plane.arg(1)
        audience = PyDict_GetItem(publisher.channels, channel)
        if publisher.patterns:
            patterns = publisher.pubsub.patterns_of(channel)
    return _publish(
        plane, None if audience == NULL else <dict> audience, b"*3\r\n$7\r\nmessage\r\n", patterns, False
    )


cdef int spublish(Plane plane) except -2:
    cdef Publisher publisher = <Publisher> plane.publisher
    cdef dict audience = None
    if plane.is_subscribed or not plane.position_key(1):
        return PASS
    if publisher.slots:
        audience = publisher.slots.get(slot_of(plane.argv[1], plane.sizes[1]))
        if audience is not None:
            audience = audience.get(plane.arg(1))
    return _publish(plane, audience, b"*3\r\n$8\r\nsmessage\r\n", None, True)


def install(Plane plane not None, pubsub, dict channels, dict patterns, dict slots, int turn_messages, session, resp3):
    """`pubsub` is the node's; see `Publisher` for its tables. `session` is the session class."""
    global _speaks, _resp3
    cdef Publisher publisher = Publisher()
    _speaks, _resp3 = place_of(session, "speaks"), resp3
    publisher.pubsub, publisher.turn_messages = pubsub, turn_messages
    publisher.channels, publisher.patterns, publisher.slots = channels, patterns, slots
    plane.publisher = publisher
    declare(plane, b"PUBLISH", publish).fits_units = True
    declare(plane, b"SPUBLISH", spublish)
