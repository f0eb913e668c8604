# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""HyperLogLog commands: strings that estimate how many distinct elements were added to them.

An element's hash selects one of 16384 registers. The register keeps the longest run of zero bits (the *rank*)
seen in any hash. The format is Redis's: a 16-byte header ("HYLL", the encoding, three unused bytes, and the
cached estimate, whose highest bit marks it as stale), then the registers. They are either *dense*, 6 bits
each with the lowest first, or *sparse*, as runs of equal values:

    00xxxxxx            1 to 64 registers of 0
    01xxxxxx xxxxxxxx   1 to 16384 registers of 0
    1vvvvvxx            1 to 4 registers of 1 to 32

Each number is stored minus one. The sparse form is not unique, and replicas and DUMP payloads are compared
byte by byte, so an update does exactly what Redis does. It splits the run that holds the register. Then,
starting at the previous run, it takes up to five steps that merge equal neighbours if they fit into one run.
A sparse string becomes dense when it would grow too long, or when a rank is above 32.

PFCOUNT caches its estimate in the string. That change is propagated, but sends no keyspace notification.

Source: the pages of these commands; hyperloglog.c of Redis 7.2 for the format and the hash (MurmurHash64A). The estimate is that of
Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog sketches", arXiv:1702.01284.
"""

from libc.math cimport INFINITY, fabs, floor, pow, sqrt
from libc.stdint cimport INT64_MIN, int64_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memcmp, memcpy, memmove, memset

from node.engine.core.buffer cimport Buffer, append, close, reserve
from node.engine.command cimport engine_handler
from node.engine.core.murmur cimport murmur64
from node.engine.core.random cimport next_random
from node.engine.request cimport FOUND, MISSING, FAILED, Key, Request
from node.engine.strings.value cimport Text, edit_string, find_string, read_string

from node.registry.keyspec import key as key_at, keys
from node.registry.spec import ACCESS, ADMIN, DENYOOM, FAST, INSERT, MAY_REPLICATE, READONLY, RO, RW, WRITE, Route, compiled


cdef extern from "../core/processor.h":
    pass  # included by registers.h

cdef extern from "registers.h" nogil:
    int SHOAL_WEIGHED_MAX
    size_t (*shoal_pass)(const unsigned char* runs, size_t size, int index, int* first, size_t* last)
    void (*shoal_unite)(unsigned char* out, const unsigned char* const* others, size_t count)
    void (*shoal_unpack)(const unsigned char* packed, unsigned char* ranks)
    uint64_t (*shoal_weigh)(const unsigned char* ranks, int* zeros)


cdef enum:
    HEADER_BYTES = 16
    ENCODING_AT = 4
    ESTIMATE_AT = 8
    STALE_AT = 15
    STALE = 0x80
    DENSE = 0
    SPARSE = 1

    DENSE_BYTES = HEADER_BYTES + REGISTERS * 6 // 8
    EMPTY_BYTES = HEADER_BYTES + 2
    INDEX_BITS = 14
    RANK_MAX = 51
    SPARSE_RANK_MAX = 32
    ZEROS_MAX = 64  # in a one-byte run
    VALUES_MAX = 4
    JOIN_STEPS = 5
    UNITED_AT_ONCE = 32  # dense strings merged in one pass
    SPLIT_BYTES = 4  # how much a string can exceed its final size while a run of zeros is being split

    # Results of raising a register to a rank
    SAME
    RAISED
    TOO_LARGE  # for the sparse form
    CORRUPTED

cdef const char* EMPTY = b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\0\x7f\xff"  # no elements, and a valid estimate of 0
cdef const char* INVALID_OBJECT = b"INVALIDOBJ Corrupted HLL object detected"
cdef double ALPHA = 0.721347520444481703680  # 0.5 / ln 2


# The string as a whole


cdef inline bint _is_dense(const Text* text) noexcept nogil:
    return text.start[ENCODING_AT] == DENSE


cdef int _checked(Request request, int found, const Text* text) noexcept nogil:
    """Refuses a string that does not look like a HyperLogLog. Its registers may still be corrupted."""
    if found != FOUND:
        return found
    if text.size >= HEADER_BYTES and not memcmp(text.start, b"HYLL", 4):
        if text.start[ENCODING_AT] == SPARSE or (_is_dense(text) and text.size == DENSE_BYTES):
            return FOUND
    request.reply_error(b"WRONGTYPE Key is not a valid HyperLogLog string value.")
    return FAILED


cdef int _read(Request request, Key* key, int arg, Text* text) noexcept nogil:
    return _checked(request, read_string(request, key, arg, text), text)


cdef int _find(Request request, Key* key, int arg, Text* text) noexcept nogil:
    return _checked(request, find_string(request, key, arg, text), text)


cdef void _pack(const unsigned char* ranks, char* data) noexcept nogil:
    """Writes the registers to `data` in dense form. `data` must have space for them and a header."""
    cdef unsigned char* out = <unsigned char*> data + HEADER_BYTES
    cdef size_t nth = 0
    cdef unsigned int four
    data[ENCODING_AT] = DENSE
    while nth < REGISTERS:
        four = ranks[nth] | ranks[nth + 1] << 6 | ranks[nth + 2] << 12 | <unsigned int> ranks[nth + 3] << 18
        out[0], out[1], out[2] = four & 255, four >> 8 & 255, four >> 16
        out += 3
        nth += 4


# Runs of the sparse form


# A run's length depends on its first byte, which is unpredictable, so these functions are branch-free.


cdef inline int _is_long(unsigned char byte) noexcept nogil:
    return <unsigned char> (byte - 0x40) < 0x40


cdef inline int _value(unsigned char byte) noexcept nogil:
    return ((byte >> 2 & 31) + 1) & -(byte >> 7)


cdef inline int _span(const unsigned char* run) noexcept nogil:
    """How many registers the run covers."""
    cdef int is_long = _is_long(run[0])
    return ((run[0] & (63 >> (run[0] >> 7) * 4)) << 8 * is_long | (run[is_long] & -is_long)) + 1


cdef struct Runs:  # an iterator over the runs of a sparse string
    const unsigned char* data
    size_t at, size  # `at`: the offset of the next run
    int first, span, value  # `span` registers, starting at `first`, have this value


cdef inline void _open_runs(Runs* runs, const Text* text) noexcept nogil:
    runs.data, runs.at, runs.size = <const unsigned char*> text.start, HEADER_BYTES, text.size
    runs.first = runs.span = 0


cdef inline bint _next_run(Runs* runs) noexcept nogil:
    """False after the last run; `first` is then the number of registers, unless the string is corrupted."""
    cdef const unsigned char* run = runs.data + runs.at
    runs.first += runs.span
    if runs.at >= runs.size:
        return False
    runs.at += 1 + _is_long(run[0])
    if runs.at <= runs.size:
        runs.value, runs.span = _value(run[0]), _span(run)
        if runs.first + runs.span <= REGISTERS:
            return True
    runs.first = runs.span = 0
    return False


cdef bint _unpack(const Text* text, unsigned char* ranks) noexcept nogil:
    """Unpacks all registers, one byte each; False if a sparse string is corrupted."""
    if _is_dense(text):
        shoal_unpack(<const unsigned char*> text.start + HEADER_BYTES, ranks)
        return True
    memset(ranks, 0, REGISTERS)
    return _raise_ranks(ranks, text)


cdef bint _is_valid(const Text* sparse) noexcept nogil:
    cdef Runs runs
    _open_runs(&runs, sparse)
    while _next_run(&runs):
        pass
    return runs.first == REGISTERS


cdef bint _raise_ranks(unsigned char* ranks, const Text* sparse) noexcept nogil:
    """Raises `ranks` (one byte each) to the registers of a sparse string; False if it is corrupted."""
    cdef Runs runs
    cdef int nth
    _open_runs(&runs, sparse)
    while _next_run(&runs):
        ranks[runs.first] = max(ranks[runs.first], runs.value)
        if runs.value and runs.span > 1:
            for nth in range(runs.first + 1, runs.first + runs.span):
                ranks[nth] = max(ranks[nth], runs.value)
    return runs.first == REGISTERS


cdef bint _raise_all(char* dense, const Text* sparse) noexcept nogil:
    """Like `_raise_ranks`, for the registers of a dense string."""
    cdef Runs runs
    cdef int nth
    _open_runs(&runs, sparse)
    while _next_run(&runs):
        if runs.value:
            for nth in range(runs.first, runs.first + runs.span):
                _raise_dense(dense, nth, runs.value)
    return runs.first == REGISTERS


cdef int _put_run(unsigned char* out, int value, int span) noexcept nogil:
    """Writes a run of `span` registers, or nothing if `span` is 0; returns its size in bytes."""
    if span == 0:
        return 0
    if value:
        out[0] = 0x80 | (value - 1) << 2 | (span - 1)
        return 1
    if span <= ZEROS_MAX:
        out[0] = span - 1
        return 1
    out[0] = 0x40 | (span - 1) >> 8
    out[1] = (span - 1) & 0xFF
    return 2


cdef size_t _join(unsigned char* data, size_t size, size_t at) noexcept nogil:
    """Merges neighbouring runs of equal value, starting at offset `at`; returns the new size."""
    cdef int _, span
    for _ in range(JOIN_STEPS):
        if at + 1 >= size:
            break
        if _is_long(data[at]):
            at += 2
            continue
        span = (data[at] & 3) + (data[at + 1] & 3) + 2
        if data[at] & 0x80 and data[at] >> 2 == data[at + 1] >> 2 and span <= VALUES_MAX:
            data[at] = data[at] & 0xFC | (span - 1)
            size -= 1
            memmove(data + at + 1, data + at + 2, size - at - 1)
        else:
            at += 1
    return size


cdef struct Cursor:  # where the search for a later register can resume
    size_t at, before  # offsets of a run and of the previous run
    int first  # the run's first register


cdef inline void _rewind(Cursor* cursor) noexcept nogil:
    cursor.at = cursor.before = HEADER_BYTES
    cursor.first = 0


cdef int _raise_sparse(Buffer* sparse, int index, int rank, int64_t bytes_max, Cursor* cursor) noexcept nogil:
    """Raises a register to at least `rank`. Nothing changes unless the result is RAISED."""
    cdef unsigned char* data = <unsigned char*> sparse.start
    cdef size_t size = sparse.size, at = cursor.at, before = cursor.before, passed, last = 0
    cdef unsigned char[6] parts
    cdef int first = cursor.first, span, width, old, made
    if rank > SPARSE_RANK_MAX:
        return TOO_LARGE
    passed = shoal_pass(data + at, size - at, index, &first, &last)
    if passed:
        before = at + last
        at += passed
    while True:
        if at >= size or at + _is_long(data[at]) >= size:
            return CORRUPTED
        width, span = 1 + _is_long(data[at]), _span(data + at)
        if index < first + span:
            break
        before = at
        at += width
        first += span
    cursor.at, cursor.before, cursor.first = at, before, first
    old = _value(data[at])
    if old >= rank:
        return SAME
    made = _put_run(parts, old, index - first)
    made += _put_run(parts + made, rank, 1)
    made += _put_run(parts + made, old, first + span - 1 - index)
    if made > width and <int64_t> size + made - width > bytes_max:
        return TOO_LARGE
    data = <unsigned char*> reserve(sparse, made) - size
    memmove(data + at + made, data + at + width, size - at - width)
    memcpy(data + at, parts, made)
    sparse.size = _join(data, size + made - width, before)
    _rewind(cursor)
    return RAISED


cdef bint _encode(const unsigned char* ranks, Buffer* sparse, int64_t bytes_max) noexcept nogil:
    """Encodes the registers after an empty string's header; False if it would ever exceed `bytes_max`."""
    cdef int first = 0, end
    cdef unsigned char* data
    sparse.size = HEADER_BYTES
    while first < REGISTERS:
        end = first + 1
        while not ranks[first] and end + 8 <= REGISTERS and not memcmp(ranks + end, ranks + end - 1, 8):
            end += 8
        while end < REGISTERS and ranks[end] == ranks[first] and (not ranks[first] or end - first < VALUES_MAX):
            end += 1
        data = <unsigned char*> reserve(sparse, 2)
        sparse.size += _put_run(data, ranks[first], end - first)
        if <int64_t> sparse.size + SPLIT_BYTES > bytes_max:
            return False
        first = end
    return True


# Adding


cdef int _position(const char* text, size_t size, int* rank) noexcept nogil:
    """Register and rank of an element, by its MurmurHash64A."""
    cdef uint64_t hashed = murmur64(text, size, 0xADC83B19ULL)
    cdef uint64_t rest = hashed >> INDEX_BITS | <uint64_t> 1 << (RANK_MAX - 1)  # a sentinel, in case all other bits are 0
    rank[0] = 1
    while not rest & 1:
        rest >>= 1
        rank[0] += 1
    return hashed & (REGISTERS - 1)


cdef void note_element(unsigned char* ranks, const char* text, size_t size) noexcept nogil:
    cdef int rank
    cdef int index = _position(text, size, &rank)
    ranks[index] = max(<int> ranks[index], rank)


cdef bint _raise_dense(char* dense, int index, int rank) noexcept nogil:
    """Raises a register to at least `rank`; False if it already was that high."""
    cdef unsigned char* data = <unsigned char*> dense + HEADER_BYTES + index * 6 // 8
    cdef int shift = index * 6 & 7
    cdef unsigned int both = data[0]
    if shift > 2:
        both |= data[1] << 8
    if both >> shift & 63 >= <unsigned int> rank:
        return False
    both = both & ~(63 << shift) | rank << shift
    data[0] = both & 255
    if shift > 2:
        data[1] = both >> 8
    return True


cdef void _make_dense(char* data, const char* head, const Text* sparse) noexcept nogil:
    """Writes the dense form of a valid sparse string to `data`, which must be large enough."""
    memcpy(data, head, HEADER_BYTES)
    memset(data + HEADER_BYTES, 0, DENSE_BYTES - HEADER_BYTES)
    data[ENCODING_AT] = DENSE
    _raise_all(data, sparse)


cdef int pfadd(Request request) noexcept nogil:
    cdef Key key
    cdef Text text
    cdef Buffer sparse
    cdef Cursor cursor
    cdef char* data = NULL
    cdef int arg = 2, index, rank, outcome
    cdef int found = _find(request, &key, 1, &text)
    cdef bint has_changed = found == MISSING
    if found == FAILED:
        return 0
    if found == FOUND and _is_dense(&text):
        data = edit_string(request, &key, DENSE_BYTES)
    else:
        memset(&sparse, 0, sizeof(sparse))
        append(&sparse, EMPTY if found == MISSING else text.start, EMPTY_BYTES if found == MISSING else text.size)
        while arg < request.argc:
            index = _position(request.argv[arg], request.sizes[arg], &rank)
            _rewind(&cursor)
            outcome = _raise_sparse(&sparse, index, rank, request.db.small.hyperloglog_bytes, &cursor)
            text.start, text.size = sparse.start, sparse.size
            if outcome == CORRUPTED or (outcome == TOO_LARGE and not _is_valid(&text)):
                close(&sparse)
                return request.reply_error(INVALID_OBJECT)
            if outcome == TOO_LARGE:
                break
            has_changed |= outcome == RAISED
            arg += 1
        if arg < request.argc:
            data = edit_string(request, &key, DENSE_BYTES)
            _make_dense(data, text.start, &text)
        elif has_changed:
            data = edit_string(request, &key, sparse.size)
            memcpy(data, sparse.start, sparse.size)
        close(&sparse)
    while arg < request.argc:
        index = _position(request.argv[arg], request.sizes[arg], &rank)
        has_changed |= _raise_dense(data, index, rank)
        arg += 1
    if has_changed:
        data[STALE_AT] |= <char> STALE
        request.changed(&key, c"$", b"pfadd")
    return request.reply_integer(has_changed)


# Estimating


cdef double _sigma(double x) noexcept nogil:
    cdef double y = 1, z = x, before = -1
    if x == 1:
        return INFINITY
    while z != before:
        x *= x
        before = z
        z += x * y
        y += y
    return z


cdef double _tau(double x) noexcept nogil:
    cdef double y = 1, z = 1 - x, before = -1
    if x == 0 or x == 1:
        return 0
    while z != before:
        x = sqrt(x)
        before = z
        y *= 0.5
        z -= pow(1 - x, 2) * y
    return z / 3


cdef int64_t _estimate(double weight, int zeros) noexcept nogil:
    """Estimates the cardinality. `weight` is the sum of 2^-rank over all non-zero registers. Returns
    INT64_MIN if the estimate does not fit into 64 bits.
    """
    cdef double total = REGISTERS, exact, rounded
    weight += total * _sigma(zeros / total)
    if weight == 0:
        return INT64_MIN
    exact = ALPHA * total * total / weight
    rounded = floor(exact)
    rounded += exact - rounded >= 0.5
    return <int64_t> rounded if rounded < 9223372036854775808.0 else INT64_MIN


cdef int64_t _estimate_by_ranks(const int* counts) noexcept nogil:
    """Like `_estimate`, from a histogram: `counts` has the number of registers of each rank."""
    cdef double total = REGISTERS, weight = total * _tau((total - counts[RANK_MAX]) / total)
    cdef int rank
    for rank in range(RANK_MAX - 1, 0, -1):
        weight += counts[rank]
        weight *= 0.5
    return _estimate(weight, counts[0])


cdef int64_t estimate_all(const unsigned char* ranks) noexcept nogil:
    """Like `_estimate`, from all registers, one byte each."""
    cdef int[64] counts
    cdef int nth, zeros
    cdef uint64_t weight = shoal_weigh(ranks, &zeros)
    if weight:
        return _estimate(<double> weight / (<uint64_t> 1 << SHOAL_WEIGHED_MAX), zeros)
    memset(counts, 0, sizeof(counts))
    for nth in range(REGISTERS):
        counts[ranks[nth] & 63] += 1
    return _estimate_by_ranks(counts)


cdef bint _count(const Text* text, int64_t* count) noexcept nogil:
    """Computes a string's estimate; False if the string is corrupted."""
    cdef unsigned char[REGISTERS] ranks
    cdef int[64] counts
    cdef Runs runs
    if _is_dense(text):
        _unpack(text, ranks)
        count[0] = estimate_all(ranks)
        return True
    memset(counts, 0, sizeof(counts))
    _open_runs(&runs, text)
    while _next_run(&runs):
        counts[runs.value] += runs.span
    count[0] = _estimate_by_ranks(counts)
    return runs.first == REGISTERS


cdef int pfcount(Request request) noexcept nogil:
    cdef Key key
    cdef Text text
    cdef United united
    cdef int64_t count
    cdef int found
    cdef char* data
    if request.argc > 2:
        if _unite(request, 1, &united):
            if united.is_dense:
                shoal_unpack(<const unsigned char*> united.dense + HEADER_BYTES, united.ranks)
            request.reply_integer(estimate_all(united.ranks))
        return 0
    found = _read(request, &key, 1, &text)
    if found == FAILED:
        return 0
    if found == MISSING:
        return request.reply_integer(0)
    if not text.start[STALE_AT] & STALE:
        memcpy(&count, text.start + ESTIMATE_AT, 8)
        return request.reply_integer(count)
    if not _count(&text, &count):
        return request.reply_error(INVALID_OBJECT)
    if request.from_primary or request.is_over(request.now_ms):  # a replica caches only when its primary does
        data = edit_string(request, &key, text.size)
        memcpy(data + ESTIMATE_AT, &count, 8)
        request.changed(&key, c"$", b"")
    return request.reply_integer(count)


# Merging


cdef struct United:  # the maximum of each register over several strings
    bint is_dense  # at least one string was dense
    char[DENSE_BYTES] dense  # the registers if `is_dense`
    unsigned char[REGISTERS] ranks  # the registers otherwise, one byte each


cdef bint _unite(Request request, int arg, United* united) noexcept nogil:
    """Merges the registers of all keys from argument `arg` on; False if the request is refused."""
    cdef Key key
    cdef Text text
    cdef Buffer dense, sparse
    cdef bint is_refused = False
    cdef int found
    memset(&dense, 0, sizeof(dense))
    memset(&sparse, 0, sizeof(sparse))
    for arg in range(arg, request.argc):
        found = _read(request, &key, arg, &text)
        is_refused = found == FAILED
        if is_refused:
            break
        if found == FOUND and _is_dense(&text):
            text.start += HEADER_BYTES
            append(&dense, &text.start, sizeof(text.start))
        elif found == FOUND:
            append(&sparse, &text, sizeof(text))
    if not is_refused:
        united.is_dense = dense.size != 0
        _unite_dense(united, <const unsigned char**> dense.start, dense.size // sizeof(text.start))
        if not _unite_sparse(united, <const Text*> sparse.start, sparse.size // sizeof(text)):
            request.reply_error(INVALID_OBJECT)
            is_refused = True
    close(&dense)
    close(&sparse)
    return not is_refused


cdef void _unite_dense(United* united, const unsigned char** strings, size_t count) noexcept nogil:
    """Initialises `united` from the registers of dense strings, in batches that fit into the CPU cache."""
    cdef unsigned char* registers = <unsigned char*> united.dense + HEADER_BYTES
    cdef size_t here = min(count, <size_t> UNITED_AT_ONCE)
    if not count:
        memset(united.ranks, 0, REGISTERS)
        return
    shoal_unite(registers, strings, here)
    while here < count:
        strings += here - 1
        count -= here - 1
        strings[0] = registers
        here = min(count, <size_t> UNITED_AT_ONCE)
        shoal_unite(registers, strings, here)


cdef bint _unite_sparse(United* united, const Text* strings, size_t count) noexcept nogil:
    """Merges sparse strings into `united`; False if one is corrupted."""
    cdef size_t nth
    for nth in range(count):
        if not (_raise_all(united.dense, &strings[nth]) if united.is_dense else _raise_ranks(united.ranks, &strings[nth])):
            return False
    return True


cdef bint _merge_sparse(const unsigned char* ranks, Buffer* sparse, int64_t bytes_max) noexcept nogil:
    """Raises a sparse string's registers to `ranks`, in Redis's order; False if it cannot stay sparse."""
    cdef int index
    cdef unsigned char too_high = 0
    cdef Cursor cursor
    for index in range(REGISTERS):
        too_high |= ranks[index] > SPARSE_RANK_MAX
    if too_high:
        return False
    if sparse.size == EMPTY_BYTES and not memcmp(sparse.start + HEADER_BYTES, EMPTY + HEADER_BYTES, 2):
        if _encode(ranks, sparse, bytes_max):
            return True
        sparse.size = HEADER_BYTES
        append(sparse, EMPTY + HEADER_BYTES, 2)
    _rewind(&cursor)
    for index in range(REGISTERS):
        if ranks[index] and _raise_sparse(sparse, index, ranks[index], bytes_max, &cursor) == TOO_LARGE:
            return False
    return True


cdef int pfmerge(Request request) noexcept nogil:
    cdef Key key
    cdef Text text
    cdef Buffer sparse
    cdef United united
    cdef char[HEADER_BYTES] head
    cdef char* data = NULL
    cdef int found
    if not _unite(request, 1, &united):
        return 0
    found = _find(request, &key, 1, &text)
    memcpy(head, EMPTY if found == MISSING else text.start, HEADER_BYTES)
    if not united.is_dense:
        memset(&sparse, 0, sizeof(sparse))
        append(&sparse, EMPTY if found == MISSING else text.start, EMPTY_BYTES if found == MISSING else text.size)
        if _merge_sparse(united.ranks, &sparse, request.db.small.hyperloglog_bytes):
            data = edit_string(request, &key, sparse.size)
            memcpy(data, sparse.start, sparse.size)
        else:
            _pack(united.ranks, united.dense)
        close(&sparse)
    if data == NULL:
        data = edit_string(request, &key, DENSE_BYTES)
        memcpy(data, head, HEADER_BYTES)
        data[ENCODING_AT] = DENSE
        memcpy(data + HEADER_BYTES, united.dense + HEADER_BYTES, DENSE_BYTES - HEADER_BYTES)
    data[STALE_AT] |= <char> STALE
    request.changed(&key, c"$", b"pfadd")
    return request.reply(b"+OK\r\n", 5)


# Debugging


cdef int pfdebug(Request request) noexcept nogil:
    cdef Key key
    cdef Text text
    cdef unsigned char[REGISTERS] ranks
    cdef char* data
    cdef int found = _find(request, &key, 2, &text), nth
    cdef bint is_dense, wants_registers = request.arg_is(1, b"getreg")
    if found == FAILED:
        return 0
    if found == MISSING:
        return request.reply_error(b"ERR The specified key does not exist")
    is_dense = _is_dense(&text)
    if request.arg_is(1, b"encoding"):
        return request.reply(b"+dense\r\n", 8) if is_dense else request.reply(b"+sparse\r\n", 9)
    if request.arg_is(1, b"decode"):
        return request.reply_error(b"ERR HLL encoding is not sparse") if is_dense else _reply_runs(request, &text)
    if not wants_registers and not request.arg_is(1, b"todense"):
        return request.reply_error_with_arg(b"ERR Unknown PFDEBUG subcommand '", 1, b"'")
    if not _unpack(&text, ranks):
        return request.reply_error(INVALID_OBJECT)
    if not is_dense:
        data = edit_string(request, &key, DENSE_BYTES)
        _pack(ranks, data)
        request.changed(&key, c"$", b"")
    if not wants_registers:
        return request.reply_integer(not is_dense)
    request.reply_length(c"*", REGISTERS)
    for nth in range(REGISTERS):
        request.reply_integer(ranks[nth])
    return 0


cdef int _reply_runs(Request request, const Text* text) noexcept nogil:
    """Replies with the runs: `z` and `Z` for one- and two-byte zero runs, `v` with value and length."""
    cdef size_t at = HEADER_BYTES
    cdef Buffer rewritten
    cdef Runs runs
    cdef char* out
    if not _is_valid(text):
        return request.reply_error(INVALID_OBJECT)
    memset(&rewritten, 0, sizeof(rewritten))
    _open_runs(&runs, text)
    while _next_run(&runs):
        out = reserve(&rewritten, 24)
        if runs.value:
            rewritten.size += snprintf(out, 24, b"v:%d,%d ", runs.value, runs.span)
        else:
            rewritten.size += snprintf(out, 24, b"%c:%d ", c"Z" if runs.at - at > 1 else c"z", runs.span)
        at = runs.at
    request.reply_bulk(rewritten.start, rewritten.size - 1)
    close(&rewritten)
    return 0


cdef int pfselftest(Request request) noexcept nogil:
    """Checks that registers keep their values, that both forms agree, and that estimates are accurate."""
    cdef unsigned char[REGISTERS] ranks, others
    cdef char[DENSE_BYTES] dense
    cdef Buffer sparse
    cdef Cursor cursor
    cdef Text text
    cdef uint64_t element
    cdef int nth, index, rank, total = 10
    memset(dense, 0, DENSE_BYTES)
    for nth in range(REGISTERS):
        ranks[nth] = next_random(&request.random) & 63
    _pack(ranks, dense)
    text.start, text.size = dense, DENSE_BYTES
    _unpack(&text, others)
    if memcmp(ranks, others, REGISTERS):
        return request.reply_error(b"TESTFAILED Registers do not keep their values")
    memset(dense, 0, DENSE_BYTES)
    memset(&sparse, 0, sizeof(sparse))
    append(&sparse, EMPTY, EMPTY_BYTES)
    for nth in range(1, 10001):
        element = next_random(&request.random)
        index = _position(<const char*> &element, 8, &rank)
        _raise_dense(dense, index, rank)
        if rank <= SPARSE_RANK_MAX:
            _rewind(&cursor)
            _raise_sparse(&sparse, index, rank, DENSE_BYTES * 2, &cursor)
        if nth != total:
            continue
        total *= 10
        text.start, text.size = dense, DENSE_BYTES
        _unpack(&text, ranks)
        text.start, text.size = sparse.start, sparse.size
        if not _unpack(&text, others) or memcmp(ranks, others, REGISTERS):
            request.reply_error(b"TESTFAILED dense/sparse disagree")
        elif fabs(<double> (estimate_all(ranks) - nth)) > max(1.0, 0.05 * nth):  # six standard errors
            request.reply_error(b"TESTFAILED Too big error")
    close(&sparse)
    return request.reply(b"+OK\r\n", 5)


OF_HYPERLOGLOGS = {"group": "hyperloglog", "categories": ["hyperloglog"], "since": "2.8.9"}

compiled(
    engine_handler(pfadd), b"PFADD", "Adds elements to a HyperLogLog; returns whether its estimate may have changed.",
    arity=-2, flags=WRITE | DENYOOM | FAST, keys=[key_at(1, RW | INSERT)], complexity="O(N), N: elements",
    **OF_HYPERLOGLOGS,
)
compiled(
    engine_handler(pfcount), b"PFCOUNT",
    "Estimates how many distinct elements were added to a HyperLogLog, or to the union of several.",
    arity=-2, flags=READONLY | MAY_REPLICATE,
    keys=[keys(1, RW | ACCESS, notes="RW because it may change the internal representation of the key, and propagate to replicas")],
    complexity="O(N), N: keys",
    **OF_HYPERLOGLOGS,
)
compiled(
    engine_handler(pfmerge), b"PFMERGE", "Merges several HyperLogLogs into a destination key, which is created if needed.",
    arity=-2, flags=WRITE | DENYOOM, keys=[key_at(1, RW | ACCESS | INSERT), keys(2, RO | ACCESS)],
    complexity="O(N), N: keys", **OF_HYPERLOGLOGS,
)
compiled(
    engine_handler(pfdebug), b"PFDEBUG",
    "Returns the registers or the encoding of a HyperLogLog, or converts it to the dense encoding.",
    arity=3, flags=WRITE | DENYOOM | ADMIN, keys=[key_at(2, RW | ACCESS)], complexity="N/A", **OF_HYPERLOGLOGS,
)
compiled(
    engine_handler(pfselftest), b"PFSELFTEST",
    "Tests HyperLogLogs: registers keep their values, both encodings agree, and estimates are accurate enough.",
    arity=1, flags=ADMIN, keys=[], complexity="N/A", route=Route.ONE_NODE, **OF_HYPERLOGLOGS,
)
