# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""INCREX: increments a counter within bounds and sets its time to live in one command.

An increment that would cross a bound or overflow is not applied; with SATURATE the result is clamped instead.
The command is propagated as SET.

Source: the INCREX page; redis-server 8.8 for the order of checks and for propagation.
"""

from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t

from node.engine.command cimport engine_handler
from node.engine.core.lazyfree cimport EXPIRED
from node.engine.keys.removal cimport rewrite_lazy_removal
from node.engine.core.long_doubles cimport (
    LONG_DOUBLE_BYTES_MAX, is_finite, parse_long_double, write_long_double,
)
from node.engine.core.numbers cimport parse_integer, write_integer
from node.engine.core.records cimport TIMED
from node.engine.request cimport FOUND, FAILED, Key, Request
from node.engine.strings.options cimport NONE, PERSIST, expiry_arg, read_expiry
from node.engine.strings.value cimport Text, find_string, keep_bytes, keep_integer

from node.engine.strings.commands import COUNTS
from node.registry.spec import compiled


cdef extern from "<float.h>" nogil:
    const long double LDBL_MAX


cdef struct Step:
    int more, lowest, highest, amount  # argument indexes, 0: not given
    int64_t integer  # the parsed increment (`more`)
    long double number
    int ttl  # the option that `amount` belongs to, or PERSIST
    bint is_float, saturates, only_new


# Arguments


cdef bint _read_options(Request request, Step* step) noexcept nogil:
    """Parses the options; False if the request is refused. The increment is the only number parsed here."""
    cdef int arg = 2, ttl
    cdef int* position
    step.more = step.lowest = step.highest = step.amount = 0
    step.integer, step.number = 1, 1
    step.ttl, step.is_float, step.saturates, step.only_new = NONE, False, False, False
    while arg < request.argc:
        ttl, position = expiry_arg(request, arg), NULL
        if ttl != NONE:
            if step.ttl != NONE:
                break
            step.ttl = ttl
            if ttl != PERSIST:
                position = &step.amount
        elif request.arg_is(arg, b"byint") or request.arg_is(arg, b"byfloat"):
            position, step.is_float = &step.more, request.arg_is(arg, b"byfloat")
        elif request.arg_is(arg, b"lbound"):
            position = &step.lowest
        elif request.arg_is(arg, b"ubound"):
            position = &step.highest
        elif request.arg_is(arg, b"saturate") and not step.saturates:
            step.saturates = True
        elif request.arg_is(arg, b"enx") and not step.only_new:
            step.only_new = True
        else:
            break
        if position != NULL:
            if arg + 1 == request.argc or position[0]:
                break
            arg += 1
            position[0] = arg
            if position == &step.more and not _read_increment(request, step):
                return False
        arg += 1
    if arg < request.argc or (step.only_new and step.ttl == PERSIST):
        request.reply_syntax_error()
        return False
    return True


cdef bint _read_integer(Request request, int arg, const char* why, int64_t* value) noexcept nogil:
    """Parses argument `arg`, or leaves `value` unchanged if `arg` is 0; False if the request is refused."""
    if arg and not parse_integer(request.argv[arg], request.sizes[arg], value):
        request.reply_error(why)
        return False
    return True


cdef bint _read_float(Request request, int arg, const char* why, long double* value) noexcept nogil:
    if arg and not parse_long_double(request.argv[arg], request.sizes[arg], value):
        request.reply_error(why)
        return False
    return True


cdef bint _read_increment(Request request, Step* step) noexcept nogil:
    if not step.is_float:
        return _read_integer(request, step.more, b"ERR Increment is not an integer or out of range", &step.integer)
    if not _read_float(request, step.more, b"ERR Increment is not a valid float", &step.number):
        return False
    if not is_finite(step.number):
        request.reply_error(b"ERR BYFLOAT increment cannot be Infinity")
    return is_finite(step.number)


cdef bint _are_bounds(Request request, bint are_in_order) noexcept nogil:
    if not are_in_order:
        request.reply_error(b"ERR LBOUND can't be greater than UBOUND")
    return are_in_order


# Adding; each function returns whether it applied the increment


cdef bint _add_integer(bint saturates, int64_t more, int64_t lowest, int64_t highest, int64_t* value) noexcept nogil:
    cdef bint is_above = more > 0 and value[0] > INT64_MAX - more, is_below = more < 0 and value[0] < INT64_MIN - more
    cdef int64_t new = 0 if is_above or is_below else value[0] + more
    is_above = is_above or (not is_below and new > highest)
    is_below = not is_above and (is_below or new < lowest)
    if (is_above or is_below) and not saturates:
        return False
    value[0] = highest if is_above else lowest if is_below else new
    return True


cdef bint _add_float(
    bint saturates, long double more, long double lowest, long double highest, long double* value
) noexcept nogil:
    cdef long double new = value[0] + more
    if not (lowest <= new <= highest and is_finite(new)):
        if not saturates:
            return False
        new = min(max(new, max(lowest, -LDBL_MAX)), min(highest, LDBL_MAX))
    value[0] = new
    return True


cdef int _reply_float(Request request, long double value) noexcept nogil:
    cdef char[LONG_DOUBLE_BYTES_MAX] text
    cdef int size = write_long_double(text, value)
    if request.version == 2:
        return request.reply_bulk(text, size)
    request.reply(b",", 1)
    request.reply(text, size)
    return request.reply(b"\r\n", 2)


cdef void _propagate(Request request, Key* key, const char* text, size_t size, const Step* step, int64_t expire_at_ms) noexcept nogil:
    """After the value is stored: sets the time to live, and propagates both."""
    cdef char[20] digits
    cdef bint had_expiry = key.record[0] & TIMED != 0
    cdef bint keeps = not expire_at_ms and step.ttl != PERSIST
    if expire_at_ms:
        request.set_expiry(key, expire_at_ms)
        request.changed(key, c"g", b"expire")
    elif step.ttl == PERSIST and had_expiry:
        request.set_expiry(key, 0)
        request.changed(key, c"g", b"persist")
    request.rewrite(5 if expire_at_ms else 4 if keeps else 3)
    request.rewrite_arg(b"SET", 3)
    request.rewrite_arg(key.name, key.size)
    request.rewrite_arg(text, size)
    if expire_at_ms:
        request.rewrite_arg(b"PXAT", 4)
        request.rewrite_arg(digits, write_integer(digits, expire_at_ms))
    elif keeps:
        request.rewrite_arg(b"KEEPTTL", 7)


cdef bint _has_time_left(Request request, Key* key, const Step* step, int64_t* expire_at_ms) noexcept nogil:
    """False if the new expiry time has passed; the key is then removed. ENX keeps an existing expiry time."""
    if step.only_new and key.record != NULL and key.record[0] & TIMED:
        expire_at_ms[0] = 0
    if not expire_at_ms[0] or not request.is_over(expire_at_ms[0]):
        return True
    if key.record != NULL:
        rewrite_lazy_removal(request, key, EXPIRED)
        request.remove(key)
    return False


cdef bint _read_expiry(Request request, const Step* step, int64_t* expire_at_ms) noexcept nogil:
    """Parses the expiry time, 0 for none; False if the request is refused."""
    expire_at_ms[0] = 0
    if step.only_new and step.ttl == NONE:
        request.reply_error(b"ERR ENX flag requires an expiration")
        return False
    return not step.amount or read_expiry(
        request, step.amount, step.ttl, b"ERR invalid expire time in 'increx' command", expire_at_ms
    )


cdef int _increase_integer(Request request, const Step* step) noexcept nogil:
    cdef Key key
    cdef Text text
    cdef char[20] digits
    cdef int64_t lowest = INT64_MIN, highest = INT64_MAX, old = 0, new, expire_at_ms
    cdef int found
    cdef bint has_added
    if not (
        _read_integer(request, step.lowest, b"ERR LBOUND is not an integer or out of range", &lowest)
        and _read_integer(request, step.highest, b"ERR UBOUND is not an integer or out of range", &highest)
        and _are_bounds(request, lowest <= highest) and _read_expiry(request, step, &expire_at_ms)
    ):
        return 0
    found = find_string(request, &key, 1, &text)
    if found == FAILED:
        return 0
    if found == FOUND and not parse_integer(text.start, text.size, &old):
        return request.reply_error(b"ERR value is not an integer or out of range")
    new = old
    has_added = _add_integer(step.saturates, step.integer, lowest, highest, &new)
    if new > INT64_MAX + old if old < 0 else new < INT64_MIN + old:
        return request.reply_error(b"ERR applied increment would overflow")
    if has_added and _has_time_left(request, &key, step, &expire_at_ms):
        keep_integer(request, &key, new)
        request.changed(&key, c"$", b"incrby")
        _propagate(request, &key, digits, write_integer(digits, new), step, expire_at_ms)
    request.reply(b"*2\r\n", 4)
    request.reply_integer(new)
    return request.reply_integer(new - old)


cdef int _increase_float(Request request, const Step* step) noexcept nogil:
    cdef Key key
    cdef Text text
    cdef char[LONG_DOUBLE_BYTES_MAX] digits
    cdef long double lowest = -LDBL_MAX, highest = LDBL_MAX, old = 0, new
    cdef int64_t expire_at_ms
    cdef int found, size
    cdef bint has_added
    if not (
        _read_float(request, step.lowest, b"ERR LBOUND is not a valid float", &lowest)
        and _read_float(request, step.highest, b"ERR UBOUND is not a valid float", &highest)
        and _are_bounds(request, lowest <= highest) and _read_expiry(request, step, &expire_at_ms)
    ):
        return 0
    found = find_string(request, &key, 1, &text)
    if found == FAILED:
        return 0
    if found == FOUND and not parse_long_double(text.start, text.size, &old):
        return request.reply_error(b"ERR value is not a valid float")
    if not is_finite(old):
        return request.reply_error(b"ERR value cannot be Infinity")
    new = old
    has_added = _add_float(step.saturates, step.number, lowest, highest, &new)
    if not is_finite(new - old):
        return request.reply_error(b"ERR applied increment would be Infinity")
    if has_added and _has_time_left(request, &key, step, &expire_at_ms):
        size = write_long_double(digits, new)
        keep_bytes(request, &key, digits, size)
        request.changed(&key, c"$", b"incrbyfloat")
        _propagate(request, &key, digits, size, step, expire_at_ms)
    request.reply(b"*2\r\n", 4)
    _reply_float(request, new)
    return _reply_float(request, new - old)


cdef int increx(Request request) noexcept nogil:
    cdef Step step
    if not _read_options(request, &step):
        return 0
    return _increase_float(request, &step) if step.is_float else _increase_integer(request, &step)


compiled(
    engine_handler(increx), b"INCREX",
    "Adds to the number at a key within bounds, and sets or clears its time to live; returns the new value and what was added.",
    arity=-2, since="8.8.0", **COUNTS,
)
