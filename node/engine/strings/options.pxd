"""The options of SET, MSETEX, GETEX and DELEX: see options.pyx."""

from libc.stdint cimport int64_t

from node.engine.request cimport Key, Request
from node.engine.strings.value cimport Text

cdef enum:
    NONE
    # Times to live
    EX
    PX
    EXAT
    PXAT
    KEEPTTL
    PERSIST
    # Conditions; the last four take a value to compare with
    NX
    XX
    IFEQ
    IFNE
    IFDEQ
    IFDNE


cdef struct Options:  # at most one TTL option and one condition, though each may be repeated
    int ttl
    int amount  # argument index of the time
    int condition
    int compared  # argument index of the value to compare with
    bint get


cdef int expiry_arg(Request request, int at) noexcept nogil
cdef int comparison(Request request, int at) noexcept nogil
cdef bint read_options(Request request, int at, bint of_set, Options* options) noexcept nogil
cdef bint read_expiry(Request request, int arg, int unit, const char* why, int64_t* expire_at_ms) noexcept nogil
cdef int is_met(Request request, int condition, int compared, const Text* text) noexcept nogil
cdef void reply_digest(Request request, const Text* text) noexcept nogil
cdef void store_string(Request request, Key* key, int arg) noexcept nogil
cdef void store_expiring(Request request, Key* key, int value, int64_t expire_at_ms) noexcept nogil
