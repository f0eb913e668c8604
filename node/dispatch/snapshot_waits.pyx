# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Postpones writes that would make a running snapshot encode too much at once.

A snapshot encodes a key before it changes (`node.engine.keyspace.snapshot`). For a large value without a shadow that
would stall all clients, so the write waits while the value is encoded in steps. It also waits while the snapshot's buffer
is full, or for one turn if earlier writes have had many values encoded. Then it runs again through all checks,
like a write to a key in flight or on a paused node.

The snapshot is correct without any wait. Keys that a request does not declare are encoded at once.
"""

cimport cython
from libc.stdint cimport int64_t, uint64_t

from node.base.borrowed cimport list_item, list_len
from node.base.state cimport SNAPSHOTTING, ServerState
from node.client.blocks cimport Block
from node.client.client cimport Client
from node.client.modes cimport Cursor, Transaction, queued_command, queued_count, read_queued
from node.client.table cimport ClientTable
from node.dispatch.call_stack cimport CallStack
from node.engine.core.numbers cimport parse_integer
from node.engine.core.spliced cimport Run
from node.engine.core.table cimport Table, find, hash_of
from node.engine.keyspace.database cimport Keyspace
from node.engine.keyspace.slots cimport table_at
from node.engine.keyspace.snapshot cimport must_wait
from node.engine.request cimport Located, borrow_db
from node.registry.command cimport EXEC, MAY_REPLICATE, RESERVE, SELECT, WRITE, Command

import trio

from node.client import blocks

cdef enum:
    MAY_WRITE = WRITE | MAY_REPLICATE

cdef Block _WAITING = Block(blocks.POSTPONED, None, None, None, retry=True, may_time_out=False)
_WAITING.is_counted = False  # so its requests still run if the client hangs up
cdef bint _all_wait = False


cdef bint find_awaited_key(Call call, AwaitedKey* key) except -1 nogil:
    """Whether a prepared request should wait, and for which key. A worker must have locked its slots."""
    cdef const Transaction* transaction = call.client.transaction
    if transaction == NULL:
        return _find_in_request(call, key)
    if call.command.identity not in (EXEC, RESERVE) or transaction.is_broken or not transaction.any_flags & MAY_WRITE:
        return False
    cdef PyObject* queued = (<CallStack> call.dispatcher).enter(call.client)
    try:
        return _find_in_transaction(transaction, <Call> queued, key)
    finally:
        (<CallStack> call.dispatcher).leave(<Call> queued)


cdef bint _find_in_transaction(const Transaction* transaction, Call call, AwaitedKey* key) except -1 nogil:
    cdef Cursor cursor = Cursor(Run(NULL, 0, NULL), 0)
    cdef PyObject* db = <PyObject*> call.client.db
    cdef size_t number
    cdef int64_t index
    for number in range(queued_count(transaction)):
        read_queued(transaction, &cursor, call)
        call.prepare(<Command> queued_command(transaction, number))
        borrow_db(call, <Keyspace> db)
        if call.command.identity == SELECT and parse_integer(call.argv[1], call.sizes[1], &index):
            if 0 <= index < list_len(call.client.databases):
                db = list_item(call.client.databases, index)
        elif _find_in_request(call, key):
            return True
    return False


cdef bint _find_in_request(Call call, AwaitedKey* key) except -1 nogil:
    """Checks the sources of a write too, since `Request.find` cannot tell them from its targets."""
    cdef const Located* located
    cdef int number, arg
    if not (call.command.flags & MAY_WRITE and call.command.names_keys):
        return False
    call.locate_keys()
    for number in range(call.key_count):
        arg = call.keys()[number]
        located = call.locate(arg)
        if _must_wait(table_at(call.db.slots, located.slot), call.argv[arg], call.sizes[arg], located.hashed):
            key.db, key.name, key.size = <PyObject*> call.db, call.argv[arg], call.sizes[arg]
            return True
    return False


cdef inline bint _must_wait(Table* table, const char* name, size_t size, uint64_t hashed) noexcept nogil:
    if _all_wait:
        return True
    if table == NULL or table.preserver == NULL:
        return False
    cdef const uint64_t* entry = find(table, name, size, hashed)
    return entry != NULL and must_wait(table, entry)


@cython.final
cdef class SnapshotWaits:
    """The clients and tasks that wait. It is used only while no worker thread runs.

    Clients resume in the order in which their requests first waited, so one that keeps filling the buffer starves no other.
    """

    cdef ServerState _state
    cdef ClientTable _clients
    cdef dict _waiting  # (database, key) → a list of (ticket, client or event)
    cdef dict _resumed  # (client ID, number of its request) → ticket
    cdef set _hold_reasons
    cdef int64_t _last_ticket
    cdef bint _is_running
    cdef readonly list on_wait

    def __init__(self, ServerState state not None, ClientTable clients not None):
        self._state, self._clients, self._waiting, self._resumed, self.on_wait = state, clients, {}, {}, []
        self._hold_reasons = set()

    def postpone(self, Client client not None, db, bytes key):
        """Blocks the client until the key can be written."""
        self._add(client, db, key, self._resumed.get((client.id, client.total_commands)))
        client.is_postponed_by_snapshot = True
        self._clients.start_block(client, _WAITING)

    def event_for(self, db, bytes key):
        """Returns an event that is set when the key can be written."""
        event = trio.Event()
        self._add(event, db, key, None)
        return event

    cdef int _add(self, waiter, db, bytes key, ticket) except -1:
        self._last_ticket += 1
        self._waiting.setdefault((db, key), []).append((ticket or self._last_ticket, waiter))
        for hear in self.on_wait:
            hear()
        return 0

    def has_waiters(self):
        return bool(self._waiting)

    def set_running(self, bint is_running):
        self._is_running = is_running
        self._follow()

    def hold_writes(self, str reason, bint holds):
        """Makes all writes to keys wait, while a snapshot or a full sync has too much memory for any reason."""
        global _all_wait
        if holds:
            self._hold_reasons.add(reason)
        else:
            self._hold_reasons.discard(reason)
        if bool(self._hold_reasons) != _all_wait:
            _all_wait = not _all_wait
            self._follow()

    cdef int _follow(self) except -1:
        self._state.set(SNAPSHOTTING, self._is_running or _all_wait)
        self.wake()
        return 0

    def wake(self):
        """Resumes those whose keys can be written now."""
        cdef Keyspace db
        cdef bytes key
        cdef list ready = []
        for db, key in list(self._waiting):
            if not _must_wait(table_at(db.slots, db.slot_for(key, len(key))), key, len(key), hash_of(key, len(key))):
                ready += self._waiting.pop((db, key))
        if ready:
            self._resumed.clear()
        for ticket, waiter in sorted(ready):
            if not isinstance(waiter, Client):
                waiter.set()
            elif (<Client> waiter).block == <PyObject*> _WAITING:  # else it was closed
                self._resumed[waiter.id, waiter.total_commands] = ticket
                self._clients.stop_block(waiter)
                (<Client> waiter).proceed()
