"""Which requests make a node evict: see node.memory.eviction."""

from node.base.atomics cimport peek_int, poke_int, poke_size
from node.base.borrowed cimport bytes_data, list_item, list_len
from node.base.state cimport ServerState
from node.dispatch.call cimport Call
from node.engine.core.memory cimport counted_bytes
from node.registry.command cimport DENYOOM, WRITE, Command

cdef enum:
    MAY_GROW = 1 << 30  # a flag that the dispatcher gives to commands which add data, but run on a full node too
    RESTORES = 1 << 29  # another: the request is a payload, which may be several times the size of its value


cdef inline bint adds_data(int flags) noexcept nogil:
    return flags & DENYOOM and flags & WRITE


cdef inline bint may_evict(int flags) noexcept nogil:
    return adds_data(flags) or flags & MAY_GROW


cdef inline bint was_postponed(Call call) noexcept nogil:
    """Whether the request is one that the dispatcher has kept encoded."""
    return call._given is not None and list_len(call._given) == 2 and call.encoded == bytes_data(<bytes> list_item(call._given, 1))


cdef inline Py_ssize_t incoming_bytes(Call call, Command command) noexcept nogil:
    """The room that a long write, or a transaction with a write, needs beforehand. A copy of another node's data asks for none."""
    cdef Py_ssize_t size = 0
    if adds_data(command.flags) and not command.flags & RESTORES:
        size = call.request_bytes if was_postponed(call) else min(call.client.input.size, call.request_bytes)
    if call.client.transaction != NULL and adds_data(call.client.transaction.any_flags):
        size += call.client.transaction.size_bytes
    return 0 if size and (call.from_primary or call.client.moves_slots) else size


cdef inline bint is_eviction_due(ServerState state) noexcept nogil:
    return peek_int(<int*> &state.is_eviction_due)


cdef inline void set_eviction_due(ServerState state, bint is_due) noexcept nogil:
    poke_int(<int*> &state.is_eviction_due, is_due)


cdef inline void check_after_write(ServerState state) noexcept nogil:
    if counted_bytes() > state.memory_limit_bytes and not is_eviction_due(state):
        set_eviction_due(state, True)
        poke_size(<size_t*> &state.memory_alarm_bytes, state.memory_limit_bytes)
