"""What SET, MSETEX, GETEX and DELEX are told beside keys and values: see options.pyx."""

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
    # Conditions, the last four with what is compared
    NX
    XX
    IFEQ
    IFNE
    IFDEQ
    IFDNE


cdef struct Options:  # of the words for times to live only one may be given, and of conditions; it may be repeated
    int ttl
    int amount  # the word that says how much
    int condition
    int compared  # the word with which the string is compared
    bint get


cdef int expiry_word(Request request, int at) noexcept nogil
cdef int comparison(Request request, int at) noexcept nogil
cdef bint read_options(Request request, int at, bint of_set, Options* options) noexcept nogil
cdef bint read_deadline(Request request, int word, int unit, const char* why, int64_t* deadline_ms) noexcept nogil
cdef int is_met(Request request, int condition, int compared, const Text* text) noexcept nogil
cdef void reply_digest(Request request, const Text* text) noexcept nogil
cdef void store_string(Request request, Key* key, int word) noexcept nogil
cdef void store_expiring(Request request, Key* key, int value, int64_t deadline_ms) noexcept nogil
