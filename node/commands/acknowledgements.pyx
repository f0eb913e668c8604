# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""WAIT, and REPLCONF with which a primary asks for offsets and its replicas answer, in the durable mode in every
turn. `node.commands.replication` has REPLCONF's other options.

REPLCONF FENCE lease-ms lets a backup cut between transactions across shards (`node.dispatch.reservations`). Like any
administrative command it waits for those that have reserved slots here. REPLCONF FENCE 0 says whether the fence has held, and ends it.

Source: https://redis.io/commands/wait/
"""

from libc.stdint cimport INT64_MAX, int64_t

from node.base.borrowed cimport tuple_item
from node.base.parallel cimport is_parallel
from node.dispatch.call cimport Call, server_handler
from node.dispatch.dispatcher cimport Dispatcher
from node.engine.core.numbers cimport parse_integer
from node.replication.reader cimport StreamReader
from node.replication.sender cimport Sender
from node.workers.exclusion cimport COMMAND

from node.commands.cluster_access import ClusterAccess
from node.commands.replication import configure_link
from node.registry.spec import ADMIN, ALLOW_BUSY, BLOCKING, LOADING, NOSCRIPT, STALE, Route, compiled
from node.replication.primary import Primary
from node.replication.service import Replication

cdef enum:
    FENCE_MS_MAX = 60_000


cdef int wait(Call call) except -1 nogil:
    return _wait(call, <Dispatcher> call.dispatcher, <Sender> call.command.service)


cdef int _wait(Call call, Dispatcher dispatcher, Sender sender) except -1 nogil:
    cdef int64_t count, timeout_ms, have
    if call.db.policy.is_replica:
        return call.reply_error(
            b"ERR WAIT cannot be used with replica instances. Please also note that writes to replicas are "
            b"just local and are not propagated."
        )
    if not call.integer(1, &count):
        return 0
    if count < 0:
        return call.reply_error(b"ERR value is out of range, must be positive")
    if not parse_integer(call.argv[2], call.sizes[2], &timeout_ms):
        return call.reply_error(b"ERR timeout is not an integer or out of range")
    if timeout_ms < 0:
        return call.reply_error(b"ERR timeout is negative")
    if timeout_ms > INT64_MAX - call.now_ms:
        return call.reply_error(b"ERR timeout is out of range")
    dispatcher.log.drain()
    have = sender.replicas.having(sender.stream.data_offset)
    if have >= count or call.in_unit:
        return call.reply_integer(have)
    dispatcher.log.unwritten.is_dirty = True  # the replicas are asked
    return sender.replicas.block(
        dispatcher.clients, call.client, sender.stream.data_offset, count, call.now_ms + timeout_ms if timeout_ms else 0
    )


cdef int replconf(Call call) except -1 nogil:
    cdef void* sender = tuple_item(<tuple> call.command.service, 0)
    cdef bint is_ack = call.argc > 1 and call.arg_is(1, b"ack")
    cdef int64_t offset, synced_offset
    (<Dispatcher> call.dispatcher).log.drain()
    if call.argc % 2 == 0:
        return call.reply_syntax_error()
    if is_parallel and (not is_ack or (<Sender> sender).needs_services(call.client)):
        call.deferral = COMMAND
        return 0
    if not is_ack:
        return _configure(call)
    if not (call.argc > 4 and call.arg_is(3, b"fack") and parse_integer(call.argv[4], call.sizes[4], &synced_offset)):
        synced_offset = -1
    if parse_integer(call.argv[2], call.sizes[2], &offset):
        (<Sender> sender).acknowledged(<Dispatcher> call.dispatcher, call.client, offset, synced_offset)
    return 0


cdef int _configure(Call call) except -1 with gil:
    cdef StreamReader reader
    _, replication, access = call.command.service
    if call.argc > 1 and call.arg_is(1, b"getack"):
        if (reader := replication.follower.applier) is not None:
            reader.is_awaited = True
            reader.wants_sync |= call.arg_is(2, b"aof")
        return 0
    if call.argc == 3 and call.arg_is(1, b"fence"):
        return _fence(call)
    call.client.has_state = True
    arguments = replication, access, call.client, call.arguments()
    return call.reply_bytes((<Dispatcher> call.dispatcher).call_service(configure_link, arguments))


cdef int _fence(Call call) except -1:
    cdef int64_t lease_ms
    reservations = (<Dispatcher> call.dispatcher).checks.reservations
    if not parse_integer(call.argv[2], call.sizes[2], &lease_ms) or not 0 <= lease_ms <= FENCE_MS_MAX:
        return call.reply_error(b"ERR value is out of range")
    if not lease_ms:
        return call.reply_integer(reservations.unfence(call.client))
    if reservations.has_writes():  # nothing waits during a slow script
        return call.reply_error(b"TRYAGAIN A transaction across shards is in progress")
    reservations.fence(call.client, lease_ms)
    return call.reply(b"+OK\r\n", 5)


compiled(
    server_handler(wait), b"WAIT", "Waits until replicas have acknowledged the writes of this connection; returns how many have.",
    arity=3, group="generic", since="3.0.0", flags=BLOCKING, needs=Primary, categories=["connection"],
    tips=("request_policy:all_shards", "response_policy:agg_min"), complexity="O(1)", route=Route.SESSION,
)
compiled(
    server_handler(replconf), b"REPLCONF", "An internal command that configures a replication link.",
    arity=-1, group="server", since="3.0.0", flags=ADMIN | NOSCRIPT | LOADING | STALE | ALLOW_BUSY, complexity="O(1)",
    needs=(Primary, Replication, ClusterAccess), route=Route.ONE_NODE,
)
