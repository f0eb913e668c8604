# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Single-key commands in atomic slot migration: the source filters them by slot, and the target runs them.

All other cases are left to `node.slot_migration`.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport int64_t

from node.engine.command cimport EngineHandler, rewritten_in, run_args
from node.engine.core.crc16 cimport slot_in
from node.engine.request cimport NOT_REWRITTEN, Request
from node.resp.request cimport parse_encoded

cdef Request _command = Request()


def by_receiver(bytes encoded not None, dict of_one_key not None, list receivers not None, int only_slot):
    """Splits a sequence of complete commands by the receiver of their slot, keeping their order.

    Commands named in `of_one_key` are returned as (receiver, encoded), with consecutive ones merged, and dropped
    if their slot has no receiver. Every other command is returned as (None, arguments). `only_slot` is that of the
    commands' database.
    """
    cdef const char* text = PyBytes_AS_STRING(encoded)
    cdef size_t here = 0, end = PyBytes_GET_SIZE(encoded), start, run_start = 0
    cdef size_t length
    cdef list found = []
    cdef bint has_one_key = False
    running = None
    while here < end:
        start, receiver = here, None
        length = end - here
        parse_encoded(_command, text + here, &length)
        here += length
        has_one_key = _command.argc > 1 and _command.argv[0][:_command.sizes[0]] in of_one_key
        if has_one_key:
            receiver = receivers[slot_in(only_slot, _command.argv[1], _command.sizes[1])]
        if receiver is not running:
            if running is not None:
                found.append((running, encoded[run_start:start]))
            running, run_start = receiver, start
        if not has_one_key:
            found.append((None, _command.arguments()))
    _command.end_args()
    _command.drop_lists()
    if running is not None:
        found.append((running, encoded[run_start:]))
    return found


def encoded_bytes(list requests not None):
    """The size of the requests on the wire."""
    cdef size_t total = 0
    cdef list argv
    cdef bytes arg
    for argv in requests:
        total += _head_bytes(len(argv))
        for arg in argv:
            total += _head_bytes(PyBytes_GET_SIZE(arg)) + PyBytes_GET_SIZE(arg) + 2
    return total


cdef inline size_t _head_bytes(size_t number) noexcept:
    cdef size_t size = 4
    while number >= 10:
        number //= 10
        size += 1
    return size


def run_ordinary(list requests not None, dict of_one_key not None, bytearray served not None, client, propagate):
    """Runs requests in the database of `client`; returns how many ran.

    Stops at the first request that is not an engine command, is for a slot that is not `served`, or fails.
    That request changes nothing.
    """
    cdef Request request
    cdef list argv
    cdef bytes key
    cdef int done = 0, index = client.db.index, only_slot = client.db.only_slot, arity = 0, slot
    cdef int64_t change_count = 0
    cdef EngineHandler handler = None
    name, db = None, client.db
    lru = db.uses.made(client.now_ms) if db.uses.observed else None
    for argv in requests:
        if argv[0] != name:
            name = argv[0]
            command = of_one_key.get(name)
            if command is None or not command.has_one_key or type(command.run) is not EngineHandler:
                break
            handler, arity = command.run, command.arity
        if len(argv) != arity if arity > 0 else len(argv) < -arity:
            break
        key = argv[1]
        slot = slot_in(only_slot, PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))
        if not served[slot]:
            break
        request = run_args(handler, client, argv)
        if request.error.size:
            break
        request.forget_reply()
        if lru is not None:
            db.set_lru(key, slot, lru)
        done += 1
        change_count += request.change_count
        if request.change_count and request.is_followed:
            for db_index, args in [(index, argv)] if request.rewritten_count == NOT_REWRITTEN else rewritten_in(request, index):
                propagate(db_index, args)
    client.changes.total += change_count
    return done
