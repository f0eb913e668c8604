# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""DUMP: serialises a value in RDB format.

Source: https://redis.io/commands/dump/
"""

from libc.string cimport memset

from node.engine.command cimport engine_handler
from node.engine.core.buffer cimport reserve
from node.engine.core.records cimport big_value, is_big
from node.engine.core.values cimport Saving, big_bytes
from node.engine.files.value cimport append_footer, close_saving, save_value
from node.engine.request cimport Key, Request

from node.registry.keyspec import key as key_at
from node.registry.spec import ACCESS, READONLY, RO, compiled


cdef int dump(Request request) noexcept nogil:
    cdef Key key
    cdef Saving to
    if not request.read(&key, 1):
        return request.reply_null()
    cdef size_t size = big_bytes(key.record)
    if is_big(key.record) and big_value(key.record).type.inflated_bytes != NULL and not request.db.small.dump_compressed:
        size += big_value(key.record).type.inflated_bytes(key.record)
    if not request.has_memory(size * 3 // 2):  # a buffer grows by half
        return 0
    memset(&to, 0, sizeof(Saving))
    to.compresses, to.reader = request.db.small.dump_compressed, request.db.small.dump_reader
    reserve(&to.out, 1)
    to.out.size = 1
    code = save_value(key.record, &to)
    to.out.start[0] = <char> code
    append_footer(&to.out, to.reader)
    request.reply_bulk(to.out.start, to.out.size)
    close_saving(&to)
    return 0


compiled(
    engine_handler(dump), b"DUMP", "Returns the value of a key, serialised for RESTORE.",
    arity=2, group="generic", since="2.6.0", flags=READONLY, keys=[key_at(1, RO | ACCESS)], categories=["keyspace"],
    tips=["nondeterministic_output"],
    complexity="O(N), N: bytes of the value",
)
