# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""REPLCONF. In the durable mode a replica sends ACK in every turn; `node.commands.replication` has the other options."""

from libc.stdint cimport int64_t

from node.dispatch.call cimport Call, server_handler
from node.dispatch.dispatcher cimport Dispatcher
from node.engine.numbers cimport parse_integer
from node.replication.links cimport Sender

from node.commands.cluster_access import ClusterAccess
from node.commands.replication import configure_link
from node.registry.spec import ADMIN, ALLOW_BUSY, LOADING, NOSCRIPT, STALE, compiled
from node.replication.service import Replication


cdef int replconf(Call call) except -1:
    cdef Dispatcher dispatcher = <Dispatcher> call.dispatcher
    cdef int64_t offset, synced_offset
    replication, access = call.command.service
    dispatcher.log.drain()
    if call.argc % 2 == 0:
        return call.reply_syntax_error()
    if call.argc == 1 or not call.arg_is(1, b"ack"):
        dispatcher.has_run_python = call.client.has_state = True
        return call.reply_bytes(configure_link(replication, access, call.client, call.arguments()))
    if not (call.argc > 4 and call.arg_is(3, b"fack") and parse_integer(call.argv[4], call.sizes[4], &synced_offset)):
        synced_offset = -1
    if parse_integer(call.argv[2], call.sizes[2], &offset):
        dispatcher.has_run_python |= (<Sender> replication.primary).acknowledged(call.client, offset, synced_offset)
    return 0


compiled(
    server_handler(replconf), b"REPLCONF", "An internal command that configures a replication link.",
    arity=-1, group="server", since="3.0.0", flags=ADMIN | NOSCRIPT | LOADING | STALE | ALLOW_BUSY, complexity="O(1)",
    needs=(Replication, ClusterAccess),
)
