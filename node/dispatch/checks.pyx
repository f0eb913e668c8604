# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Whether a request may run now. `Checks.admit` makes every check, in Redis's order.

A state of the node or the client that is not there costs one test of a flag. Only an unusual answer asks a
service in Python: why a user may not do something, where a slot has gone, what a request has to wait for.

Source: the Redis cluster specification, "MOVED redirection"; the order and the messages are those of Redis 7.2.
"""

cimport cython
from cpython.object cimport PyObject
from libc.stdint cimport uint64_t
from libc.string cimport strcmp, strncmp

from node.base.atomics cimport peek_size
from node.base.borrowed cimport bytearray_data, bytes_data, bytes_len, list_item, list_len
from node.base.parallel cimport ensure_node_lock, is_parallel
from node.base.state cimport (
    ALL_PAUSED, AOF_FAILED, ASYNC_LOADING, BUSY, DURABLE, FEW_REPLICAS, IMPORT_MODE, LOADING as IS_LOADING, MAXMEMORY,
    OUT_OF_MEMORY, PAUSED, READS_PAUSED, REPLICA, REPLICA_BEHIND, SAVE_FAILED, SLOTS_HELD, SLOTS_RESERVED, SNAPSHOTTING,
    STALE as IS_STALE,
)
from node.client.client cimport Client
from node.client.modes cimport NO_SLOT, Transaction
from node.dispatch.fieldsets cimport attach_fields, import_hash
from node.dispatch.memory_limit cimport RESTORES, adds_data, incoming_bytes, is_eviction_due, may_evict, set_eviction_due
from node.dispatch.reservations cimport is_for_batch, reserves_for_writing
from node.dispatch.snapshot_waits cimport AwaitedKey, find_awaited_key
from node.engine.core.buffer cimport append
from node.engine.core.memory cimport counted_bytes
from node.engine.core.records cimport TIMED, big_value, expiry_of, is_big
from node.engine.core.table cimport record_at
from node.engine.keyspace.slots cimport SLOTS
from node.engine.permissions cimport Patterns
from node.engine.request cimport Located
from node.registry.command cimport (
    ALLOW_BUSY, DENYOOM, EXEC, FANOUT, LOADING, MAY_REPLICATE, MOVE_OR_COPY, MULTI, NO_ASYNC_LOADING, NO_AUTH, NO_MULTI, PING,
    PUBSUB, READONLY, RESERVE, SCRIPTING, SELECT, STALE, SUBSCRIPTION, WATCH, WRITE,
)
from node.workers.exclusion cimport COMMAND, EVICTION, SCRIPT, SNAPSHOT

from node.base.copy_marks import SPARES_KEYS
from node.client.transaction import as_one
from node.workers.exclusion import pause_workers


cdef extern from "Python.h":
    PyObject* Py_True
    PyObject* Py_False

cdef enum:
    MAY_WRITE = WRITE | MAY_REPLICATE
    HARMLESS = DURABLE | IMPORT_MODE | MAXMEMORY | REPLICA_BEHIND | SNAPSHOTTING  # states that refuse nothing
    COPY_MARGIN_BYTES = 256 << 10  # a value may be larger than its request, and small objects are measured late

cdef const char* _MISCONF = (
    b"MISCONF Shoal is configured to save RDB snapshots, but it's currently unable to persist to disk. Commands that may "
    b"modify the data set are refused because stop-writes-on-bgsave-error is enabled. See the log for the reason."
)
cdef const char* _OOM = b"OOM command not allowed when used memory > 'maxmemory'."
cdef bytes _SPARES_KEYS = SPARES_KEYS
cdef bytes _SUBSCRIBED = (
    b"ERR Can't execute '%b': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
)


cdef class Forwarder:
    """Routes the requests of one client of a proxy port: see `node.proxy.forwarding.routing`."""

    cdef int admit(self, Call call) except -1 nogil:
        """ADMITTED if this node serves the request."""
        raise NotImplementedError

    cdef int send_unsent(self) except -1 nogil:
        """Follows the last request that has been received."""
        raise NotImplementedError


@cython.final
cdef class Checks:
    def __init__(self, ServerState state not None, deps):
        """`deps`: see node.dispatch.deps."""
        self.state, self.deps, self.is_clustered = state, deps, deps.route is not None
        self._script_flags, self._moved, self.reservations = deps.script_flags, deps.moved, deps.reservations

    cdef int admit(self, Call call) except -1 nogil:
        cdef const Transaction* transaction = call.client.transaction
        cdef int flags = call.command.flags, verdict, state = self.state.flags
        cdef bint asking = call.client.asking, is_exec = transaction != NULL and call.command.identity == EXEC
        if not call.client.authenticated and not flags & NO_AUTH:
            ensure_node_lock()
            with gil:
                if self.deps.acl.required:
                    return _reject(call, b"NOAUTH Authentication required.")
        if transaction != NULL:
            if transaction.was_reserved and not call.command.is_queued:
                ensure_node_lock()
                return self.reservations.conclude(call)
            if flags & NO_MULTI:
                return _reject(call, b"ERR Command not allowed inside a transaction")
        if call.permissions is not None and not self.is_permitted(call) and self.ask_acl(call) == REJECTED:
            return REJECTED
        if asking and transaction == NULL and call.command.identity != MULTI:
            call.client.asking = False  # it applies to one command or one transaction
        if call.client.proxy is not None or call.client.origin_id:
            if (verdict := _route_proxied(self, call, is_exec, asking)) != ADMITTED:
                return ADMITTED if verdict == QUEUED else verdict
        elif self.is_clustered and _route_keys(self, call, is_exec, asking) == REJECTED:
            return REJECTED
        if state & MAXMEMORY:
            if adds_data(flags) and _may_be_copy(call) and (verdict := _admit_copy(self, call)) != ADMITTED:
                return verdict
            if self._lacks_memory(call):
                if (verdict := _make_room(self, call)) != ADMITTED:
                    return verdict
                state = self.state.flags
        if call.from_primary:
            return ADMITTED
        if not (state & ~HARMLESS or call.client.follows_redirects or call.client.is_subscribed or call.client.monitors):
            return _await_snapshot(self, call) if state & SNAPSHOTTING else ADMITTED

        flags = self.flags_of(call)
        if call.client.follows_redirects and call.db.policy.is_replica and not self.is_clustered:
            ensure_node_lock()
            if flags & (WRITE if call.client.readonly else WRITE | READONLY) and (verdict := self._redirect(call)) != ADMITTED:
                return verdict
        # Other commands may still be queued in a transaction, so that one can empty a full node.
        if state & OUT_OF_MEMORY and flags & DENYOOM:
            return _reject(call, _OOM)
        if _is_barred_by_subscription(call):
            return _reject_for_subscriber(call)
        if call.client.monitors and flags & (MAY_WRITE | READONLY) and not is_exec:
            return _reject(call, b"ERR Replica can't interact with the keyspace")
        if self.check_state(call, flags) == REJECTED:
            return REJECTED
        # A proxy port forwards the writes behind a SELECT in any case.
        if state & BUSY and not (flags & ALLOW_BUSY or call.command.identity == SELECT and call.client.proxy is not None):
            with gil:
                return _reject_with(call, self.deps.busy_text())

        if state & SLOTS_RESERVED and call.client.origin_id and self.reservations.covers(call):
            state &= SNAPSHOTTING  # all the others wait for its batch
        if state & PAUSED and (state & ALL_PAUSED or flags & MAY_WRITE or state & READS_PAUSED and flags & READONLY):
            if not call.client.is_replica and self._pause(call, flags) == BLOCKED:
                return BLOCKED
        if state & SLOTS_HELD and self._may_be_held(call) and self._hold(call) == BLOCKED:
            return BLOCKED
        if state & SLOTS_RESERVED and not state & BUSY and (verdict := self.reservations.admit(call, flags)) != ADMITTED:
            return verdict
        return _await_snapshot(self, call) if state & SNAPSHOTTING else ADMITTED

    cdef int ask_acl(self, Call call) except -1 nogil:
        if call.client.origin_id and not call.command.is_queued:  # a link frames even an MGET as a transaction
            return ADMITTED
        ensure_node_lock()
        with gil:
            return _reject_if(call, self.deps.acl.refusal(call.client, call.command, call.arguments()))

    cdef int check_state(self, Call call, int flags) except -1 nogil:
        """The checks that a script's first write passes too. PING fails with writes, so that health checks notice."""
        cdef int state = self.state.flags
        cdef bint is_ping = call.command.identity == PING
        if state & AOF_FAILED and (flags & MAY_WRITE or is_ping):
            ensure_node_lock()
            with gil:
                return _reject_with(call, b"MISCONF Errors writing to the AOF file: " + self.deps.aof_error().encode())
        if state & SAVE_FAILED and (flags & WRITE or is_ping):
            return _reject(call, _MISCONF)
        if state & FEW_REPLICAS and flags & WRITE:
            ensure_node_lock()
            with gil:
                if errors := self.deps.replica_disk_errors():
                    return _reject_with(call, b"MISCONF Errors writing to the AOF file of replicas: " + errors.encode())
            return _reject(call, b"NOREPLICAS Not enough good replicas to write.")
        if state & REPLICA and flags & WRITE:
            return _reject(call, b"READONLY You can't write against a read only replica.")
        if state & IS_STALE and not flags & STALE:
            return _reject(call, b"MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.")
        if state & IS_LOADING and not flags & LOADING or state & ASYNC_LOADING and flags & NO_ASYNC_LOADING:
            return _reject(call, b"LOADING Shoal is loading the dataset in memory")
        return ADMITTED

    cdef bint _lacks_memory(self, Call call) noexcept nogil:
        """Whether `node.memory.eviction` has to check the memory. It cannot evict while a long script serves others."""
        cdef Py_ssize_t counted = counted_bytes(), incoming = incoming_bytes(call, call.command)
        if counted + incoming > <Py_ssize_t> peek_size(<size_t*> &self.state.memory_alarm_bytes):
            if incoming or may_evict(call.command.flags):
                set_eviction_due(self.state, True)
            if is_eviction_due(self.state):
                return not self.state.flags & BUSY
        if _is_restore(call) and counted > self.state.memory_limit_bytes:  # it may have to wait, whoever has met the alarm
            return not self.state.flags & BUSY
        if not self.state.flags & OUT_OF_MEMORY or self.state.flags & BUSY:
            return False
        return (call.command.flags & DENYOOM or call.command.runs_script or call.command.identity in (EXEC, RESERVE)) and (
            is_parallel or counted <= self.state.memory_limit_bytes or call.client.changes.total != self._changes_seen
        )

    cdef bint knows_permission(self, Call call) noexcept nogil:
        """Whether a restricted user's permissions for the command are cached."""
        cdef int number = call.command.number
        return number < list_len(call.permissions.known) and list_item(call.permissions.known, number) != <PyObject*> None

    cdef bint is_permitted(self, Call call) except -1 nogil:
        """Whether the cached permissions of a restricted user allow the request. If not, the ACL decides."""
        cdef int number = call.command.number
        if not self.knows_permission(call):
            _learn_permission(call)
        cdef PyObject* allowance = list_item(call.permissions.known, number)
        if allowance == Py_True or allowance == Py_False:
            return allowance == Py_True
        call.locate_keys()
        return (<Patterns> allowance).allow(call.db.index, call.argv, call.sizes, call.keys(), call.key_count)

    cdef int flags_of(self, Call call) except -1 nogil:
        """The flags that apply to the request. A script may declare its own.

        EXEC writes if any queued request does, and may run on a loading node only if all of them may.
        """
        cdef const Transaction* transaction = call.client.transaction
        cdef int flags = call.command.flags, of_all = STALE | LOADING | ALLOW_BUSY
        if call.command.runs_script:
            ensure_node_lock()
            with gil:
                return self._script_flags(call)
        if call.command.identity not in (EXEC, RESERVE) or transaction == NULL:
            return flags
        if call.command.identity == RESERVE:
            # Once such a script is refused a write, the other parts have run.
            flags = WRITE | DENYOOM if transaction.has_undeclared_script else transaction.any_flags & (WRITE | DENYOOM)
            return flags | MAY_REPLICATE if reserves_for_writing(call) else READONLY
        flags = flags & ~of_all | transaction.all_flags & (flags & of_all | PUBSUB) | transaction.any_flags & (MAY_WRITE | DENYOOM)
        return flags if flags & WRITE else flags | READONLY

    cdef int route(self, Call call, int slot, bint asking) except -1 nogil:
        """For a slot that is not simply served here: it has moved or is moving, or the cluster is down."""
        cdef int at = moved_index(call.client, slot)
        ensure_node_lock()
        cdef PyObject* moved = list_item(self._moved, at) if at < list_len(self._moved) else <PyObject*> None
        if moved == <PyObject*> None or call.client.readonly or call.command.flags & PUBSUB or call.command.identity == EXEC:
            return self._ask_router(call, slot, asking)
        call.error.size = 0
        append(&call.error, bytes_data(<bytes> moved) + 1, bytes_len(<bytes> moved) - 3)
        return REJECTED

    cdef int _route_slots(self, Call call, bint asking) except -1 nogil:
        """Routes a request with keys of several slots, which in a cluster of shards only another node's proxy may send."""
        cdef int number
        if call.db.policy.is_one_shard:
            return _route_to_one_shard(self, call, call.client.transaction.slot if call.command.identity == EXEC else call.slot)
        cdef bint may_span = call.command.is_split() or call.command.route == WATCH or call.command.identity == RESERVE
        if not (call.client.origin_id and may_span):
            return _reject(call, b"CROSSSLOT Keys in request don't hash to the same slot")
        for number in range(call.key_count):
            if bytearray_data(call.client.served)[call.locate(call.keys()[number]).slot] != SERVED:
                ensure_node_lock()
                return self._ask_router_for_each(call, asking)
        return ADMITTED

    cdef int _ask_router_for_each(self, Call call, bint asking) except -1 with gil:
        cdef bytes reply
        command, arguments = self._as_one(call)
        for slot, keys in _keys_by_slot(call).items():
            reply = self.deps.route(call.client, command, arguments, slot, keys, asking)
            if reply is not None:
                return _reject_with(call, reply[1:len(reply) - 2])
        return ADMITTED

    cdef int _ask_router(self, Call call, int slot, bint asking) except -1 with gil:
        cdef bytes reply
        cdef int number
        command, arguments = self._as_one(call)
        if call.command.identity == EXEC:
            keys = [arguments[position] for position, _ in command.keys_of(arguments)]
        else:
            call.locate_keys()
            keys = [arguments[call.keys()[number]] for number in range(call.key_count)]
        reply = self.deps.route(call.client, command, arguments, slot, keys, asking)
        return ADMITTED if reply is None else _reject_with(call, reply[1:len(reply) - 2])

    cdef int _redirect(self, Call call) except -1 with gil:
        """Outside a cluster, a replica redirects clients with CLIENT CAPA redirect to its primary.

        Writes are always redirected, and reads unless the client sent READONLY. While the node is paused, as when
        FAILOVER makes it a replica, these clients wait: otherwise they would be redirected back and forth.
        """
        primary = self.deps.primary()
        transaction = call.client.transaction
        if primary is None or (call.command.identity == EXEC and transaction != NULL and transaction.is_broken):
            return ADMITTED
        if self.state.flags & PAUSED:
            return self._postpone(call, self.deps.clients.postpone(call.client))
        return _reject_with(call, b"REDIRECT %b:%d" % (primary[0].encode(), primary[1]))

    cdef int _pause(self, Call call, int flags) except -1 with gil:
        """A write also waits for the timer of a pause that has expired: until then, maxmemory is not enforced."""
        pause = self.deps.clients.paused()
        if not flags & MAY_WRITE and (pause is None or not (pause.all_commands or pause.reads and flags & READONLY)):
            return ADMITTED
        return self._postpone(call, self.deps.clients.postpone(call.client))

    cdef bint _may_be_held(self, Call call) except -1 nogil:
        """False if the request has keys, and none is in a held slot."""
        cdef int number
        call.locate_keys()
        for number in range(call.key_count):
            if self.state.holds[call.locate(call.keys()[number]).slot]:
                return True
        return not call.key_count

    cdef int _hold(self, Call call) except -1 with gil:
        cdef bint is_exec = call.command.identity == EXEC and call.client.transaction != NULL
        command, arguments = self._as_one(call)
        slots = [slot for slot in _keys_by_slot(call) if self.state.holds[slot]] if call.is_cross_slot else [call.slot]
        for hold in self.deps.holds:
            if (block := hold(call.client, command, arguments, [call.client.transaction.slot] if is_exec else slots)) is not None:
                return self._postpone(call, block)
        return ADMITTED

    cdef int _postpone(self, Call call, block) except -1:
        self.deps.clients.block(call.client, block)
        return BLOCKED

    cdef tuple _as_one(self, Call call):
        """The command and the arguments that a service gets: with the request's flags, and all keys of a transaction."""
        cdef int flags = self.flags_of(call)
        if call.command.identity == EXEC and call.client.transaction != NULL:
            return as_one(call.client, call.command, flags)
        return call.command if flags == call.command.flags else call.command.with_flags(flags), call.arguments()


cpdef int moved_index(Client client, int slot) noexcept nogil:
    """A redirect depends on the slot, and on whether the client uses TLS and IPv6."""
    return SLOTS * (client.over_tls + 2 * (bytes_data(client.address)[0] == c"[")) + slot


cdef bint needs_one_shard(Call call) noexcept nogil:
    """Whether a request without keys, from a proxy port, runs at the primary of `cluster-one-shard` as on a single server.

    Otherwise the proxy would ask every shard, which no transaction can wait for. A query asks them itself if it can.
    """
    if not call.db.policy.is_one_shard:
        return False
    if call.command.route == FANOUT or strcmp(bytes_data(call.command.name), b"FLUSHALL") == 0:
        return call.client.transaction != NULL and call.client.proxy is not None
    return call.command.uses_database


cdef inline int _route_keys(Checks checks, Call call, bint is_exec, bint asking) except -1 nogil:
    """Rejects a request whose keys this node of a cluster does not serve."""
    if not (call.command.has_keys or is_exec or call.command.uses_database) or call.from_primary:
        return ADMITTED
    call.locate_keys()
    cdef int slot = call.client.transaction.slot if is_exec else call.slot
    if call.client.transaction.is_cross_slot if is_exec else call.is_cross_slot:
        return checks._route_slots(call, asking)
    if slot == NO_SLOT:
        return _route_to_one_shard(checks, call, 0) if call.client.origin_id and needs_one_shard(call) else ADMITTED
    return ADMITTED if _is_served(call, slot, is_exec) else checks.route(call, slot, asking)


cdef int _route_proxied(Checks checks, Call call, bint is_exec, bint asking) except -1 nogil:
    """Routes a request of a proxy port's client, at that port or at the far end of a link."""
    cdef bint may_count = False
    cdef int verdict = ADMITTED
    if _involves_scripts(call):
        ensure_node_lock()
        if (verdict := _exchange_scripts(checks, call, &may_count)) != ADMITTED:
            return verdict
    if call.client.proxy is not None:
        if _is_barred_by_subscription(call):
            return _reject_for_subscriber(call)
        if call.command.server_handler == <void*> import_hash and not attach_fields(call):
            return REJECTED
        verdict = (<Forwarder> call.client.proxy).admit(call)
    elif is_for_batch(call):
        return checks.reservations.serve_batch(call)
    elif checks.is_clustered and call.command.route != SUBSCRIPTION:  # a relay subscribes to shard channels at every node
        verdict = _route_keys(checks, call, is_exec, asking)
    return _await_counts(checks, call) if may_count and verdict == ADMITTED else verdict


cdef int _make_room(Checks checks, Call call) except -1 nogil:
    """Evicts keys for the request, or leaves that to the main thread."""
    if call.has_lists() and call.encoded != NULL:
        ensure_node_lock()
        with gil:
            call._listed = None  # the router's or the ACL's copy of the request must evict nothing
    if is_parallel:
        return _leave_to_main(call, EVICTION)
    if call.client.is_connected:
        call.commit(False)  # a reply buffer that has grown is freed
    checks._changes_seen = call.client.changes.total
    with gil:
        checks.deps.eviction.relieve(incoming_bytes(call, call.command))
        if _is_restore(call) and checks.deps.eviction.is_making_room():
            return checks._postpone(call, checks.deps.eviction.postpone(call.client, call.arguments()))
    return ADMITTED


cdef int _route_to_one_shard(Checks checks, Call call, int slot) except -1 nogil:
    """Routes a request as if it had only this slot. A proxy port counts those of its own clients."""
    call.slot = slot
    if not _is_served(call, slot, call.command.identity == EXEC) and checks.route(call, slot, False) == REJECTED:
        return REJECTED
    if not call.client.origin_id:
        call.db.policy.add_one_shard_request()
    return ADMITTED


cdef dict _keys_by_slot(Call call):
    cdef dict found = {}
    cdef list arguments = call.arguments()
    cdef int number
    for number in range(call.key_count):
        found.setdefault(call.locate(call.keys()[number]).slot, []).append(arguments[call.keys()[number]])
    return found


cdef inline int _leave_to_main(Call call, int reason) noexcept nogil:
    call.deferral = reason
    return RUN_ON_MAIN


cdef int _await_snapshot(Checks checks, Call call) except -1 nogil:
    cdef AwaitedKey key
    if not (call.client.is_connected and find_awaited_key(call, &key) and checks.flags_of(call) & MAY_WRITE):
        return ADMITTED
    if is_parallel:
        return _leave_to_main(call, SNAPSHOT)
    with gil:
        checks.deps.snapshot_waits.postpone(call.client, <object> key.db, key.name[:key.size])
    return BLOCKED


cdef inline bint _involves_scripts(Call call) noexcept nogil:
    if call.command.identity in (EXEC, RESERVE):
        return call.client.transaction != NULL and call.client.transaction.has_script
    return call.command.identity == SCRIPTING


cdef int _exchange_scripts(Checks checks, Call call, bint* may_count) except -1 with gil:
    """Gives a client of a proxy port the scripts of the whole cluster: see node.cluster.script_exchange.

    Sets `may_count` if `_await_counts` must see the request, should it run on this node.
    """
    exchange = checks.deps.script_exchange(call)
    if exchange is None:
        return ADMITTED
    if is_parallel:
        return _leave_to_main(call, SCRIPT)
    block = exchange.prepare(call.client, call.command, call.arguments())
    if block is not None:
        return checks._postpone(call, block)
    if call.client.transaction != NULL and call.command.is_queued:
        return _await_counts(checks, call)
    may_count[0] = True
    return ADMITTED


cdef int _await_counts(Checks checks, Call call) except -1 with gil:
    block = None if checks.state.flags & BUSY else checks.deps.await_counts(call)
    return ADMITTED if block is None else checks._postpone(call, block)


cdef int _learn_permission(Call call) except -1 with gil:
    with pause_workers(COMMAND):  # workers read the cache without a lock
        return call.permissions.learn(call.command, call.command.number)


cdef inline bint _is_barred_by_subscription(Call call) noexcept nogil:
    return call.client.is_subscribed and call.client.protocol == 2 and not call.command.serves_subscribers


cdef int _reject_for_subscriber(Call call) except -1 with gil:
    return _reject_with(call, _SUBSCRIBED % call.command.title)


cdef inline bint _is_served(Call call, int slot, bint is_exec) noexcept nogil:
    """With READONLY, a replica's table has its primary's slots, but only for reads."""
    cdef int flags = call.client.transaction.any_flags if is_exec else call.command.flags
    cdef char mark = bytearray_data(call.client.served)[slot]
    if call.client.readonly and call.db.policy.is_replica and flags & MAY_WRITE:
        return False
    return mark == SERVED or (mark == MIGRATING and _has_all_keys(call))


cdef bint _has_all_keys(Call call) noexcept nogil:
    """Whether the request's keys are all here; False if they may be in several databases, or if it may not name them all."""
    cdef const Located* key
    cdef uint64_t* entry
    cdef int number, arg
    if call.client.transaction != NULL or call.command.identity == MOVE_OR_COPY or not call.key_count:
        return False
    if not strncmp(bytes_data(call.command.name), b"SORT", 4):
        return False
    for number in range(call.key_count):
        arg = call.keys()[number]
        key = call.locate(arg)
        entry = call.db.entry_of(call.argv[arg], call.sizes[arg], key.slot, key.hashed)
        if entry == NULL or (record_at(entry)[0] & TIMED and expiry_of(record_at(entry)) <= call.now_ms):
            return False
        if is_big(record_at(entry)) and big_value(record_at(entry)).type.links_other_slots != NULL:
            return False
    return True


cdef int _reject(Call call, const char* error) noexcept nogil:
    call.error.size = 0
    call.reply_error(error)
    return REJECTED


cdef int _reject_if(Call call, bytes error) except -1:
    return ADMITTED if error is None else _reject_with(call, error)


cdef int _reject_with(Call call, bytes error) except -1:
    call.fail(error)
    return REJECTED


cdef inline bint _may_be_copy(Call call) noexcept nogil:
    """A quick test for the requests that `node.base.copy_marks` concerns."""
    return call.command.flags & RESTORES or strcmp(bytes_data(call.client.lib_name), bytes_data(_SPARES_KEYS)) == 0


cdef int _admit_copy(Checks checks, Call call) except -1 nogil:
    """Refuses a write for which a nearly full node would have to evict without consent."""
    cdef Py_ssize_t size = call.request_bytes + COPY_MARGIN_BYTES
    if counted_bytes() + size <= checks.state.memory_limit_bytes or call.from_primary or checks.state.flags & BUSY:
        return ADMITTED
    if is_parallel:
        return _leave_to_main(call, EVICTION)
    with gil:
        eviction = checks.deps.eviction
        if not eviction.refuses_copy(call.client, size, call.command.name == b"RESTORE-ASKING"):
            return ADMITTED
        if eviction.is_making_room():
            return checks._postpone(call, eviction.postpone(call.client, call.arguments()))
    return _reject(call, _OOM)


cdef inline bint _is_restore(Call call) noexcept nogil:
    cdef bint restores = call.command.flags & RESTORES or (call.command.runs_script and call.client.has_restored_in_script)
    return restores and call.client.is_connected and not call.from_primary
