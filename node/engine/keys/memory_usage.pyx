# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""MEMORY USAGE: the memory of a key, its value, and the database's overhead for both.

A big collection is estimated from a few sampled elements. Allocator rounding and memory shared between keys
are not counted.
"""

from libc.stdint cimport int64_t, uint64_t

from node.engine.command cimport engine_handler
from node.engine.core.memory cimport allocated_bytes
from node.engine.core.records cimport TIMED, big_value, is_big, record_bytes
from node.engine.request cimport Key, Request
from node.engine.core.table cimport Table, bucket_of

from node.registry.keyspec import key as key_at
from node.registry.spec import READONLY, RO, Trait, compiled


cdef enum:
    SAMPLES_USUAL = 5
    DUE_BYTES = 10  # per entry in the index of expiry times, including spare capacity


cdef size_t _position_bytes(const Table* table, uint64_t hashed) noexcept nogil:
    """A key's share of the table itself, including spare capacity."""
    return allocated_bytes(bucket_of(table, hashed)) // max(bucket_of(table, hashed).count, 1)


cdef int usage(Request request) noexcept nogil:
    cdef int64_t samples = SAMPLES_USUAL
    cdef size_t total
    cdef int arg
    cdef Key key
    for arg in range(3, request.argc, 2):
        if arg + 1 == request.argc or not request.arg_is(arg, b"samples"):
            return request.reply_syntax_error()
        if not request.integer(arg + 1, &samples):
            return 0
        if samples < 0:
            return request.reply_syntax_error()
    if not request.find(&key, 2):
        return request.reply_null()
    total = record_bytes(key.record) + _position_bytes(key.table, key.hashed)
    if is_big(key.record):
        total += big_value(key.record).type.bytes(big_value(key.record), samples)
    if key.record[0] & TIMED:
        total += DUE_BYTES
    return request.reply_integer(total)


compiled(
    engine_handler(usage), b"MEMORY|USAGE", "Estimates the memory used by a key and its value, in bytes.",
    arity=-3, group="server", since="4.0.0", flags=READONLY, keys=[key_at(2, RO)], complexity="O(N), N: elements sampled",
    categories=[], traits=Trait.NO_TOUCH,
)
