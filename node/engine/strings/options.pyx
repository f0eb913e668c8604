# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The options of SET, MSETEX, GETEX and DELEX: times to live and conditions.

IFEQ and IFNE compare the string itself, IFDEQ and IFDNE its digest (XXH3, 64 bits, as 16 hexadecimal digits).
A missing string is not equal to anything.

Source: the pages of these commands, and the running servers.
"""

from libc.stdint cimport INT64_MAX, int64_t, uint64_t
from libc.string cimport memcmp

from node.engine.core.numbers cimport parse_integer, write_integer
from node.engine.core.records cimport INTEGER, KIND, STRING, STRING_BYTES_MAX, TIMED
from node.engine.core.xxh3 cimport xxh3_64
from node.engine.request cimport FAILED
from node.engine.strings.compressed cimport compression_mode
from node.engine.strings.value cimport compresses_at_once, keep_bytes, keep_integer, put_string

cdef enum:
    DIGEST_DIGITS = 16


# Times to live


cdef bint read_expiry(Request request, int arg, int unit, const char* why, int64_t* expire_at_ms) noexcept nogil:
    """Converts the time in argument `arg` to an expiry time; False if refused (with `why` if out of range)."""
    cdef int64_t amount, unit_ms = 1000 if unit == EX or unit == EXAT else 1
    cdef int64_t now_ms = request.now_ms if unit == EX or unit == PX else 0
    if not request.integer(arg, &amount):
        return False
    if amount <= 0 or amount > (INT64_MAX - now_ms) // unit_ms:
        request.reply_error(why)
        return False
    expire_at_ms[0] = amount * unit_ms + now_ms
    return True


cdef bint _store_in_position(Request request, Key* key, int arg) noexcept nogil:
    """Overwrites a short string that has an expiry time, and keeps the expiry time: changing it is cheaper than
    removing it and adding another. False for cases that need the full `store_string`.
    """
    cdef int64_t number
    if key.record == NULL or not key.record[0] & TIMED or key.record[0] & KIND not in (STRING, INTEGER):
        return False
    if request.sizes[arg] > STRING_BYTES_MAX or request.lru_flag or request.records_replaced:
        return False
    if compression_mode and compresses_at_once(request, request.sizes[arg]):
        return False
    if parse_integer(request.argv[arg], request.sizes[arg], &number):
        keep_integer(request, key, number)
    else:
        keep_bytes(request, key, request.argv[arg], request.sizes[arg])
    request.changed(key, c"$", b"set")
    return True


cdef void store_expiring(Request request, Key* key, int value, int64_t expire_at_ms) noexcept nogil:
    """Sets a key to argument `value` with an expiry time, and propagates both as one SET."""
    cdef char[20] text
    if not _store_in_position(request, key, value):
        store_string(request, key, value)
    request.set_expiry(key, expire_at_ms)
    request.changed(key, c"g", b"expire")
    request.rewrite(5)
    request.rewrite_arg(b"SET", 3)
    request.rewrite_arg(key.name, key.size)
    request.rewrite_arg(request.argv[value], request.sizes[value])
    request.rewrite_arg(b"PXAT", 4)
    request.rewrite_arg(text, write_integer(text, expire_at_ms))


# Conditions


cdef bint _read_digest(Request request, int arg, uint64_t* digest) noexcept nogil:
    """Parses a digest; False if it is not hexadecimal and so cannot match. A wrong length is refused."""
    cdef int at, digit
    if request.sizes[arg] != DIGEST_DIGITS:
        request.reply_error(b"ERR must be exactly 16 hexadecimal characters")
        return False
    digest[0] = 0
    for at in range(DIGEST_DIGITS):
        digit = request.argv[arg][at]
        if c"a" <= digit | 0x20 <= c"f":
            digit = (digit | 0x20) - c"a" + 10
        elif c"0" <= digit <= c"9":
            digit -= c"0"
        else:
            return False
        digest[0] = digest[0] << 4 | <uint64_t> digit
    return True


cdef void reply_digest(Request request, const Text* text) noexcept nogil:
    cdef uint64_t digest = xxh3_64(text.start, text.size)
    cdef char[DIGEST_DIGITS] digits
    cdef int at, digit
    for at in range(DIGEST_DIGITS):
        digit = digest >> 4 * (DIGEST_DIGITS - 1 - at) & 15
        digits[at] = <char> (digit + (c"0" if digit < 10 else c"a" - 10))
    request.reply_bulk(digits, DIGEST_DIGITS)


cdef int is_met(Request request, int condition, int compared, const Text* text) noexcept nogil:
    """Whether a string (NULL: missing) meets the condition on argument `compared`; FAILED: a bad digest."""
    cdef uint64_t digest
    cdef bint is_equal
    if text == NULL:
        return condition == IFNE or condition == IFDNE
    if condition == IFEQ or condition == IFNE:
        is_equal = text.size == request.sizes[compared] and memcmp(text.start, request.argv[compared], text.size) == 0
        return is_equal == (condition == IFEQ)
    is_equal = _read_digest(request, compared, &digest) and digest == xxh3_64(text.start, text.size)
    return FAILED if request.error.size else is_equal == (condition == IFDEQ)


# Parsing options


cdef int comparison(Request request, int at) noexcept nogil:
    """The comparison (IFEQ, IFNE, IFDEQ, IFDNE) named by argument `at`, or NONE."""
    if request.arg_is(at, b"ifeq"):
        return IFEQ
    if request.arg_is(at, b"ifne"):
        return IFNE
    if request.arg_is(at, b"ifdeq"):
        return IFDEQ
    return IFDNE if request.arg_is(at, b"ifdne") else NONE


cdef int _arg(Request request, int at) noexcept nogil:
    """The TTL option or condition named by argument `at`, or NONE."""
    if request.sizes[at] == 2:
        if request.arg_is(at, b"ex"):
            return EX
        if request.arg_is(at, b"px"):
            return PX
        if request.arg_is(at, b"nx"):
            return NX
        return XX if request.arg_is(at, b"xx") else NONE
    if request.arg_is(at, b"exat"):
        return EXAT
    if request.arg_is(at, b"pxat"):
        return PXAT
    if request.arg_is(at, b"keepttl"):
        return KEEPTTL
    return PERSIST if request.arg_is(at, b"persist") else comparison(request, at)


cdef int expiry_arg(Request request, int at) noexcept nogil:
    """The TTL option, including PERSIST, named by argument `at`, or NONE."""
    cdef int arg = _arg(request, at)
    return arg if arg < NX and arg != KEEPTTL else NONE


cdef bint read_options(Request request, int at, bint of_set, Options* options) noexcept nogil:
    """Parses the options from argument `at` on; False if the request is refused."""
    cdef int arg
    options.ttl = options.condition = NONE
    options.amount = options.compared = 0
    options.get = False
    while at < request.argc:
        arg = _arg(request, at)
        if arg >= NX:
            if not of_set or (options.condition != NONE and (options.condition != arg or options.compared)):
                break
            options.condition = arg
            if arg >= IFEQ:
                at += 1
                if at == request.argc:
                    break
                options.compared = at
        elif arg == NONE:
            if not of_set or not request.arg_is(at, b"get"):
                break
            options.get = True
        else:
            if (options.ttl != NONE and options.ttl != arg) or arg == (PERSIST if of_set else KEEPTTL):
                break
            options.ttl = arg
            if arg != KEEPTTL and arg != PERSIST:
                at += 1
                if at == request.argc:
                    break
                options.amount = at
        at += 1
    else:
        return True
    request.reply_syntax_error()
    return False


cdef void store_string(Request request, Key* key, int arg) noexcept nogil:
    """SET without options: stores argument `arg`."""
    put_string(request, key, request.argv[arg], request.sizes[arg])
    request.changed(key, c"$", b"set")
