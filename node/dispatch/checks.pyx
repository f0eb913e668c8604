# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Whether a request may run now. `Checks.admit` has every check, in Redis's order.

A state of the node or the client that is not there costs one test of a flag. Only an unusual answer asks a
service in Python: why a user may not do something, where a slot has gone, what a request has to wait for.

Source: the Redis cluster specification, "MOVED redirection"; the order and the messages are those of Redis 7.2.
"""

from libc.stdint cimport uint64_t

from node.base.state cimport (
    ALL_PAUSED, AOF_FAILED, ASYNC_LOADING, BUSY, DURABLE, FEW_REPLICAS, IMPORT_MODE, LOADING as IS_LOADING, MAXMEMORY,
    OUT_OF_MEMORY, PAUSED, REPLICA, SAVE_FAILED, SLOTS_HELD, STALE as IS_STALE,
)
from node.client.client cimport Client
from node.client.modes cimport NO_SLOT, Transaction
from node.engine.core.memory cimport counted_bytes
from node.engine.core.records cimport TIMED, expiry_of
from node.engine.request cimport Located
from node.engine.permissions cimport Patterns
from node.engine.core.table cimport record_at
from node.registry.command cimport (
    ALLOW_BUSY, DENYOOM, EXEC, LOADING, MAY_REPLICATE, MULTI, NO_ASYNC_LOADING, NO_AUTH, NO_MULTI, PING, PUBSUB, READONLY, STALE,
    WRITE,
    Command,
)

from node.client.transaction import as_one

cdef enum:
    MAY_WRITE = WRITE | MAY_REPLICATE
    HARMLESS = DURABLE | IMPORT_MODE | MAXMEMORY  # states that refuse nothing

cdef tuple _ACROSS_DATABASES = (b"MOVE", b"COPY")
cdef bytes _MISCONF = (
    b"MISCONF Shoal is configured to save RDB snapshots, but it's currently unable to persist to disk. Commands that may "
    b"modify the data set are refused because stop-writes-on-bgsave-error is enabled. See the log for the reason."
)
cdef bytes _SUBSCRIBED = (
    b"ERR Can't execute '%b': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
)


cdef class Checks:
    def __init__(self, ServerState state not None, deps):
        """`deps`: see node.dispatch.deps."""
        self.state, self.deps, self.is_clustered = state, deps, deps.route is not None
        self._script_flags = deps.script_flags

    cdef int admit(self, Call call) except -1:
        cdef Client client = call.client
        cdef Command command = call.command
        cdef int flags, slot, verdict, state = self.state.flags
        cdef bint asking = client.asking, is_exec = command.identity == EXEC and client.transaction is not None
        if not client.authenticated and not command.flags & NO_AUTH and self.deps.acl.required:
            return _reject(call, b"NOAUTH Authentication required.")
        if client.transaction is not None and command.flags & NO_MULTI:
            return _reject(call, b"ERR Command not allowed inside a transaction")
        if client.permissions is not None and not self.is_permitted(call):
            if (error := self.deps.acl.refusal(client, command, call.arguments())) is not None:
                return _reject(call, error)
        if asking and client.transaction is None and command.identity != MULTI:
            client.asking = False  # it applies to one command or one transaction
        if self.is_clustered and (is_exec or command.has_keys) and not client.from_primary:
            call.locate_keys()
            slot = client.transaction.slot if is_exec else call.slot
            if client.transaction.is_cross_slot if is_exec else call.is_cross_slot:
                return _reject(call, b"CROSSSLOT Keys in request don't hash to the same slot")
            if slot != NO_SLOT and not _is_served(call, slot) and self.route(call, slot, asking) == REJECTED:
                return REJECTED
        if state & MAXMEMORY and self._lacks_memory(call):
            if client.is_connected:
                call.commit(False)  # its replies may refer to a value that is evicted
            self._changes_seen = client.changes.total
            self.deps.relieve_memory(client.input.capacity - min(client.input.capacity, call.request_bytes))
            state = self.state.flags
        if client.from_primary:
            return ADMITTED
        if not (state & ~HARMLESS or client.follows_redirects or client.subscriptions is not None or client.monitors):
            return ADMITTED

        flags = self.flags_of(call)
        if client.follows_redirects and not self.is_clustered and (verdict := self._redirect(call, flags)) != ADMITTED:
            return verdict
        # Other commands may still be queued in a transaction, so that one can empty a full node.
        if state & OUT_OF_MEMORY and flags & DENYOOM:
            return _reject(call, b"OOM command not allowed when used memory > 'maxmemory'.")
        if client.subscriptions is not None and client.protocol == 2 and not command.serves_subscribers:
            return _reject(call, _SUBSCRIBED % command.title)
        if client.monitors and flags & (MAY_WRITE | READONLY) and not is_exec:
            return _reject(call, b"ERR Replica can't interact with the keyspace")
        if self.check_state(call, flags) == REJECTED:
            return REJECTED
        if state & BUSY and not flags & ALLOW_BUSY:
            return _reject(call, self.deps.busy_text())

        if (state & ALL_PAUSED or state & PAUSED and flags & MAY_WRITE) and not client.is_replica:
            pause = self.deps.clients.paused()
            if pause is not None and (pause.all_commands or flags & MAY_WRITE):
                return self._postpone(call, self.deps.clients.postpone(client))
        if state & SLOTS_HELD and self._may_be_held(call):
            command, arguments = self._as_one(call)
            for hold in self.deps.holds:
                if (block := hold(client, command, arguments)) is not None:
                    return self._postpone(call, block)
        return ADMITTED

    cdef int check_state(self, Call call, int flags) except -1:
        """The checks that a script's first write passes too. PING fails with writes, so that health checks notice."""
        cdef int state = self.state.flags
        cdef bint is_ping = call.command.identity == PING
        if state & AOF_FAILED and (flags & MAY_WRITE or is_ping):
            return _reject(call, b"MISCONF Errors writing to the AOF file: " + self.deps.aof_error().encode())
        if state & SAVE_FAILED and (flags & WRITE or is_ping):
            return _reject(call, _MISCONF)
        if state & FEW_REPLICAS and flags & WRITE:
            return _reject(call, b"NOREPLICAS Not enough good replicas to write.")
        if state & REPLICA and flags & WRITE:
            return _reject(call, b"READONLY You can't write against a read only replica.")
        if state & IS_STALE and not flags & STALE:
            return _reject(call, b"MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.")
        if state & IS_LOADING and not flags & LOADING or state & ASYNC_LOADING and flags & NO_ASYNC_LOADING:
            return _reject(call, b"LOADING Shoal is loading the dataset in memory")
        return ADMITTED

    cdef bint _lacks_memory(self, Call call) noexcept:
        """Whether `node.memory.eviction` has to check the memory. It cannot evict while a long script serves others."""
        cdef Py_ssize_t counted = counted_bytes()
        if counted > self.state.memory_alarm_bytes:
            return not self.state.flags & BUSY
        if not self.state.flags & OUT_OF_MEMORY or self.state.flags & BUSY:
            return False
        return (call.command.flags & DENYOOM or call.command.runs_script or call.command.identity == EXEC) and (
            counted <= self.state.memory_limit_bytes or call.client.changes.total != self._changes_seen
        )

    cdef bint is_permitted(self, Call call) except -1:
        """Whether the cached permissions of a restricted user allow the request. If not, the ACL decides."""
        cdef Client client = call.client
        cdef object allowance = client.permissions.of(call.command)
        if allowance is True or allowance is False:
            return allowance
        db = client.db if client.transaction is None or client.transaction.selected is None else client.transaction.selected
        call.locate_keys()
        return (<Patterns> allowance).allow(db.index, call.argv, call.sizes, call.keys(), call.key_count)

    cdef int flags_of(self, Call call) except -1:
        """The flags that apply to the request. A script may declare its own.

        EXEC writes if any queued request does, and may run on a loading node only if all of them may.
        """
        cdef Transaction transaction = call.client.transaction
        cdef int flags = call.command.flags, of_all = STALE | LOADING | ALLOW_BUSY
        if call.command.runs_script:
            return self._script_flags(call)
        if call.command.identity != EXEC or transaction is None:
            return flags
        flags = flags & ~of_all | transaction.all_flags & (flags & of_all | PUBSUB) | transaction.any_flags & (MAY_WRITE | DENYOOM)
        return flags if flags & WRITE else flags | READONLY

    cdef int route(self, Call call, int slot, bint asking) except -1:
        """For a slot that is not simply served here: it has moved or is moving, or the cluster is down."""
        cdef bytes reply
        cdef int number
        if (<const char*> call.client.served)[slot] == MIGRATING and _has_all_keys(call):
            return ADMITTED
        command, arguments = self._as_one(call)
        if call.command.identity == EXEC:
            keys = [arguments[position] for position, _ in command.keys_of(arguments)]
        else:
            call.locate_keys()
            keys = [arguments[call.keys()[number]] for number in range(call.key_count)]
        reply = self.deps.route(call.client, command, arguments, slot, keys, asking)
        return ADMITTED if reply is None else _reject(call, reply[1:len(reply) - 2])

    cdef int _redirect(self, Call call, int flags) except -1:
        """Outside a cluster, a replica redirects clients with CLIENT CAPA redirect to its primary.

        Writes are always redirected, and reads unless the client sent READONLY. While the node is paused, as when
        FAILOVER makes it a replica, these clients wait: otherwise they would be redirected back and forth.
        """
        cdef Client client = call.client
        if not client.db.policy.is_replica or not flags & (WRITE if client.readonly else WRITE | READONLY):
            return ADMITTED
        primary = self.deps.primary()
        if primary is None or (call.command.identity == EXEC and client.transaction is not None and client.transaction.is_broken):
            return ADMITTED
        if self.state.flags & PAUSED:
            return self._postpone(call, self.deps.clients.postpone(client))
        return _reject(call, b"REDIRECT %b:%d" % (primary[0].encode(), primary[1]))

    cdef bint _may_be_held(self, Call call) except -1:
        """False if the request has keys, and none is in a held slot."""
        cdef int number
        call.locate_keys()
        for number in range(call.key_count):
            if self.state.holds[call.locate(call.keys()[number]).slot]:
                return True
        return not call.key_count

    cdef int _postpone(self, Call call, block) except -1:
        self.deps.clients.block(call.client, block)
        return POSTPONED

    cdef tuple _as_one(self, Call call):
        """The command and the arguments that a service gets: with the request's flags, and all keys of a transaction."""
        cdef int flags = self.flags_of(call)
        if call.command.identity == EXEC and call.client.transaction is not None:
            return as_one(call.client, call.command, flags)
        return call.command if flags == call.command.flags else call.command.with_flags(flags), call.arguments()


cdef inline bint _is_served(Call call, int slot) except -1:
    """With READONLY, a replica's table has its primary's slots, but only for reads."""
    cdef int flags = call.client.transaction.any_flags if call.command.identity == EXEC else call.command.flags
    if call.client.readonly and call.client.db.policy.is_replica and flags & MAY_WRITE:
        return False
    return (<const char*> call.client.served)[slot] == SERVED


cdef bint _has_all_keys(Call call) noexcept:
    """Whether the request's keys are all here; False if they may be in several databases."""
    cdef const Located* key
    cdef uint64_t* entry
    cdef int number, arg
    if call.client.transaction is not None or call.command.name in _ACROSS_DATABASES:
        return False
    for number in range(call.key_count):
        arg = call.keys()[number]
        key = call.locate(arg)
        entry = call.db.entry_of(call.argv[arg], call.sizes[arg], key.slot, key.hashed)
        if entry == NULL or (record_at(entry)[0] & TIMED and expiry_of(record_at(entry)) <= call.now_ms):
            return False
    return True


cdef int _reject(Call call, bytes error) except -1:
    call.fail(error)
    return REJECTED
