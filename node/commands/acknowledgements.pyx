# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""WAIT, and REPLCONF with which a primary asks for offsets and its replicas answer, in the durable mode in every
turn. `node.commands.replication` has REPLCONF's other options.

Source: https://redis.io/commands/wait/
"""

from libc.stdint cimport INT64_MAX, int64_t

from node.client.blocks cimport Block
from node.client.client cimport Client
from node.client.table cimport ClientTable
from node.dispatch.call cimport Call, server_handler
from node.dispatch.dispatcher cimport Dispatcher
from node.engine.core.numbers cimport parse_integer
from node.replication.links cimport AckWaiter, Links, Sender
from node.replication.reader cimport StreamReader

from node.commands.cluster_access import ClusterAccess
from node.commands.replication import configure_link
from node.registry.spec import ADMIN, ALLOW_BUSY, BLOCKING, LOADING, NOSCRIPT, STALE, compiled
from node.replication.service import Replication


cdef class Wait(Block):
    cdef ClientTable clients
    cdef Client client
    cdef Links links
    cdef AckWaiter waiter

    def __call__(self, Py_ssize_t count):
        self.clients.unblock(self.client, b":%d\r\n" % count)

    def timed_out(self):
        return b":%d\r\n" % self.links.count(self.waiter.offset)

    def cancel(self):
        self.waiter.cancel()
        self.waiter = None


cdef int wait(Call call) except -1:
    cdef Dispatcher dispatcher = <Dispatcher> call.dispatcher
    cdef Sender sender = call.command.service.primary
    cdef int64_t count, timeout_ms, have
    cdef Wait block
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
    have = sender.replicas.count(sender.stream.data_offset)
    if have >= count or call.in_unit:
        return call.reply_integer(have)
    block = Wait(b"wait", call.now_ms + timeout_ms if timeout_ms else None, None, None)
    block.clients, block.client, block.links = dispatcher.clients, call.client, sender.replicas
    block.waiter = sender.replicas.wait(sender.stream.data_offset, count, block)
    block.waiter.is_quiet = dispatcher.log.is_dirty = True  # the replicas are asked
    dispatcher.clients.block(call.client, block)
    return 0


cdef int replconf(Call call) except -1:
    cdef Dispatcher dispatcher = <Dispatcher> call.dispatcher
    cdef int64_t offset, synced_offset
    cdef StreamReader reader
    replication, access = call.command.service
    dispatcher.log.drain()
    if call.argc % 2 == 0:
        return call.reply_syntax_error()
    if call.argc > 1 and call.arg_is(1, b"getack"):
        if (reader := replication.follower.applier) is not None:
            reader.is_awaited = True
            reader.wants_sync |= call.arg_is(2, b"aof")
        return 0
    if call.argc == 1 or not call.arg_is(1, b"ack"):
        dispatcher.has_run_python = call.client.has_state = True
        return call.reply_bytes(configure_link(replication, access, call.client, call.arguments()))
    if not (call.argc > 4 and call.arg_is(3, b"fack") and parse_integer(call.argv[4], call.sizes[4], &synced_offset)):
        synced_offset = -1
    if parse_integer(call.argv[2], call.sizes[2], &offset):
        dispatcher.has_run_python |= (<Sender> replication.primary).acknowledged(call.client, offset, synced_offset)
    return 0


compiled(
    server_handler(wait), b"WAIT", "Waits until replicas have acknowledged the writes of this connection; returns how many have.",
    arity=3, group="generic", since="3.0.0", flags=BLOCKING, needs=Replication, categories=["connection"],
    tips=("request_policy:all_shards", "response_policy:agg_min"), complexity="O(1)",
)
compiled(
    server_handler(replconf), b"REPLCONF", "An internal command that configures a replication link.",
    arity=-1, group="server", since="3.0.0", flags=ADMIN | NOSCRIPT | LOADING | STALE | ALLOW_BUSY, complexity="O(1)",
    needs=(Replication, ClusterAccess),
)
