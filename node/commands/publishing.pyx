# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""PUBLISH and SPUBLISH. A message is delivered here, and forwarded: in a cluster over the bus, else to the replicas."""

from node.dispatch.call cimport Call, server_handler
from node.dispatch.channels cimport Channels
from node.dispatch.dispatcher cimport Dispatcher
from node.dispatch.propagation cimport TO_REPLICAS

from node.dispatch.pubsub import TURN_MESSAGES, PubSub
from node.registry.keyspec import KeyFlag, key
from node.registry.spec import FAST, LOADING, MAY_REPLICATE, PUBSUB, STALE, compiled

cdef Py_ssize_t _TURN_MESSAGES = TURN_MESSAGES


cdef int _publish(Call call, bint is_sharded) except -1:
    cdef Dispatcher dispatcher = <Dispatcher> call.dispatcher
    cdef Channels channels = <Channels> call.command.service
    cdef bytes channel = call.argv[1][:call.sizes[1]]
    call.reply_integer(channels.deliver(channel, call.argv[2], call.sizes[2], is_sharded))
    if channels.forward is not None:
        dispatcher.has_run_python = True
        channels.forward(channel, call.argv[2][:call.sizes[2]], is_sharded)
    elif dispatcher.log.sinks and not call.client.is_loader:
        call.encode(dispatcher.log.open(call.db.index, TO_REPLICAS, 1))
        dispatcher.log.close()
    if channels.queued >= _TURN_MESSAGES:
        channels.hold_back(call.client)
    return 0


cdef int publish(Call call) except -1:
    return _publish(call, False)


cdef int spublish(Call call) except -1:
    return _publish(call, True)


BOTH = {"arity": 3, "group": "pubsub", "flags": PUBSUB | LOADING | STALE | FAST | MAY_REPLICATE, "needs": PubSub}

compiled(
    server_handler(publish), b"PUBLISH", "Sends a message to a channel's subscribers; returns how many got it here.",
    since="2.0.0", complexity="O(N + M), N: subscribers, M: patterns that may match", **BOTH,
)
compiled(
    server_handler(spublish), b"SPUBLISH", "Sends a message to a channel's subscribers within its shard.",
    since="7.0.0", keys=[key(1, KeyFlag.NOT_KEY)], complexity="O(N), N: subscribers", **BOTH,
)
