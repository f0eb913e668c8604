# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Bitmap commands: a string as bits (the first byte's highest bit first), and as integers of any width.

BITFIELD checks all of its arguments before it does anything. It then extends the string to fit all of its
operations, and runs them in order.

Source: the pages of these commands; bitops.c of Redis 7.2 for the order of checks, and for what counts as an overflow.
"""

from libc.stdint cimport INT64_MAX, int64_t, uint64_t
from libc.string cimport memcpy, memset

from node.engine.command cimport engine_handler
from node.engine.core.memory cimport allocate, free
from node.engine.core.numbers cimport parse_integer
from node.engine.core.records cimport STRING, STRING_BYTES_MAX, VALUE
from node.engine.request cimport LARGE_BYTES, MISSING, FAILED, Key, Request
from node.engine.strings.big cimport BigString, new_string
from node.engine.strings.bits cimport combine, count_bits, find_bit
from node.engine.strings.value cimport (
    Text, edit_string, find_string, hold_text, longest_string, may_grow_string, read_string, release_text,
)

from node.registry.keyspec import key as key_at, keys
from node.registry.spec import ACCESS, DENYOOM, FAST, OW, READONLY, RO, RW, UPDATE, VARIABLE_FLAGS, WRITE, compiled


cdef enum:
    ON_STACK = 16
    PIECE_BYTES = 32768  # strings are combined in pieces that fit into the L1 cache


cdef const char* BAD_BIT = b"ERR bit is not an integer or out of range"


# Single bits


cdef bint _offset(Request request, int arg, int width, int64_t* offset) noexcept nogil:
    """Parses a bit offset; with `width`, `#3` means three times the width. False if refused."""
    cdef bint is_multiple = width > 0 and request.sizes[arg] and request.argv[arg][0] == c"#"
    if parse_integer(request.argv[arg] + is_multiple, request.sizes[arg] - is_multiple, offset):
        if is_multiple:
            offset[0] = offset[0] * width if 0 <= offset[0] < INT64_MAX // width else -1
        if offset[0] >= 0 and offset[0] >> 3 < longest_string(request):
            return True
    request.reply_error(b"ERR bit offset is not an integer or out of range")
    return False


cdef inline bint _bit_at(const Text* text, int64_t offset) noexcept nogil:
    """Bits past the end are 0."""
    return <size_t> (offset >> 3) < text.size and (<unsigned char> text.start[offset >> 3]) >> (7 - (offset & 7)) & 1


cdef int getbit(Request request) noexcept nogil:
    cdef int64_t offset
    cdef Key key
    cdef Text text
    if not _offset(request, 2, 0, &offset) or read_string(request, &key, 1, &text) == FAILED:
        return 0
    return request.reply_integer(_bit_at(&text, offset))


cdef int setbit(Request request) noexcept nogil:
    cdef int64_t offset, bit
    cdef size_t position
    cdef Key key
    cdef Text text
    cdef char* start
    cdef bint old
    if not _offset(request, 2, 0, &offset):
        return 0
    if not parse_integer(request.argv[3], request.sizes[3], &bit) or bit & ~1:
        return request.reply_error(BAD_BIT)
    if find_string(request, &key, 1, &text) == FAILED or not may_grow_string(request, &key, (offset >> 3) + 1):
        return 0
    position, old = offset >> 3, _bit_at(&text, offset)
    if old != bit or position >= text.size:
        start = edit_string(request, &key, max(text.size, position + 1))
        if old != bit:
            start[position] ^= <char> (0x80 >> (offset & 7))
        request.changed(&key, c"$", b"setbit")
    return request.reply_integer(old)


# Ranges


cdef bint _in_bits(Request request, int arg, bint* in_bits) noexcept nogil:
    """Parses BIT or BYTE into `in_bits`; refuses any other argument and returns False."""
    in_bits[0] = request.arg_is(arg, b"bit")
    if in_bits[0] or request.arg_is(arg, b"byte"):
        return True
    request.reply_syntax_error()
    return False


cdef void _range(int64_t size, int64_t* start, int64_t* end, bint in_bits) noexcept nogil:
    """Converts an inclusive range (negative: from the end) of `size` bytes to a half-open range of bits."""
    if in_bits:
        size *= 8
    start[0] = max(start[0] + size, 0) if start[0] < 0 else min(start[0], size)
    end[0] = min(max(end[0] + size, 0) if end[0] < 0 else end[0], size - 1) + 1
    if not in_bits:
        start[0] *= 8
        end[0] *= 8


cdef int bitcount(Request request) noexcept nogil:
    cdef int64_t start = 0, end = -1
    cdef bint in_bits = False
    cdef Key key
    cdef Text text
    cdef int found
    if request.argc > 2:
        if request.argc != 4 and request.argc != 5:
            return request.reply_syntax_error()
        if not request.integer(2, &start) or not request.integer(3, &end):
            return 0
        if request.argc == 5 and not _in_bits(request, 4, &in_bits):
            return 0
    found = read_string(request, &key, 1, &text)
    if found == FAILED:
        return 0
    if found == MISSING or (start < 0 and end < 0 and start > end):
        return request.reply_integer(0)
    _range(text.size, &start, &end, in_bits)
    return request.reply_integer(count_bits(<const unsigned char*> text.start, start, end))


cdef int bitpos(Request request) noexcept nogil:
    cdef int64_t bit, start = 0, end = -1, position
    cdef bint in_bits = False
    cdef Key key
    cdef Text text
    cdef int found
    if not request.integer(2, &bit):
        return 0
    if bit & ~1:
        return request.reply_error(b"ERR The bit argument must be 1 or 0.")
    if request.argc > 6:
        return request.reply_syntax_error()
    if request.argc > 3 and not request.integer(3, &start):
        return 0
    if request.argc == 6 and not _in_bits(request, 5, &in_bits):
        return 0
    if request.argc > 4 and not request.integer(4, &end):
        return 0
    found = read_string(request, &key, 1, &text)
    if found == FAILED:
        return 0
    if found == MISSING:
        return request.reply_integer(-bit)
    _range(text.size, &start, &end, in_bits)
    position = find_bit(<const unsigned char*> text.start, bit, start, end)
    if position < 0 and not bit and request.argc < 5 and start < end:
        position = end  # with no end given, the string counts as padded with zeros
    return request.reply_integer(position)


cdef int bitrangeintarray(Request request) noexcept nogil:
    cdef int64_t start, end, limit = INT64_MAX, count = 0
    cdef bint in_bits = False, bit = True
    cdef int arg = 4
    cdef Key key
    cdef Text text
    cdef size_t position = request.out_bytes
    if not request.integer(2, &start) or not request.integer(3, &end):
        return 0
    while arg < request.argc:
        if request.arg_is(arg, b"zeros"):
            bit = False
        elif request.arg_is(arg, b"limit") and arg + 1 < request.argc:
            arg += 1
            if not parse_integer(request.argv[arg], request.sizes[arg], &limit) or limit < 0:
                return request.reply_error(b"ERR LIMIT must be an integer, and not negative")
        elif not _in_bits(request, arg, &in_bits):
            return 0
        arg += 1
    cdef int found = read_string(request, &key, 1, &text)
    if found == FAILED:
        return 0
    if found == MISSING or not limit or (start < 0 and end < 0 and start > end):
        return request.reply_length(c"*", 0)
    _range(text.size, &start, &end, in_bits)
    while not request.is_cut and (start := find_bit(<const unsigned char*> text.start, bit, start, end)) >= 0:
        request.reply_integer(start)
        count += 1
        if count == limit:  # the next page can begin only at a whole unit
            end = start + 1 if in_bits else (start | 7) + 1
        start += 1
    request.put_head(position, c"*", count)
    return 0


# EngineHandler strings


cdef char _operation(Request request) noexcept nogil:
    """BITOP's operation as a letter: `A`nd, `O`r, `X`or, `N`ot, `1` for ONE, `B` for ANDOR, `D` for DIFF
    (the first string alone), `E` for DIFF1 (the others alone). 0 if the request is refused.
    """
    if request.arg_is(1, b"and"):
        return c"A"
    if request.arg_is(1, b"or"):
        return c"O"
    if request.arg_is(1, b"xor"):
        return c"X"
    if request.arg_is(1, b"one"):
        return c"1"
    if request.arg_is(1, b"not"):
        return c"N" if request.argc == 4 else request.reply_error(b"ERR BITOP NOT must be called with a single source key.")
    if request.arg_is(1, b"diff"):
        return c"D" if request.argc > 4 else request.reply_error(b"ERR BITOP DIFF must be called with at least two source keys.")
    if request.arg_is(1, b"diff1"):
        return c"E" if request.argc > 4 else request.reply_error(b"ERR BITOP DIFF1 must be called with at least two source keys.")
    if request.arg_is(1, b"andor"):
        return c"B" if request.argc > 4 else request.reply_error(b"ERR BITOP ANDOR must be called with at least two source keys.")
    return request.reply_syntax_error()


cdef int bitop(Request request) noexcept nogil:
    cdef char operation = _operation(request)
    cdef int count = request.argc - 3, held = 0, at
    cdef Text[ON_STACK] on_stack
    cdef Text* texts
    cdef Key key
    cdef size_t size = 0, copied = 0
    cdef char[STRING_BYTES_MAX] few
    cdef BigString* made = NULL
    if not operation:
        return 0
    texts = &on_stack[0] if count <= ON_STACK else <Text*> allocate(count * sizeof(Text))
    for at in range(count):
        if read_string(request, &key, 3 + at, &texts[at]) == FAILED:
            break
        size, held = max(size, texts[at].size), at + 1
        copied += hold_text(key.record if texts[at].size else NULL, &texts[at])
        if copied > LARGE_BYTES:  # as much may follow
            if not request.has_memory(copied):
                break
            copied = 0
    if not request.error.size and request.has_memory(size * (3 if operation == c"1" else 1)):
        if size <= STRING_BYTES_MAX:
            _combine(<unsigned char*> few, size, texts, count, operation)
        else:
            made = new_string(NULL, size)
            _combine(<unsigned char*> made.start, size, texts, count, operation)
        if request.find(&key, 2) and not size:
            request.remove(&key)
        elif size:
            if made == NULL:
                request.put(&key, STRING, few, size)
            else:
                request.put(&key, VALUE, &made, sizeof(made))
            request.changed(&key, c"$", b"set")
        if operation in b"1BDE":
            _propagate_result(request, &key, &few[0] if made == NULL else made.start, size)
        request.reply_integer(size)
    for at in range(held):
        release_text(&texts[at])
    if texts != &on_stack[0]:
        free(texts)
    return 0


cdef void _propagate_result(Request request, const Key* key, const char* result, size_t size) noexcept nogil:
    """Propagates SET or DEL instead of an operation that Valkey and Redis before 8.2 lack."""
    if not size:
        request.rewrite_as_del(key)
        return
    request.rewrite(3)
    request.rewrite_arg(b"SET", 3)
    request.rewrite_arg(key.name, key.size)
    request.rewrite_arg(result, size)


cdef void _combine(unsigned char* out, size_t size, const Text* texts, int count, char operation) noexcept nogil:
    """Shorter strings count as padded with zeros."""
    cdef size_t at, here, skipped, so_far_size
    cdef const unsigned char* so_far
    cdef int nth
    if operation == c"1":
        _keep_single(out, size, texts, count)
        return
    so_far = <const unsigned char*> texts[0].start
    if operation in (c"B", c"E"):
        _combine(out, size, texts + 1, count - 1, c"O")
        combine(out, out, size, so_far, texts[0].size, size, c"A" if operation == c"B" else c"D")
        return
    if operation == c"N":
        for at in range(size):
            out[at] = ~so_far[at]
        return
    if count == 1:
        memcpy(out, texts[0].start, texts[0].size)
        memset(out + texts[0].size, 0, size - texts[0].size)
        return
    at = 0
    while at < size:
        here = min(size - at, <size_t> PIECE_BYTES)
        so_far, so_far_size = <const unsigned char*> texts[0].start + min(at, texts[0].size), texts[0].size - min(at, texts[0].size)
        for nth in range(1, count):
            skipped = min(at, texts[nth].size)
            combine(
                out + at, so_far, so_far_size, <const unsigned char*> texts[nth].start + skipped, texts[nth].size - skipped, here,
                operation
            )
            so_far, so_far_size = out + at, here
        at += here


cdef void _keep_single(unsigned char* out, size_t size, const Text* texts, int count) noexcept nogil:
    """Computes the bits that are set in exactly one string."""
    cdef unsigned char* seen = <unsigned char*> allocate(2 * size + 1)
    cdef unsigned char* again = seen + size
    cdef const unsigned char* text
    cdef size_t at
    cdef int nth
    memset(seen, 0, 2 * size)
    for nth in range(count):
        text = <const unsigned char*> texts[nth].start
        for at in range(texts[nth].size):
            again[at] |= seen[at] & text[at]
            seen[at] |= text[at]
    for at in range(size):
        out[at] = seen[at] & ~again[at]
    free(seen)


# Integers of any width


cdef enum:
    GET, SET, INCRBY
    WRAP, SAT, FAIL


cdef struct Step:
    int what
    int overflow
    int width  # 1 to 64 bits; at most 63 if unsigned
    bint signed
    int64_t offset
    int64_t amount  # the value, or the increment


cdef uint64_t _get(const char* data, size_t size, const Step* step) noexcept nogil:
    """Reads a field as a sign-extended integer. Bits past the end of the string are 0."""
    cdef uint64_t value = 0
    cdef int64_t at = step.offset
    cdef int left = step.width, here
    cdef unsigned int byte
    while left:
        here = min(8 - <int> (at & 7), left)
        byte = <unsigned char> data[at >> 3] if <size_t> (at >> 3) < size else 0
        value = value << here | (byte >> (8 - (at & 7) - here) & ((1 << here) - 1))
        at += here
        left -= here
    return _extended(value, step)


cdef inline uint64_t _extended(uint64_t value, const Step* step) noexcept nogil:
    """Truncates a number to the field's width, and sign-extends it if the field is signed."""
    if step.width == 64:
        return value
    value &= (<uint64_t> 1 << step.width) - 1
    if step.signed and value >> (step.width - 1):
        value |= ~<uint64_t> 0 << step.width
    return value


cdef void _put(char* data, const Step* step, uint64_t value) noexcept nogil:
    """Stores the lowest bits of a number in a field that lies within the string."""
    cdef int64_t at = step.offset
    cdef int left = step.width, here, behind
    cdef unsigned int mask
    while left:
        here = min(8 - <int> (at & 7), left)
        behind = 8 - <int> (at & 7) - here
        mask = ((1 << here) - 1) << behind
        left -= here
        data[at >> 3] = <char> ((<unsigned char> data[at >> 3] & ~mask) | ((<unsigned int> (value >> left) << behind) & mask))
        at += here


cdef bint _compute(const Step* step, uint64_t old, uint64_t* new) noexcept nogil:
    """Computes the new value of a field that holds `old`; False if it must not be stored.

    As in Redis, an unsigned field treats a negative number as a large one. So does a signed field, if the
    distance to its upper limit needs more than 63 bits.
    """
    cdef int64_t high = <int64_t> ((<uint64_t> 1 << (step.width - step.signed)) - 1), low = -high - 1 if step.signed else 0
    cdef int64_t amount = step.amount, value = <int64_t> old
    cdef bint under, over
    if step.what == SET:
        new[0] = <uint64_t> amount
        if step.signed:
            under, over = amount < low, amount > high or (step.width < 64 and amount < high - INT64_MAX)
        else:
            under, over = False, <uint64_t> amount > <uint64_t> high
    else:
        new[0] = old + <uint64_t> amount
        over = amount > 0 and value > high - amount
        under = amount < 0 and (value < low - amount if step.signed else value + amount < 0)
    if not under and not over:
        return True
    if step.overflow == FAIL:
        return False
    new[0] = _extended(new[0], step) if step.overflow == WRAP else <uint64_t> (high if over else low)
    return True


cdef bint _read_type(Request request, int arg, Step* step) noexcept nogil:
    """Parses a type such as `u8` or `i16`; False if the request is refused."""
    cdef const char* text = request.argv[arg]
    cdef int64_t width
    if request.sizes[arg] and (text[0] == c"i" or text[0] == c"u"):
        step.signed = text[0] == c"i"
        if parse_integer(text + 1, request.sizes[arg] - 1, &width) and 1 <= width <= 63 + step.signed:
            step.width = <int> width
            return True
    request.reply_error(b"ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.")
    return False


cdef int _read_steps(Request request, Step* steps) noexcept nogil:
    """Parses the operations and returns their number; -1 if the request is refused."""
    cdef int at = 2, count = 0, overflow = WRAP, argv
    cdef Step* step
    while at < request.argc:
        step = &steps[count]
        step.what = GET if request.arg_is(at, b"get") else SET if request.arg_is(at, b"set") else INCRBY
        if step.what == INCRBY and not request.arg_is(at, b"incrby"):
            if not request.arg_is(at, b"overflow") or at + 1 == request.argc:
                request.reply_syntax_error()
                return -1
            if request.arg_is(at + 1, b"wrap"):
                overflow = WRAP
            elif request.arg_is(at + 1, b"sat"):
                overflow = SAT
            elif request.arg_is(at + 1, b"fail"):
                overflow = FAIL
            else:
                request.reply_error(b"ERR Invalid OVERFLOW type specified")
                return -1
            at += 2
            continue
        argv = 3 if step.what == GET else 4
        if at + argv > request.argc:
            request.reply_syntax_error()
            return -1
        step.overflow = overflow
        if not _read_type(request, at + 1, step) or not _offset(request, at + 2, step.width, &step.offset):
            return -1
        if step.what != GET and not request.integer(at + 3, &step.amount):
            return -1
        at += argv
        count += 1
    return count


cdef void _read_fields(Request request, const Step* steps, int count) noexcept nogil:
    cdef Key key
    cdef Text text
    cdef int at
    if read_string(request, &key, 1, &text) == FAILED:
        return
    request.reply_length(c"*", count)
    for at in range(count):
        request.reply_integer(<int64_t> _get(text.start, text.size, &steps[at]))


cdef void _change_fields(Request request, const Step* steps, int count) noexcept nogil:
    cdef Key key
    cdef Text text
    cdef size_t size
    cdef char* start
    cdef int at
    cdef uint64_t old, new
    cdef bint has_changed
    if find_string(request, &key, 1, &text) == FAILED:
        return
    size = text.size
    for at in range(count):
        if steps[at].what != GET:
            size = max(size, <size_t> ((steps[at].offset + steps[at].width + 7) >> 3))
    if not may_grow_string(request, &key, size):
        return
    has_changed = size > text.size  # replicas must grow the string too
    start = edit_string(request, &key, size)
    request.reply_length(c"*", count)
    for at in range(count):
        old = _get(start, size, &steps[at])
        if steps[at].what == GET:
            request.reply_integer(<int64_t> old)
        elif _compute(&steps[at], old, &new):
            _put(start, &steps[at], new)
            has_changed = has_changed or new != old
            request.reply_integer(<int64_t> (old if steps[at].what == SET else new))
        else:
            request.reply_null()
    if has_changed:
        request.changed(&key, c"$", b"setbit")


cdef int _bitfield(Request request, bint may_change) noexcept nogil:
    cdef Step[ON_STACK] on_stack
    cdef Step* steps = &on_stack[0] if request.argc <= 3 * ON_STACK else <Step*> allocate(request.argc // 3 * sizeof(Step))
    cdef int count = _read_steps(request, steps), at
    cdef bint changes = False
    for at in range(count):
        changes = changes or steps[at].what != GET
    if changes and not may_change:
        request.reply_error(b"ERR BITFIELD_RO only supports the GET subcommand")
    elif changes:
        _change_fields(request, steps, count)
    elif count >= 0:
        _read_fields(request, steps, count)
    if steps != &on_stack[0]:
        free(steps)
    return 0


cdef int bitfield(Request request) noexcept nogil:
    return _bitfield(request, True)


cdef int bitfield_ro(Request request) noexcept nogil:
    return _bitfield(request, False)


OF_BITMAPS = {"group": "bitmap", "categories": ["bitmap"]}

compiled(
    engine_handler(setbit), b"SETBIT", "Sets or clears a bit of a string and returns its old value; creates the key if needed.",
    arity=4, since="2.2.0", flags=WRITE | DENYOOM, keys=[key_at(1, RW | ACCESS | UPDATE)], complexity="O(1)", **OF_BITMAPS,
)
compiled(
    engine_handler(getbit), b"GETBIT", "Returns a bit of a string, or 0 past its end.",
    arity=3, since="2.2.0", flags=READONLY | FAST, keys=[key_at(1, RO | ACCESS)], complexity="O(1)", **OF_BITMAPS,
)
compiled(
    engine_handler(bitcount), b"BITCOUNT", "Returns how many bits of a string, or of a part of it, are set.",
    arity=-2, since="2.6.0", flags=READONLY, keys=[key_at(1, RO | ACCESS)], complexity="O(N)", **OF_BITMAPS,
)
compiled(
    engine_handler(bitpos), b"BITPOS", "Returns the position of the first set or clear bit in a string, or in a range of it.",
    arity=-3, since="2.8.7", flags=READONLY, keys=[key_at(1, RO | ACCESS)], complexity="O(N)", **OF_BITMAPS,
)
compiled(
    engine_handler(bitrangeintarray), b"BITRANGEINTARRAY", "Returns the positions of the set or clear bits in a range of a string.",
    arity=-4, since="8.12.0", flags=READONLY, keys=[key_at(1, RO | ACCESS)], complexity="O(N)", **OF_BITMAPS,
)
compiled(
    engine_handler(bitop), b"BITOP", "Combines strings bit by bit, stores the result in a key and returns its length in bytes.",
    arity=-4, since="2.6.0", flags=WRITE | DENYOOM, keys=[key_at(2, OW | UPDATE), keys(3, RO | ACCESS)], complexity="O(N)",
    **OF_BITMAPS,
)
compiled(
    engine_handler(bitfield), b"BITFIELD", "Reads and changes integers of any width in a string, several in one command.",
    arity=-2, since="3.2.0", flags=WRITE | DENYOOM,
    keys=[key_at(1, RW | ACCESS | UPDATE | VARIABLE_FLAGS, "This command allows both access and modification of the key")],
    complexity="O(N), N: operations", **OF_BITMAPS,
)
compiled(
    engine_handler(bitfield_ro), b"BITFIELD_RO", "Reads integers of any width in a string.",
    arity=-2, since="6.0.0", flags=READONLY | FAST, keys=[key_at(1, RO | ACCESS)],
    complexity="O(N), N: operations", **OF_BITMAPS,
)
