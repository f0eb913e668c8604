# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Publishing and subscribing.

A message is delivered here, and forwarded: in a cluster over the bus, else to the replicas. The SUBSCRIBE
family answers with pushes, one per channel. They are therefore sent even when CLIENT REPLY suppresses replies.

Source: https://redis.io/commands/?group=pubsub
"""

from node.base.borrowed cimport list_len
from node.client.client cimport ON
from node.client.modes cimport CHANNEL, PATTERN, SHARD_CHANNEL, Kind
from node.client.topics cimport Topic, Topics, Walk, find_topic, next_topic
from node.cluster.publisher cimport Publisher
from node.dispatch.call cimport Call, server_handler
from node.dispatch.channels cimport Channels, Message
from node.dispatch.dispatcher cimport Dispatcher
from node.dispatch.propagation cimport TO_REPLICAS
from node.engine.core.buffer cimport Buffer, close

from functools import partial

from node.client import modes
from node.dispatch.pubsub import TURN_MESSAGES, PubSub
from node.registry.keyspec import KeyFlag, key, keys
from node.registry.spec import DENYOOM, FAST, LOADING, MAY_REPLICATE, NOSCRIPT, PUBSUB, STALE, Route, Trait, compiled

cdef Py_ssize_t _TURN_MESSAGES = TURN_MESSAGES
cdef tuple _KINDS = tuple([modes.Kind(number) for number in range(3)])


cdef int _publish(Call call, Dispatcher dispatcher, Channels channels, bint is_sharded) except -1 nogil:
    cdef Py_ssize_t count = channels.deliver(Message(call.argv[1], call.sizes[1], call.argv[2], call.sizes[2]), is_sharded)
    cdef bint is_backed_up = False
    if channels.forward is not None:
        is_backed_up = (<Publisher> channels.forward).publish(call, count, is_sharded)
    else:
        call.reply_integer(count)
        if list_len(dispatcher.log.sinks) and not call.client.is_loader:
            call.share(dispatcher.log.open(call.db.index, TO_REPLICAS, 1))
            dispatcher.log.close()
    if is_backed_up or channels.queued >= _TURN_MESSAGES:
        with gil:
            channels.hold_back(call.client)
    return 0


cdef int publish(Call call) except -1 nogil:
    return _publish(call, <Dispatcher> call.dispatcher, <Channels> call.command.service, False)


cdef int spublish(Call call) except -1 nogil:
    return _publish(call, <Dispatcher> call.dispatcher, <Channels> call.command.service, True)


cdef int _relay(Call call, Kind kind, bint subscribes) except -1 with gil:
    session = call.client.proxy
    change = session.relays.subscribe if subscribes else session.relays.unsubscribe
    change(_KINDS[<int> kind], call.arguments()[1:], partial(session.exclusive_place, call))
    return 0


cdef int _change(Call call, Kind kind, bint subscribes) except -1 nogil:
    cdef void* channels = <void*> call.command.service
    cdef Buffer confirmations = Buffer(NULL, 0, 0)
    cdef int arg
    if call.client.proxy is not None and not call.in_unit:
        _relay(call, kind, subscribes)
    if call.client.origin_id:
        channels = <void*> (<Channels> channels).relays
    if call.argc == 1:
        (<Channels> channels).unsubscribe_all(call.client, kind, &confirmations)
    for arg in range(1, call.argc):
        if subscribes:
            (<Channels> channels).subscribe(call.client, kind, call.argv[arg], call.sizes[arg], &confirmations)
        else:
            (<Channels> channels).unsubscribe(call.client, kind, call.argv[arg], call.sizes[arg], &confirmations)
    if call.client.origin_id:  # a relay needs a reply, not pushes
        call.reply(b"+OK\r\n", 5)
    elif call.client.reply_mode == ON or call.in_unit:
        call.reply(confirmations.start, confirmations.size)
    else:
        call.client.push_bytes(confirmations.start, confirmations.size)
    close(&confirmations)
    return 0


cdef int subscribe(Call call) except -1 nogil:
    return _change(call, CHANNEL, True)


cdef int psubscribe(Call call) except -1 nogil:
    return _change(call, PATTERN, True)


cdef int ssubscribe(Call call) except -1 nogil:
    if call.in_unit:
        return call.reply_error(b"ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client")
    return _change(call, SHARD_CHANNEL, True)


cdef int unsubscribe(Call call) except -1 nogil:
    return _change(call, CHANNEL, False)


cdef int punsubscribe(Call call) except -1 nogil:
    return _change(call, PATTERN, False)


cdef int sunsubscribe(Call call) except -1 nogil:
    return _change(call, SHARD_CHANNEL, False)


cdef int _count_subscribers(Call call, Topics* topics) noexcept nogil:
    cdef const Topic* topic
    cdef int arg
    call.reply_length(c"*", 2 * (call.argc - 2))
    for arg in range(2, call.argc):
        topic = find_topic(topics, call.argv[arg], call.sizes[arg])
        call.reply_bulk(call.argv[arg], call.sizes[arg])
        call.reply_integer(0 if topic == NULL else topic.interests.count)
    return 0


cdef int numsub(Call call) except -1 nogil:
    return _count_subscribers(call, (<Channels> call.command.service).topics(CHANNEL))


cdef int shardnumsub(Call call) except -1 nogil:
    return _count_subscribers(call, (<Channels> call.command.service).topics(SHARD_CHANNEL))


cdef int numpat(Call call) except -1 nogil:
    """A proxy link gets the patterns, because other nodes may have the same ones."""
    cdef const Topics* patterns = (<Channels> call.command.service).topics(PATTERN)
    cdef Walk walk = Walk(0, 0, NULL)
    if not call.client.origin_id or call.in_unit:
        return call.reply_integer(patterns.count)
    call.reply_length(c"*", patterns.count)
    while next_topic(patterns, &walk) != NULL:
        call.reply_bulk(walk.topic.name, walk.topic.size)
    return 0


BOTH = {"arity": 3, "group": "pubsub", "flags": PUBSUB | LOADING | STALE | FAST | MAY_REPLICATE, "needs": PubSub}

compiled(
    server_handler(publish), b"PUBLISH", "Sends a message to a channel's subscribers; returns how many got it here.",
    since="2.0.0", complexity="O(N + M), N: subscribers, M: patterns that may match", route=Route.ANYWHERE,
    traits=Trait.ONE_CHANNEL, **BOTH,
)
compiled(
    server_handler(spublish), b"SPUBLISH", "Sends a message to a channel's subscribers within its shard.",
    since="7.0.0", keys=[key(1, KeyFlag.NOT_KEY)], complexity="O(N), N: subscribers", traits=Trait.ONE_CHANNEL, **BOTH,
)

COUNTS = {"group": "pubsub", "flags": PUBSUB | LOADING | STALE, "needs": PubSub}

compiled(
    server_handler(numsub), b"PUBSUB|NUMSUB", "Returns how many clients are subscribed to each of the channels.",
    arity=-2, since="2.8.0", complexity="O(N), N: channels", route=Route.SESSION, **COUNTS,
)
compiled(
    server_handler(shardnumsub), b"PUBSUB|SHARDNUMSUB", "Returns how many clients are subscribed to each of the shard channels.",
    arity=-2, since="7.0.0", complexity="O(N), N: channels", route=Route.SESSION, **COUNTS,
)
compiled(
    server_handler(numpat), b"PUBSUB|NUMPAT", "Returns how many different patterns clients are subscribed to.",
    arity=2, since="2.8.0", complexity="O(1)", route=Route.SESSION, **COUNTS,
)

LEAVES = {
    "arity": -1, "group": "pubsub", "flags": PUBSUB | NOSCRIPT | LOADING | STALE, "needs": PubSub, "route": Route.SUBSCRIPTION,
    "traits": Trait.FOR_SUBSCRIBERS,
}
JOINS = LEAVES | {"arity": -2, "flags": LEAVES["flags"] | DENYOOM, "traits": Trait.FOR_SUBSCRIBERS | Trait.CHANNELS}
OF_CHANNELS = {"since": "2.0.0", "complexity": "O(N), N: channels"}
OF_PATTERNS = {"since": "2.0.0", "complexity": "O(N), N: patterns"}
OF_SHARD = OF_CHANNELS | {"since": "7.0.0", "keys": [keys(1, KeyFlag.NOT_KEY)]}

for handler, name, summary, declaration in (
    (server_handler(subscribe), b"SUBSCRIBE", "Subscribes to channels.", JOINS | OF_CHANNELS),
    (server_handler(psubscribe), b"PSUBSCRIBE", "Subscribes to all channels that match some patterns.",
     JOINS | OF_PATTERNS | {"traits": Trait.FOR_SUBSCRIBERS | Trait.PATTERNS}),
    (server_handler(ssubscribe), b"SSUBSCRIBE", "Subscribes to channels of this shard.", JOINS | OF_SHARD),
    (server_handler(unsubscribe), b"UNSUBSCRIBE", "Unsubscribes from the given channels, or from all channels.", LEAVES | OF_CHANNELS),
    (server_handler(punsubscribe), b"PUNSUBSCRIBE", "Unsubscribes from the given patterns, or from all patterns.",
     LEAVES | OF_PATTERNS),
    (
        server_handler(sunsubscribe), b"SUNSUBSCRIBE", "Unsubscribes from the given shard channels, or from all shard channels.",
        LEAVES | OF_SHARD,
    ),
):
    compiled(handler, name, summary, **declaration)
