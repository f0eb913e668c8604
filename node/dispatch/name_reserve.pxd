"""Which large requests the reserve for long names allows: see node.engine.core.long_names."""

from libc.stdint cimport uint64_t

from node.base.free_memory cimport can_allocate
from node.base.state cimport MAXMEMORY, ServerState
from node.dispatch.call cimport Call
from node.dispatch.memory_limit cimport adds_data, may_evict
from node.engine.core.long_names cimport LONG_NAME_BYTES, NAME_COPIES, RESERVED_COPIES, reserve_bytes
from node.engine.core.memory cimport counted_bytes
from node.engine.core.table cimport record_at
from node.engine.core.values cimport part_due_ms
from node.engine.request cimport LARGE_BYTES, Located

cdef enum:
    STORED_COPIES = 3  # the key itself, an index's, and a tracking client's or that for its fields' TTLs


cdef inline bint is_large_request(Call call) noexcept nogil:
    cdef size_t size = call.request_bytes
    cdef int arg
    if not size:
        for arg in range(call.argc):
            size += call.sizes[arg]
    return size > LARGE_BYTES


cdef inline bint leaves_name_reserve(Call call, ServerState state, bint copies_names) except -1 nogil:
    """Whether a large request may run. `copies_names`: even a read or a deletion may copy its keys' names."""
    cdef size_t named_bytes = 0, new_bytes = 0, needed_bytes
    cdef const Located* key
    cdef const uint64_t* entry
    cdef int number, arg
    if call.from_primary or call.client.is_loader or call.client.moves_slots:
        return True
    call.locate_keys()
    for number in range(call.key_count if call.command.names_keys else 0):
        arg = call.keys()[number]
        if call.sizes[arg] >= LONG_NAME_BYTES:
            named_bytes, key = named_bytes + call.sizes[arg], call.locate(arg)
            entry = call.db.entry_of(call.argv[arg], call.sizes[arg], key.slot, key.hashed)
            if entry != NULL:  # only DEL and the like leave expired fields alone
                copies_names |= not call.command.is_split() and 0 < part_due_ms(record_at(entry)) <= call.now_ms
            elif may_evict(call.command.flags):
                new_bytes += call.sizes[arg]
    cdef size_t value_bytes = call.size_on_wire() - min(named_bytes, call.size_on_wire())
    if new_bytes:
        needed_bytes = reserve_bytes() + (RESERVED_COPIES + STORED_COPIES) * new_bytes + max(value_bytes, _growth_bytes(state))
    elif value_bytes > LARGE_BYTES and adds_data(call.command.flags) and reserve_bytes():
        needed_bytes = reserve_bytes() + value_bytes
    else:
        needed_bytes = NAME_COPIES * named_bytes if copies_names else 0
    return not needed_bytes or can_allocate(needed_bytes)


cdef inline size_t _growth_bytes(ServerState state) noexcept nogil:
    """What small writes, which nothing checks, may add up to maxmemory. A limit that is out of reach counts as none."""
    cdef Py_ssize_t size = state.memory_limit_bytes - counted_bytes() if state.flags & MAXMEMORY else 0
    return size if size > 0 and can_allocate(size) else 0
