# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""LCS: the longest common subsequence of two strings.

L(i, j) is the LCS length of the first i bytes of one string and the first j of the other. It grows by 0 or 1
from one column to the next, so a row of the table needs one bit per column. An addition and a few logical
operations compute 64 columns of a row from the previous row.

Backtracking takes the same turns as Redis; otherwise it would find another subsequence of the same length. On
a match it goes up and left. Otherwise it goes left, unless the length grows in this column: then only the
cell above keeps the length.

Source: the LCS page; H. Hyyrö, "Bit-parallel LCS-length computation revisited", 2004, for the bit vectors.
"""

from libc.stdint cimport int64_t, uint64_t
from libc.string cimport memset

from node.engine.command cimport engine_handler
from node.engine.core.memory cimport allocate, free, resized
from node.engine.request cimport Key, Request
from node.engine.strings.value cimport Text, hold_text, longest_string, release_text, string_at

from node.registry.keyspec import keys
from node.registry.spec import ACCESS, READONLY, RO, compiled


cdef extern from *:
    int count_ones "__builtin_popcountll"(unsigned long long bits) noexcept nogil


cdef enum:
    BITS = 64
    CELL_BYTES = 4  # of Redis's table
    LONGEST = 0xFFFFFFFE


cdef struct Asked:
    bint length
    bint with_indexes
    bint lengths
    int64_t shortest


cdef struct Run:  # a substring that both strings share
    size_t a, b, size


cdef struct Runs:  # in reverse order
    Run* runs
    size_t count, capacity


# The table


cdef inline size_t _args(const Text* b) noexcept nogil:
    """The number of 64-bit words in a row. A bit is 0 where the length grows."""
    return b.size // BITS + 1


cdef uint64_t* _masks(const Text* b) noexcept nogil:
    """For each byte value, a bit mask of the columns that hold it."""
    cdef size_t at, argv = _args(b)
    cdef uint64_t* masks = <uint64_t*> allocate(256 * argv * 8)
    memset(masks, 0, 256 * argv * 8)
    for at in range(b.size):
        masks[<unsigned char> b.start[at] * argv + at // BITS] |= <uint64_t> 1 << at % BITS
    return masks


cdef void _next_row(const uint64_t* row, const uint64_t* mask, uint64_t* to, size_t argv) noexcept nogil:
    cdef uint64_t before, shared, sum, carry = 0
    cdef size_t at
    for at in range(argv):
        before, shared = row[at], row[at] & mask[at]
        sum = before + shared
        to[at] = sum + carry | before & ~mask[at]
        carry = sum < before or sum + carry < sum


cdef int64_t _length(const Text* a, const Text* b) noexcept nogil:
    cdef size_t at, argv = _args(b)
    cdef uint64_t* masks = _masks(b)
    cdef uint64_t* row = <uint64_t*> allocate(argv * 8)
    cdef int64_t length = 0
    memset(row, 0xFF, argv * 8)
    for at in range(a.size):
        _next_row(row, masks + <unsigned char> a.start[at] * argv, row, argv)
    for at in range(argv):
        length += count_ones(~row[at])
    free(row)
    free(masks)
    return length


cdef void _add(Runs* found, size_t a, size_t b) noexcept nogil:
    """Adds a matching byte: extends the last run backwards if it is adjacent, else starts a new run."""
    cdef Run* last = &found.runs[found.count - 1] if found.count else NULL
    if last != NULL and last.a == a + 1 and last.b == b + 1:
        last.a, last.b, last.size = a, b, last.size + 1
        return
    if found.count == found.capacity:
        found.capacity = 2 * found.capacity + 16
        found.runs = <Run*> resized(found.runs, found.capacity * sizeof(Run))
    found.runs[found.count].a, found.runs[found.count].b, found.runs[found.count].size = a, b, 1
    found.count += 1


cdef void _find(const Text* a, const Text* b, Runs* found) noexcept nogil:
    cdef size_t i, j = b.size, argv = _args(b)
    cdef uint64_t* masks = _masks(b)
    cdef uint64_t* rows = <uint64_t*> allocate((a.size + 1) * argv * 8)
    memset(rows, 0xFF, argv * 8)
    for i in range(a.size):
        _next_row(rows + i * argv, masks + <unsigned char> a.start[i] * argv, rows + (i + 1) * argv, argv)
    i = a.size
    while i and j:
        if a.start[i - 1] == b.start[j - 1]:
            i -= 1
            j -= 1
            _add(found, i, j)
        elif rows[i * argv + (j - 1) // BITS] >> (j - 1) % BITS & 1:
            j -= 1
        else:
            i -= 1
    free(rows)
    free(masks)


# The command


cdef bint _options(Request request, Asked* asked) noexcept nogil:
    """Parses the options; False if the request is refused."""
    cdef int arg = 3
    asked.length = asked.with_indexes = asked.lengths = False
    asked.shortest = 0
    while arg < request.argc:
        if request.arg_is(arg, b"len"):
            asked.length = True
        elif request.arg_is(arg, b"idx"):
            asked.with_indexes = True
        elif request.arg_is(arg, b"withmatchlen"):
            asked.lengths = True
        elif request.arg_is(arg, b"minmatchlen") and arg + 1 < request.argc:
            arg += 1
            if not request.integer(arg, &asked.shortest):
                return False
        else:
            request.reply_syntax_error()
            return False
        arg += 1
    if asked.length and asked.with_indexes:
        request.reply_error(b"ERR If you want both the length and indexes, please just use IDX.")
        return False
    return True


cdef bint _string(Request request, int arg, Text* text) noexcept nogil:
    """Reads a key's string, which is empty if the key is missing; False if the request is refused."""
    cdef Key key
    text.start, text.size = b"", 0
    if not request.read(&key, arg) or string_at(key.record, text):
        hold_text(key.record if text.size else NULL, text)
        return True
    request.reply_error(b"ERR The specified keys must contain string values")
    return False


cdef void _reply_ends(Request request, size_t start, size_t size) noexcept nogil:
    request.reply_length(c"*", 2)
    request.reply_integer(start)
    request.reply_integer(start + size - 1)


cdef int _reply_positions(Request request, const Runs* found, const Asked* asked) noexcept nogil:
    cdef size_t begin
    cdef int64_t count = 0, total = 0
    request.reply_length(c"*" if request.version == 2 else c"%", 4 if request.version == 2 else 2)
    request.reply_bulk(b"matches", 7)
    begin = request.out_bytes
    for run in found.runs[:found.count]:
        total += run.size
        if <int64_t> run.size < asked.shortest:
            continue
        count += 1
        request.reply_length(c"*", 3 if asked.lengths else 2)
        _reply_ends(request, run.a, run.size)
        _reply_ends(request, run.b, run.size)
        if asked.lengths:
            request.reply_integer(run.size)
    request.put_head(begin, c"*", count)
    request.reply_bulk(b"len", 3)
    return request.reply_integer(total)


cdef int _reply_string(Request request, const Text* a, const Runs* found) noexcept nogil:
    cdef size_t at, size = 0
    for at in range(found.count):
        size += found.runs[at].size
    request.reply_length(c"$", size)
    for at in range(found.count, 0, -1):
        request.reply(a.start + found.runs[at - 1].a, found.runs[at - 1].size)
    return request.reply(b"\r\n", 2)


cdef int lcs(Request request) noexcept nogil:
    cdef Text a, b
    if _string(request, 1, &a):
        if _string(request, 2, &b):
            _compare(request, &a, &b)
            release_text(&b)
        release_text(&a)
    return 0


cdef int _compare(Request request, const Text* a, const Text* b) noexcept nogil:
    cdef Asked asked
    cdef Runs found
    if not _options(request, &asked):
        return 0
    if a.size >= LONGEST or b.size >= LONGEST:
        return request.reply_error(b"ERR String too long for LCS")
    if <int64_t> ((a.size + 1) * (b.size + 1)) > longest_string(request) // CELL_BYTES:
        return request.reply_error(b"ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len")
    if not request.has_memory((256 + (1 if asked.length else a.size + 1)) * _args(b) * 8):
        return 0
    if asked.length:
        return request.reply_integer(_length(a, b))
    found.runs, found.count, found.capacity = NULL, 0, 0
    _find(a, b, &found)
    if asked.with_indexes:
        _reply_positions(request, &found, &asked)
    else:
        _reply_string(request, a, &found)
    free(found.runs)
    return 0


compiled(
    engine_handler(lcs), b"LCS", "Returns the longest common subsequence of two strings, its length, or the positions of its matches.",
    arity=-3, group="string", since="7.0.0", flags=READONLY, keys=[keys(1, RO | ACCESS, last=1)],
    complexity="O(N*M), N, M: bytes of the strings", categories=["string"],
)
